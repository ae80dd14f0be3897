"""Runs many generated workflows.

    python3 -m tests.tasks.generated.long_seeds [--first SEED] [--count N]

With a count of 1, it also prints the workflow.
"""

import argparse
import pprint
import random
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor

from tests.tasks.generated import reference, simulation


def _run(seed):
    counts = Counter()
    try:
        return simulation.problems(seed, counts=counts), counts
    except Exception as error:
        error.add_note(f"seed {seed}")
        raise


def main():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.tasks.generated.long_seeds", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--first", type=int, default=random.randrange(1 << 32), metavar="SEED")
    parser.add_argument("--count", type=int, default=20_000)
    arguments = parser.parse_args()
    seeds, total, failed = range(arguments.first, arguments.first + arguments.count), Counter(), 0
    if len(seeds) == 1:
        pprint.pp([tuple(job) for job in reference.expected(seeds[0]).jobs], width=100)
    with ProcessPoolExecutor() as processes:
        for seed, (problems, counts) in zip(seeds, processes.map(_run, seeds, chunksize=50)):
            total += counts
            if problems:
                failed += 1
                print(f"seed {seed}: " + "; ".join(each[:300] for each in problems[:5]), flush=True)
    print(
        f"{len(seeds)} workflows from seed {arguments.first}, {failed} with problems; "
        + ", ".join(f"{name}: {count}" for name, count in sorted(total.items()))
    )
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
