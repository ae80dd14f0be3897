"""`python3 -m tests.cluster.endurance`: the long tests of what lasts, all parts or those named,
with figures.

- bounded: a message that nobody takes, while others pass; an idle cluster writes nothing
- soak: memory, descriptors and disk stay flat under a mixed load
- install: a follower returns by snapshot, and is killed at random moments of it
- restart: how long a start takes, memory, stalls of the loop
- damage: damaged files are healed, or refused
- fulldisk: a disk that is full (root), and calls that fail (strace)
- restore: backup and restore
- fullmemory: nodes with little memory are filled, restarted full, and drained
- reserve: workers that take locks and store results drain a backlog that has filled the memory
- sharing: the copies of a topic share their bodies, also after a restart from a snapshot
- capacity: how much fits into nodes with little memory, by the size of its values
- queues: very many queues, a very deep one, very many leases that end at once: memory, stalls
- busy: clients that ask for as much as they may at once: the turns of the loop, the puts of others
- lines: a file of very many lines through a queue, with killed leaders and Ctrl-C
- limits: as many sessions, leases, connections and waits as there may be, and then a new client
- crowds: at a secured leader, 1,000 clients connect at once, and 5,000 others never authenticate
- web: clients over HTTP, while nodes and web processes are killed
- webwaits: what it costs that 1,000 clients wait for a message over HTTP
- pages: many open pages on an idle cluster: what they cost

A part fails on a wrong result only. Limits on time and CPU are reported to .ci/measure (see
tests/support/timelimits.py).
"""

import argparse
import random
import sys
import unittest

from raftnet.errors import RaftnetError
from raftnet.input.quantities import read_size
from tests.cluster.endurance import crowds, failing, smalldisk
from tests.cluster.endurance.bounded import BoundedFailure, BoundedRun
from tests.cluster.endurance.busy import BusyRun
from tests.cluster.endurance.capacity import CapacityFailure, measure as measure_capacity
from tests.cluster.endurance.damage import CASES, DamageFailure, DamageRun, LONE_CASES, refuse_alone
from tests.cluster.endurance.failing import FailingFailure, FailingRun
from tests.cluster.endurance.fulldisk import FullDiskFailure, FullDiskRun
from tests.cluster.endurance.fullmemory import FullMemoryFailure, FullMemoryRun
from tests.cluster.endurance.install import InstallFailure, InstallRun
from tests.cluster.endurance.limits import LimitsFailure, LimitsRun
from tests.cluster.endurance.lines import LINES_MIN, LinesFailure, LinesRun
from tests.cluster.endurance.measures import AVAILABLE
from tests.cluster.endurance.openpages import OpenPagesFailure, OpenPagesRun
from tests.cluster.endurance.passing import Passing
from tests.cluster.endurance.queues import QueuesFailure, QueuesRun
from tests.cluster.endurance.reserve import ReserveRun
from tests.cluster.endurance.restart import RestartFailure, RestartRun
from tests.cluster.endurance.restore import RestoreFailure, RestoreRun
from tests.cluster.endurance.sharing import check_shared_bodies
from tests.cluster.endurance.soak import SoakFailure, SoakRun
from tests.cluster.endurance.webclient import WebFailure
from tests.cluster.endurance.webkills import WebKillsRun
from tests.cluster.endurance.webwaits import WebWaitsRun
from tests.support.secretfiles import secret_file

_FAILURES = (BoundedFailure, SoakFailure, InstallFailure, RestartFailure, DamageFailure,
             FullDiskFailure, FullMemoryFailure, FailingFailure, RestoreFailure, QueuesFailure,
             LimitsFailure, LinesFailure, OpenPagesFailure, WebFailure,
             CapacityFailure, RaftnetError, AssertionError)


def main() -> int:
    """Exit status 0 only where everything held."""
    parser = argparse.ArgumentParser(description=__doc__,
                                     formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("parts", nargs="*", metavar="PART", default=list(PARTS),
                        help=f"{', '.join(PARTS)} (default: all)")
    parser.add_argument("--seconds", type=float,
                        help="of soak (default: 600) and webwaits (default: 20)")
    parser.add_argument("--unpaced", action="store_true",
                        help="the load of bounded and soak does not wait for late snapshots; their "
                        "limits then hold on a quiet machine only")
    parser.add_argument("--messages", type=int, default=200_000,
                        help="that pass (bounded, install)")
    parser.add_argument("--kills", type=int, default=20, help="of installs, and of processes (web)")
    parser.add_argument("--ballast", type=int, default=200_000,
                        help="messages that wait while installs are hit")
    parser.add_argument("--records", type=int, default=1_000_000, help="of restart")
    parser.add_argument("--lines", type=int, default=1_000_000, help="of lines")
    parser.add_argument("--share", type=float, default=1.0,
                        help="of the sizes of queues and busy (default: %(default)s)")
    parser.add_argument("--only", default="", metavar="TEXT",
                        help="loads of busy and limits with that in their names")
    parser.add_argument("--judge-puts", action="store_true",
                        help="busy also reports the puts of another client against their goal")
    parser.add_argument("--memory", type=read_size, default="240M", metavar="SIZE",
                        help="of each node of capacity (default: what one takes by itself on a "
                        "machine with 512 MB)")
    parser.add_argument("--calls", type=int, default=50, help="how many of a kind are made to fail")
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32),
                        help="of every random choice except ports (default: a new one)")
    arguments = parser.parse_args()
    unknown = set(arguments.parts) - set(PARTS)
    if unknown:
        parser.error(f"no part is called {', '.join(sorted(unknown))}")
    if arguments.lines < LINES_MIN:
        parser.error(f"--lines {arguments.lines} is too few: use at least {LINES_MIN}")
    Passing.seed = arguments.seed
    for part in arguments.parts:
        _say(f"lasting test, {part}, seed {arguments.seed}")
        try:
            PARTS[part](arguments)
        except unittest.SkipTest as why:
            _tell(f"SKIPPED: {why}")
        except _FAILURES as error:
            print(f"lasting test FAILED: {error}", file=sys.stderr)
            return 1
    return 0


def _bounded(arguments) -> None:
    BoundedRun(arguments.messages, _tell, not arguments.unpaced).run()


def _soak(arguments) -> None:
    if AVAILABLE:
        SoakRun(arguments.seconds or 600.0, _tell, not arguments.unpaced).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _install(arguments) -> None:
    InstallRun(arguments.seed, arguments.messages, arguments.ballast, arguments.kills, _tell).run()


def _restart(arguments) -> None:
    RestartRun(arguments.records, _tell).run()


def _damage(arguments) -> None:
    DamageRun(CASES, _tell).run()
    for name, damage in LONE_CASES:
        _tell(f"alone, {name}, {damage.__name__}: {refuse_alone(name, damage)}")


def _full_disk(arguments) -> None:
    why = smalldisk.unavailable()
    if why:
        _tell(f"SKIPPED: {why}")
    else:
        FullDiskRun(_tell).of_three()
        FullDiskRun(_tell).alone()
    why = failing.unavailable()
    if why:
        _tell(f"SKIPPED: {why}")
        return
    chance = random.Random(arguments.seed)
    for call, error, numbers in failing.CASES:
        run = FailingRun()
        for number in sorted(chance.sample(numbers, min(len(numbers), arguments.calls))):
            run.run(call, error, number)
        _tell(f"{call} fails with {error}: {dict(run.ends)}; nothing acknowledged is lost")


def _restore(arguments) -> None:
    RestoreRun(20_000, _tell).run()


def _full_memory(arguments) -> None:
    if AVAILABLE:
        FullMemoryRun(arguments.seed, _tell).run()
        FullMemoryRun(arguments.seed, _tell, stalled_count=300).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _reserve(arguments) -> None:
    if AVAILABLE:
        ReserveRun(_tell).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _sharing(arguments) -> None:
    if AVAILABLE:
        check_shared_bodies(_tell)
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _capacity(arguments) -> None:
    if AVAILABLE:
        measure_capacity(arguments.memory, _tell)
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _queues(arguments) -> None:
    if AVAILABLE:
        QueuesRun(arguments.share, _tell).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _busy(arguments) -> None:
    BusyRun(arguments.seed, arguments.share, _tell, arguments.only, arguments.judge_puts).run()


def _limits(arguments) -> None:
    LimitsRun(_tell, arguments.only).run()


def _crowds(arguments) -> None:
    crowds.connect_at_once(secret_file(), _tell)
    if AVAILABLE:
        crowds.serve_among_strangers(secret_file(), _tell)
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _lines(arguments) -> None:
    if AVAILABLE:
        LinesRun(arguments.lines, _tell).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _web(arguments) -> None:
    WebKillsRun(arguments.seed, arguments.kills, _tell).run()


def _web_waits(arguments) -> None:
    if AVAILABLE:
        WebWaitsRun(arguments.seconds or 20.0, _tell).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


def _pages(arguments) -> None:
    if AVAILABLE:
        OpenPagesRun(say=_tell).run()
    else:
        _tell("SKIPPED: what a process takes is read from /proc")


PARTS = {"bounded": _bounded, "soak": _soak, "install": _install, "restart": _restart,
         "damage": _damage, "fulldisk": _full_disk, "restore": _restore, "queues": _queues,
         "fullmemory": _full_memory, "capacity": _capacity, "busy": _busy, "limits": _limits,
         "crowds": _crowds, "lines": _lines, "web": _web, "webwaits": _web_waits,
         "pages": _pages, "reserve": _reserve, "sharing": _sharing}


def _say(text: str) -> None:
    print(text, flush=True)


def _tell(text: str) -> None:
    _say(f"  {text}")


if __name__ == "__main__":
    sys.exit(main())
