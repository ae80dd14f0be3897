#!/usr/bin/env python3
"""Time many uses of raftnet beside another checkout, and locks beside etcd: `wide.py --help`."""

import argparse
import importlib.util
import os
import signal
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import RaftnetError
from tools.benchmarks.comparison.peer import find_program
from tools.benchmarks.loads.arguments import checkout, names_of, positive, positive_factor
from tools.benchmarks.uses.catalog import LOADS
from tools.benchmarks.uses.pairs import Row, measure
from tools.benchmarks.uses.table import HEAD, line_of

_DESCRIPTION = """\
Time many uses of raftnet beside another checkout, and locks beside etcd.
Each run has a new cluster of three nodes, and the two sides take turns.
A ratio is the median of the pairs' ratios; below 1, this checkout is faster.
"CPU" covers all processes, and "nodes" is the ratio of the nodes' CPU time.
"""
_EPILOG = """\
It needs Linux. The loads etcd, django and celery need those programs.
`.ci/measure wide` installs them, and checks each row against its limit.

example:
  python3 tools/wide.py --against ../older --loads locks,keys --pairs 3
"""


def options_parser(needs_checkout: bool = True) -> argparse.ArgumentParser:
    """Return the parser of the command line."""
    parser = argparse.ArgumentParser(
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--against",
        type=checkout,
        required=needs_checkout,
        metavar="DIRECTORY",
        help="the other checkout, of version 0.4.0 or later",
    )
    parser.add_argument(
        "--loads",
        type=names_of(LOADS),
        default=list(LOADS),
        metavar="NAME,...",
        help=f"default: {', '.join(LOADS)}",
    )
    parser.add_argument(
        "--pairs",
        type=positive,
        default=9,
        metavar="N",
        help="runs of each load on each side (default: %(default)s)",
    )
    parser.add_argument(
        "--scale",
        type=positive_factor,
        default=1.0,
        metavar="FACTOR",
        help="multiplies the amounts of work (default: 1)",
    )
    return parser


def _check(loads: list[str]) -> None:
    """Raise RaftnetError now if something is missing, and not minutes later."""
    if sys.platform != "linux":
        raise RaftnetError("the CPU times need Linux")
    for name in loads:
        if LOADS[name].is_beside_etcd:
            find_program("etcd")
        for package in LOADS[name].packages:
            if importlib.util.find_spec(package) is None:
                raise RaftnetError(f"{package} is not installed: install it, or use --loads")


def print_table(options: argparse.Namespace) -> dict[str, Row]:
    """Measure the loads, print each one's rows as it ends, and return all rows by their names."""
    _check(options.loads)
    print(HEAD, flush=True)
    rows: dict[str, Row] = {}
    for load in options.loads:
        for name, row in measure(load, options.against, options.pairs, options.scale).items():
            print(line_of(name, row), flush=True)
            rows[name] = row
    return rows


def main() -> int:
    """Print the table, and return the exit status."""
    options = options_parser().parse_args()
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # removes the clusters' files
    try:
        print_table(options)
    except (RaftnetError, OSError) as error:
        print(f"wide.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    return 0


if __name__ == "__main__":
    sys.exit(main())
