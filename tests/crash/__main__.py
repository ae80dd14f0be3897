"""`python3 -m tests.crash --rounds 25`: the long crash test, with a line a round."""

import random
import sys
import unittest

from raftnet.errors import RaftnetError
from raftnet.input.repeats import RepeatWarningParser
from tests.crash.run import ROUNDS, CrashFailure, CrashRun
from tests.support.secretfiles import secret_file


def main() -> int:
    """Exit status 0 only where everything held."""
    parser = RepeatWarningParser(description=__doc__)
    parser.add_argument("--rounds", type=int, default=25)
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32),
                        help="of who is killed when; the rest is up to the machine")
    parser.add_argument("--secret", action="store_true",
                        help="secure the cluster with a new secret file; needs openssl")
    parser.add_argument("--backlog", action="store_true",
                        help="also keep a paged backlog moving, with frequent snapshots")
    arguments = parser.parse_args()
    try:
        secret = secret_file() if arguments.secret else None
    except unittest.SkipTest as why:
        print(f"crash test with a secret SKIPPED: {why}")
        return 0
    run = CrashRun(arguments.seed, lambda text: print(text, flush=True), secret, arguments.backlog)
    print(f"crash test, seed {arguments.seed}", flush=True)
    try:
        run.run([ROUNDS[number % len(ROUNDS)] for number in range(arguments.rounds)])
    except (CrashFailure, RaftnetError, AssertionError) as error:
        print(f"crash test FAILED: {error}", file=sys.stderr)
        return 1
    print(f"crash test passed: {run.summary()}", flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
