#!/usr/bin/env python3
"""Measure a storage cluster: one command, and a report with plots.

Real nodes on this machine: are their data equal after faults, how fast are they with more nodes and
with fewer, how long does much data take, how soon does it go on after a leader's death? Ctrl-C ends
it early, with a report of what was measured until then. The parts are in benchmarks/experiments/.
"""

import argparse
import contextlib
import os
import random
import shlex
import signal
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from datetime import datetime

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import RaftnetError
from tools.benchmarks.experiments import (
    amounts,
    changes,
    consistency,
    machine,
    nodecounts,
    recovery,
    report,
)
from tools.benchmarks.experiments.etcdsystem import Etcd
from tools.benchmarks.experiments.plan import FULL, QUICK, Experiment, Row
from tools.benchmarks.experiments.raftnetsystem import Raftnet
from tools.benchmarks.experiments.redissystem import Redis
from tools.benchmarks.experiments.servers import Servers

PEERS: dict[str, type[Servers]] = {"redis": Redis, "etcd": Etcd}
MEASUREMENTS: dict[str, list[Callable[[Experiment], None]]] = {
    "consistency": [consistency.measure],
    "adding": [nodecounts.measure, changes.measure_adding],
    "removing": [changes.measure_removing],
    "amounts": [amounts.measure],
    "recovery": [recovery.measure],
}
_DESCRIPTION = """\
Measure a cluster of real nodes on this machine and write a report with plots.
"""
_EPILOG = """\
A full run takes about ten minutes. It writes up to 1 GiB of data and needs
several times as much memory and disk space. --quick takes about two minutes.

example:
  python3 tools/experiment.py --quick --only recovery --out report
"""


class Progress:
    """One line that is rewritten on a terminal, and else a line for each measurement."""

    def __init__(self) -> None:
        self._began_s = time.monotonic()
        self._is_terminal = sys.stderr.isatty()
        self._title = ""

    def begin(self, title: str) -> None:
        """The next measurement."""
        self._title = title
        if not self._is_terminal:
            print(f"{self._seconds} s  {title}", file=sys.stderr, flush=True)

    def tell(self, text: str) -> None:
        """What it does just now."""
        if self._is_terminal:
            columns = os.get_terminal_size(sys.stderr.fileno()).columns
            line = f"{self._seconds} s  {self._title}: {text}"
            print(f"\r\033[K{line[: columns - 1]}", end="", file=sys.stderr, flush=True)

    def end(self) -> None:
        """Leave an empty line to others."""
        if self._is_terminal:
            print("\r\033[K", end="", file=sys.stderr, flush=True)

    @property
    def _seconds(self) -> str:
        return f"{time.monotonic() - self._began_s:4.0f}"


def _measure(experiment: Experiment, wanted: list[str], progress: Progress, results: Row) -> None:
    """One after the other. What fails is told in the report, and the next one goes on."""
    for name in wanted:
        progress.begin(report.TITLES[name])
        busy, began_s = machine.Busy(), time.monotonic()
        notes = [system.remarks[name] for system in experiment.systems if name in system.remarks]
        measured = results["measurements"][name] = {
            "began": datetime.now().strftime("%H:%M:%S"),
            "load_before": os.getloadavg()[0],
            "failed": "",
            "notes": notes,
        }
        try:
            for part in MEASUREMENTS[name]:
                part(experiment)
        except (RaftnetError, OSError) as error:
            measured["failed"] = str(error)
            progress.end()
            print(f"experiment.py: {report.TITLES[name]}: {error}", file=sys.stderr)
        except KeyboardInterrupt:
            measured["failed"] = "it was interrupted"
            raise
        finally:
            measured |= {
                "took_s": time.monotonic() - began_s,
                "load_after": os.getloadavg()[0],
                "others_percent": busy.others_percent(),
            }


@contextlib.contextmanager
def _place() -> Iterator[None]:
    """A folder for all that the nodes write, which goes with it, however the block ends."""
    before = tempfile.tempdir
    with tempfile.TemporaryDirectory(prefix="raftnet-experiment-") as place:
        tempfile.tempdir = place
        try:
            yield
        finally:
            tempfile.tempdir = before


def _only(text: str) -> list[str]:
    found = text.split(",")
    for name in found:
        if name not in MEASUREMENTS:
            raise argparse.ArgumentTypeError(
                f"expected one of {', '.join(MEASUREMENTS)}, got {name!r}"
            )
    return [name for name in MEASUREMENTS if name in found]


def _share(text: str) -> float:
    try:
        share = float(text)
    except ValueError:
        share = 0.0
    if not 0 < share <= 1:
        raise argparse.ArgumentTypeError(f"expected a number above 0 and at most 1, got {text!r}")
    return share


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="experiment.py",
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("--quick", action="store_true", help="use fewer runs and less data")
    parser.add_argument(
        "--peer",
        choices=PEERS,
        help="also measure this system, for comparison; it must be installed",
    )
    parser.add_argument(
        "--only",
        type=_only,
        default=list(MEASUREMENTS),
        metavar="NAME,...",
        help=f"run only these measurements: {', '.join(MEASUREMENTS)} (default: all)",
    )
    parser.add_argument(
        "--seed",
        type=int,
        metavar="N",
        help="seed that decides which node is "
        "killed and when (default: random, shown in the report)",
    )
    parser.add_argument(
        "--share",
        type=_share,
        default=1.0,
        metavar="PART",
        help="scale the "
        "number and duration of the runs by this fraction, such as 0.2 for a first "
        "look (default: 1)",
    )
    parser.add_argument(
        "--out",
        metavar="DIR",
        help="directory for the report; it must not "
        "contain a report yet (default: ./experiment-DATE-TIME)",
    )
    return parser


def _folder(parser: argparse.ArgumentParser, wanted: str | None) -> str:
    """Made before anything is measured, so that the results have a place."""
    path = wanted or datetime.now().strftime("experiment-%Y%m%d-%H%M%S")
    try:
        os.makedirs(path, exist_ok=True)
        if taken := ", ".join(report.files_at_risk(path)):
            parser.error(f"{path} already contains {taken}: choose another directory with --out")
        if not os.access(path, os.W_OK):
            parser.error(f"{path} is not writable: choose another directory with --out")
    except OSError as error:
        parser.error(f"--out {path}: {error.strerror}")
    return path


def _command(arguments: argparse.Namespace, seed: int) -> str:
    words = ["python3", "tools/experiment.py", "--seed", str(seed)]
    words += ["--quick"] * arguments.quick
    words += ["--peer", arguments.peer] if arguments.peer else []
    words += ["--share", f"{arguments.share:g}"] if arguments.share < 1 else []
    return shlex.join(words)


def main() -> int:
    """Exit 0 with a whole report, 1 where a measurement failed, 2 for wrong arguments, 130 where it
    was cut short."""
    parser = _parser()
    arguments = parser.parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # it cleans up as Ctrl-C does
    progress = Progress()
    try:
        systems = [Raftnet(), *([PEERS[arguments.peer]()] if arguments.peer else [])]
    except RaftnetError as error:
        parser.error(str(error))
    folder = _folder(parser, arguments.out)
    seed = random.randrange(1 << 32) if arguments.seed is None else arguments.seed
    plan = QUICK if arguments.quick else FULL
    if arguments.share < 1:
        plan = plan.scaled(arguments.share)
    experiment = Experiment(plan, systems, random.Random(seed), progress.tell)
    began_s = time.monotonic()
    results: Row = {
        "date": datetime.now().strftime("%Y-%m-%d %H:%M"),
        "seed": seed,
        "plan": plan.name,
        "command": _command(arguments, seed),
        "cut_short": "",
        "systems": {system.name: system.version for system in systems},
        "notes": [system.note for system in systems if system.note],
        "measurements": {},
        "rows": experiment.rows,
        "left_out": experiment.left_out,
    }
    try:
        with _place():
            results["machine"] = machine.describe()
            _measure(experiment, arguments.only, progress, results)
        status = 0
    except KeyboardInterrupt:
        results["cut_short"], status = "it was interrupted", 130
    results["took_s"] = time.monotonic() - began_s
    results.setdefault("machine", {})
    path = report.write(results, folder)
    progress.end()
    print(path)
    failed = any(measured["failed"] for measured in results["measurements"].values())
    return status or int(failed)


if __name__ == "__main__":
    sys.exit(main())
