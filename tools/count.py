#!/usr/bin/env python3
"""Count what an operation costs: turns, Python calls and bytecodes, system calls, bytes, CPU time.

Times differ from run to run, counts do not: these agree to about one percent, however busy the
machine is. Compare two versions by them, or hold one against bounds. Needs Linux; system calls and
bytes need strace. How it is done: countruns.py.
"""

import argparse
import json
import math
import os
import re
import signal
import statistics
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.errors import RaftnetError
from tools.benchmarks.loads.countgroups import check_groups
from tools.benchmarks.loads.countruns import (
    CHANGES,
    CLIENT_OPERATIONS,
    SERIES,
    TRACED,
    Figures,
    again,
    count_bytecodes,
    count_calls,
    count_membership_files,
    count_system_calls,
    measure_cpu,
)
from tools.benchmarks.loads.counttrace import NoTraceError
from tools.processes import ROOT

PAIRS = 3
_MARGIN = 1.04  # of a bound above today's figure
_DIGITS = 4  # of a bound
_LOOSE = 0.9  # a figure below this part of its bound: the bound should follow
_COLUMNS = {
    "turns": "turns",
    "calls": "calls",
    "bytecodes": "bytecodes",
    "syscalls": "system calls",
    "socket_bytes": "socket bytes",
    "file_bytes": "file bytes",
    "cpu_us": "CPU us",
}
_TITLE_WIDTH, _COLUMN_WIDTH = 30, 13
_REWRITE = "remove it, and create it again with --write-bounds"
_USAGE = """\
count.py [--json] [--compare CHECKOUT [--pairs N]]
       count.py (--check FILE | --write-bounds FILE | --functions N | --groups)"""
_DESCRIPTION = """\
Count what each operation costs on three local nodes and a client: event loop
turns, Python calls, bytecodes, system calls, bytes and CPU time. This tool
requires Linux, and it needs strace to count system calls and bytes.
"""
_EPILOG = """\
examples:
  python3 tools/count.py
  python3 tools/count.py --check tools/count-bounds.json
"""


def count(checkout: str) -> tuple[Figures, str]:
    """All counts of the checkout, and why those of strace are missing, or ""."""
    figures = again(count_calls, checkout) | again(count_membership_files, checkout)
    figures |= again(count_bytecodes, checkout)[0]
    try:
        return figures | again(count_system_calls, checkout), ""
    except NoTraceError as error:
        return figures, f"cannot count system calls and bytes: {error}"


def compare(old: str, pairs: int) -> tuple[Figures, str]:
    """The ratios new/old. CPU time is that of so many pairs, their median; counts need one."""
    (before, missing), (now, missing_too) = count(old), count(ROOT)
    ratios = {name: [_ratio(now[name], before[name])] for name in now if name in before}
    for number in range(pairs):
        order = (old, ROOT) if number % 2 == 0 else (ROOT, old)
        found = {checkout: again(measure_cpu, checkout) for checkout in order}
        for name, value in found[ROOT].items():
            ratios.setdefault(name, []).append(_ratio(value, found[old][name]))
    return {name: statistics.median(each) for name, each in ratios.items()}, missing or missing_too


def _ratio(new: float, old: float) -> float:
    if not old:
        return 1.0 if not new else math.inf
    return new / old


def table(figures: Figures, heading: str = "per operation") -> str:
    """The figures as text, a line an operation."""
    lines = [
        "".join(
            [
                heading.ljust(_TITLE_WIDTH),
                *(title.rjust(_COLUMN_WIDTH) for title in _COLUMNS.values()),
            ]
        )
    ]
    rows = [(f"nodes.{series.name}", series.title) for series in SERIES]
    rows += [(f"client.{name}", title) for name, title in CLIENT_OPERATIONS.items()]
    for name, title in rows:
        cells = [figures.get(f"{name}.{column}") for column in _COLUMNS]
        lines.append(
            "".join(
                [
                    title.ljust(_TITLE_WIDTH),
                    *(
                        ("-" if cell is None else _number(cell)).rjust(_COLUMN_WIDTH)
                        for cell in cells
                    ),
                ]
            )
        )
    lines += [
        f"source files run by {title} but not by an idle node: {_number(figures[f'files.{name}'])}"
        for name, title in CHANGES.items()
    ]
    return "\n".join(lines)


def _number(value: float) -> str:
    """Three digits behind the point where the number is small, none where it is large."""
    digits = (
        0
        if value >= 1000 or value == int(value)
        else 1
        if value >= 100
        else (2 if value >= 10 else 3)
    )
    return f"{value:.{digits}f}"


def functions(checkout: str, most: int) -> str:
    """For each series of operations the functions that take most of its bytecodes."""
    figures, found = again(count_bytecodes, checkout)
    lines = []
    for series in SERIES:
        lines.append(f"{series.title}: {_number(figures[f'nodes.{series.name}.bytecodes'])}")
        lines += [
            f"{_number(count).rjust(_COLUMN_WIDTH)}  {name}"
            for name, count in found[series.name].most_common(most)
        ]
    return "\n".join(lines)


# --- bounds


def bounds_of(figures: Figures) -> Figures:
    """A little above each figure."""
    found = {}
    for name, value in sorted(figures.items()):
        unit = 10.0 ** (math.floor(math.log10(value)) + 1 - _DIGITS) if value else 1.0
        found[name] = round(math.ceil(value * _MARGIN / unit) * unit, 10)
    return found


def read_bounds(path: str) -> Figures:
    """Raises RaftnetError where the file is none of `--write-bounds`."""
    try:
        with open(path, encoding="utf-8") as file:
            found = json.load(file)
    except OSError as error:
        raise RaftnetError(f"{path}: {error.strerror}") from error
    except ValueError as error:
        raise RaftnetError(f"{path} is not JSON: {error}; {_REWRITE}") from error
    if (
        not isinstance(found, dict)
        or not found
        or not all(type(value) in (int, float) for value in found.values())
    ):
        raise RaftnetError(f"{path} contains no bounds; {_REWRITE}")
    return found


def exceeded(figures: Figures, bounds: Figures, missing: str) -> list[str]:
    """A line for each figure above its bound, and for each bound or figure without the other.
    `missing`: why the figures of strace are not there."""
    lines = []
    for name in sorted(figures.keys() | bounds.keys()):
        if name not in bounds:
            lines.append(f"{name} has no bound; update the file with --write-bounds")
        elif name in figures:
            if figures[name] > bounds[name]:
                lines.append(
                    f"{name} is {_number(figures[name])}, above its bound of "
                    f"{_number(bounds[name])}"
                )
        elif not missing or not name.endswith(TRACED):
            lines.append(f"{name} is no longer measured; update the file with --write-bounds")
    return lines


def check(path: str) -> int:
    """Hold today's counts against the bounds; the exit status."""
    bounds = read_bounds(path)
    figures, missing = count(ROOT)
    lines = exceeded(figures, bounds, missing)
    if missing:
        print(f"skipped: {missing}")
    for line in lines:
        print(line)
    loose = [name for name in figures if figures[name] < _LOOSE * bounds.get(name, 0.0)]
    if loose:
        print(
            "these counts are far below their bounds (lower the bounds with --write-bounds "
            f"{path}): {', '.join(loose)}"
        )
    if not lines:
        print(f"{len(figures)} counts are within their bounds")
    return 1 if lines else 0


def _holds_other_data(path: str) -> bool:
    """Return whether the file is neither empty nor a bounds file, which may be damaged."""
    if not os.path.isfile(path):
        return False
    with open(path, "rb") as file:
        head = file.read(4096)
    return bool(head) and not re.match(rb'(?s).{0,3}\{.*?"(client|nodes)\.[\w.-]+": \d', head)


def write_bounds(path: str) -> int:
    """Write the bounds that follow from today's counts; the exit status."""
    if _holds_other_data(path):
        raise RaftnetError(
            f"{path} exists and is not a bounds file: remove it, or name another file"
        )
    figures, missing = count(ROOT)
    if missing:
        raise RaftnetError(f"no bounds were written: {missing}")
    with open(path, "w", encoding="utf-8") as file:
        json.dump(bounds_of(figures), file, indent=4)
        file.write("\n")
    return 0


# --- the command line


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="count.py",
        usage=_USAGE,
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    what = parser.add_mutually_exclusive_group()
    what.add_argument(
        "--compare",
        metavar="CHECKOUT",
        help="compare with the checkout in this "
        "directory: print each figure of this version divided by the other version's",
    )
    what.add_argument(
        "--check",
        metavar="FILE",
        help="list the counts that exceed their bounds in "
        "FILE, and exit with status 1 if there are any; CPU time is not checked",
    )
    what.add_argument(
        "--write-bounds",
        metavar="FILE",
        help="write a bounds file for --check, with each bound 4 %% above the current count",
    )
    what.add_argument(
        "--functions",
        type=int,
        metavar="N",
        help="for each operation, print the N "
        "functions in which the nodes execute the most bytecodes",
    )
    what.add_argument(
        "--groups",
        action="store_true",
        help="count the state machine's calls and "
        "bytecodes for grouped messages with small and large backlogs, and exit with "
        "status 1 if they differ by more than 10 %%",
    )
    parser.add_argument(
        "--pairs",
        type=int,
        metavar="N",
        help="with --compare: number of times to "
        "measure the CPU time of each version, alternating between them (default: "
        f"{PAIRS})",
    )
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object instead of the table"
    )
    return parser


def _check_arguments(parser: argparse.ArgumentParser, arguments: argparse.Namespace) -> None:
    """Exit 2 with a line for what makes no sense."""
    if sys.platform != "linux":
        parser.error("this tool requires Linux, because it reads /proc")
    if arguments.pairs is not None and (not arguments.compare or arguments.pairs < 1):
        parser.error("--pairs must be 1 or more, and requires --compare")
    if arguments.functions is not None and arguments.functions < 1:
        parser.error("--functions must be 1 or more")
    if arguments.json and (
        arguments.check or arguments.write_bounds or arguments.functions or arguments.groups
    ):
        parser.error("--json cannot be used with --check, --write-bounds, --functions or --groups")
    if arguments.compare is not None:
        for name in ("node.py", os.path.join("raftnet", "client")):
            if not os.path.exists(os.path.join(arguments.compare, name)):
                parser.error(f"{arguments.compare} is not a checkout of raftnet: it has no {name}")
    for path in (arguments.check, arguments.write_bounds):
        if path is not None and not os.path.isdir(os.path.dirname(os.path.abspath(path))):
            parser.error(f"the directory of {path} does not exist")


def _run(arguments: argparse.Namespace) -> int:
    if arguments.check is not None:
        return check(arguments.check)
    if arguments.write_bounds is not None:
        return write_bounds(arguments.write_bounds)
    if arguments.groups:
        return check_groups()
    if arguments.functions is not None:
        print(functions(ROOT, arguments.functions))
        return 0
    if arguments.compare is not None:
        figures, missing = compare(os.path.realpath(arguments.compare), arguments.pairs or PAIRS)
    else:
        figures, missing = count(ROOT)
        figures |= again(measure_cpu, ROOT)
    if arguments.json:
        print(json.dumps(figures))
    else:
        print(table(figures, "this version / the other" if arguments.compare else "per operation"))
    if missing:
        print(missing, file=sys.stderr)
    return 0


def main() -> int:
    """Exit 0 with the figures; 1 where a bound is exceeded or the cluster fails; 2 wrong
    arguments."""
    parser = _parser()
    arguments = parser.parse_args()
    _check_arguments(parser, arguments)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # it cleans up as Ctrl-C does
    try:
        return _run(arguments)
    except (RaftnetError, OSError) as error:
        print(f"count.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130


if __name__ == "__main__":
    sys.exit(main())
