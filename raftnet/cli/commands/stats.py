"""mqclient stats: queue contents and activity, use of limits, peers, counters and gauges.

A terminal gets the queues, and the other tables with --all. A pipe gets all tables, with plain
numbers. --json prints one object with everything the node reports, including fields newer than this
program; node ids are strings, and unknown values are null.
"""

import argparse
import time
from collections.abc import Callable, Mapping

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.cli.terminal.text import columns
from raftnet.client.client import Client
from raftnet.client.values.checks import COUNT_MAX
from raftnet.client.values.statistics import ORDERS
from raftnet.report.findings import WARN_PERCENT
from raftnet.report.jsonforms import text_object
from raftnet.report.statusview import duration
from raftnet.wire.durations import EDGES_MS
from raftnet.wire.statistics import (
    BEHIND,
    DURATIONS,
    QUEUES,
    QueueStatistics,
    Statistics,
)
from raftnet.wire.text.describevalues import describe_name, readable_size
from raftnet.wire.text.limits import DISK, MEMORY, near_limits

COMMANDS = Commands()
_Cell = Callable[[str, int | None], str]  # formats a number, given its name
_SHOWN = 20  # queues shown by default
_NODE_IDS = ("voted_for", "node_id")
_MOST_PERCENT = 99  # the percentile shown for durations
# The columns of the two queue tables, with their titles.
_HOLDS = {
    "ready": "READY",
    "ready_bytes": "BYTES",
    "leased": "LEASED",
    "delayed": "DELAYED",
    "waiting": "WAITING",
    "dead_letters": "DEAD LETTERS",
    "oldest_ready_ms": "OLDEST",
}
_GROUPED = {BEHIND: "BEHIND", "held_bytes": "ALL BYTES"}
_HAPPENED = {
    "enqueued": "ENQUEUED",
    "delivered": "DELIVERED",
    "acknowledged": "ACKNOWLEDGED",
    "returned": "RETURNED",
    "dead_lettered": "DEAD-LETTERED",
    "dropped": "DROPPED",
}
# Titles and names that are shorter or plainer on a terminal.
_PLAIN = {
    "DEAD LETTERS": "DEAD",
    "ACKNOWLEDGED": "ACKED",
    "DEAD-LETTERED": "DEAD",
    "OF": "MAXIMUM",
    "SILENT": "LAST SEEN",
    "ROUND TRIP": "RTT",
    "DURATION": "LATENCY",
    "TIMES": "COUNT",
    "replicated_ms": "cluster_time",
    "unix_ms": "clock",
}


@COMMANDS.add(
    "stats",
    (Section.CLUSTER, 3, "show queue and node statistics"),
    "Show the leader's statistics for each queue, longest queue first. On a terminal, WAITING is "
    "the number of waiting consumers, DEAD the number of dead letters, and OLDEST the age of the "
    "oldest ready message. If messages wait for their turn in a group, BEHIND counts them, and ALL "
    "BYTES is the size of the messages in all states. A warning appears if a limit is nearly "
    "reached. A pipe always gets all tables, with exact numbers.",
    argument(
        "-n",
        dest="count",
        metavar="COUNT",
        type=kinds.taken_count,
        default=_SHOWN,
        help=f"maximum number of queues to show, or 'all' (default: {_SHOWN})",
    ),
    argument(
        "--sort",
        dest="order",
        metavar="COLUMN",
        choices=ORDERS,
        default=ORDERS[0],
        help=f"sort by name, or by one of these numbers, largest first: "
        f"{', '.join(ORDERS[:-1])} (default: {ORDERS[0]})",
    ),
    argument(
        "--find", metavar="TEXT", default="", help="show only queues whose name contains TEXT"
    ),
    argument(
        "--prefix", metavar="TEXT", default="", help="show only queues whose name starts with TEXT"
    ),
    argument("--backlog", action="store_true", help="show only queues with ready messages"),
    argument(
        "--all",
        action="store_true",
        help="also show each queue's message totals, and the "
        "node's limits, replication lag, latencies and counters",
    ),
    local_option("show this node's statistics instead of the leader's"),
    examples=("stats", "stats --sort oldest_ready_ms -n 5", "stats --all"),
)
def stats(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the statistics of the leader, or of the node named by --local."""
    found, queues = _ask(client, arguments)
    if output.as_json:
        output.document(_object(found, queues))
        return DONE
    if output.readable:
        output.lines(_readable_lines(found, queues, arguments))
        return DONE
    parts = [
        _queue_rows(found, queues, _HOLDS),
        _queue_rows(found, queues, _HAPPENED),
        _limit_rows(found),
        _peer_rows(found),
        _duration_rows(found),
    ]
    lines = [line for rows in parts if len(rows) > 1 for line in [*columns(rows), ""]]
    output.lines(
        [*lines, *columns([(name, _number(name, value)) for name, value in found.numbers.items()])]
    )
    if _has_behind(found, queues):  # last, because scripts count columns and tables
        output.lines(["", *columns(_queue_rows(found, queues, _GROUPED))])
    return DONE


def _has_behind(found: Statistics, queues: list[QueueStatistics]) -> bool:
    return bool(found.all_queues.get(BEHIND)) or any(queue.behind for queue in queues)


def _ask(client: Client, arguments: argparse.Namespace) -> tuple[Statistics, list[QueueStatistics]]:
    """Return the node's first reply and all requested queues, which may take several pages."""
    count = arguments.count or COUNT_MAX
    page = {
        "order": arguments.order,
        "prefix": arguments.prefix,
        "part": arguments.find,
        "has_ready": arguments.backlog,
    }
    found = client.statistics(arguments.local, count, **page)
    queues = more = found.queues
    while more and len(queues) < min(count, found.all_queues.get("queues") or 0):
        more = client.statistics(
            arguments.local or found.address, count - len(queues), after=queues[-1], **page
        ).queues
        queues = queues + more
    return found, queues


# --- tables


def _readable_lines(
    found: Statistics, queues: list[QueueStatistics], arguments: argparse.Namespace
) -> list[str | bytes]:
    """Return the output for a terminal."""
    has_behind = _has_behind(found, queues)
    parts = [_queue_rows(found, queues, _HOLDS | (_GROUPED if has_behind else {}), _readable)]
    if arguments.all or arguments.order in _HAPPENED:
        parts.append(_queue_rows(found, queues, _HAPPENED, _readable))
    if arguments.all:
        parts += [
            _limit_rows(found, _readable),
            _peer_rows(found),
            _duration_rows(found),
            [
                ("COUNTER", "VALUE"),
                *(
                    (_PLAIN.get(name, name).removesuffix("_ms"), _readable(name, value))
                    for name, value in found.numbers.items()
                ),
            ],
        ]
    lines: list[str | bytes] = [
        line
        for titles, *rows in parts
        if rows
        for line in [*columns([tuple(_PLAIN.get(each, each) for each in titles), *rows]), ""]
    ]
    near = near_limits(found.limits, leads=True, is_disk_full=False)
    lines += [
        f"warning: {limit.name} is {limit.percent} % used "
        f"({_readable(limit.name, limit.used)} of {_readable(limit.name, limit.maximum)}); "
        "run `why` for advice"
        for limit in found.limits
        if limit in near or limit.name == MEMORY and limit.percent >= WARN_PERCENT
    ]
    if len(queues) < (total := found.all_queues.get("queues") or 0):
        lines.append(f"Showing {len(queues):,} of {total:,} queues. Use -n all to show them all.")
    if not arguments.all:
        lines.append("Use --all to show message totals, limits, members, latencies and counters.")
    return lines if lines[-1] else lines[:-1]


def _readable(name: str, number: int | None) -> str:
    """Return a number for people, in the unit that its name implies."""
    if number is None:
        return "-"
    if name == "unix_ms":
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(number // 1000))
    if name.endswith("_ms"):
        return duration(number).replace("min", "m").replace(" ", "") if number else "-"
    if "bytes" in name or name in (MEMORY, DISK):
        return readable_size(number)
    return _number(name, number) if name in _NODE_IDS else f"{number:,}"


def _cell(column: str, number: int | None) -> str:
    return duration(number) if number and column.endswith("_ms") else _text(number)


def _queue_rows(
    found: Statistics, queues: list[QueueStatistics], columns: dict[str, str], cell: _Cell = _cell
) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("QUEUE", *columns.values())]
    for queue in queues:
        rows.append(
            (
                describe_name(queue.name.encode("utf-8", "surrogateescape")),
                *(cell(column, getattr(queue, column)) for column in columns),
            )
        )
    sums = found.all_queues
    label = "(total)" if cell is _readable else f"({_text(sums.get('queues'))} in all)"
    return [
        *rows,
        (label, *(cell(column, sums[column]) if column in sums else "" for column in columns)),
    ]


def _limit_rows(found: Statistics, cell: _Cell = _cell) -> list[tuple[str, ...]]:
    return [
        ("LIMIT", "USED", "OF", "PERCENT"),
        *(
            (
                limit.name,
                cell(limit.name, limit.used),
                cell(limit.name, limit.maximum),
                str(limit.percent),
            )
            for limit in found.limits
        ),
    ]


def _peer_rows(found: Statistics) -> list[tuple[str, ...]]:
    return [
        ("MEMBER", "MATCH", "NEXT", "LAG", "SILENT", "ROUND TRIP"),
        *(
            (
                peer.address,
                _text(peer.match_index),
                _text(peer.next_index),
                _text(peer.lag),
                *("-" if ms is None else duration(ms) for ms in (peer.silent_ms, peer.rtt_ms)),
            )
            for peer in found.peers
        ),
    ]


def _duration_rows(found: Statistics) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("DURATION", "TIMES", "AVERAGE", f"{_MOST_PERCENT} % WITHIN")]
    for name, numbers in found.rows(DURATIONS).items():
        count = numbers.get("count") or 0
        if count:
            most = next(
                (
                    duration(edge)
                    for edge in EDGES_MS
                    if 100 * (numbers.get(f"up_to_{edge}_ms") or 0) >= _MOST_PERCENT * count
                ),
                "more",
            )
            rows.append(
                (
                    describe_name(name),
                    str(count),
                    f"{(numbers.get('total_us') or 0) / count / 1_000:.2f} ms",
                    most,
                )
            )
    return rows


def _text(number: int | None) -> str:
    return "-" if number is None else str(number)


def _number(name: str, number: int) -> str:
    return f"{number:016x}" if name in _NODE_IDS and number else str(number)


# --- JSON


def _object(found: Statistics, queues: list[QueueStatistics]) -> dict:
    """Return all tables keyed by name, row and column, and the queues as an ordered list."""
    tables: dict[str, object] = {
        each.name: {
            describe_name(name) if name else "": _row(row)
            for name, row in found.rows(each.name).items()
        }
        for each in found.tables
        if each.name != QUEUES
    }
    tables["numbers"] = _row(found.numbers)
    tables["all_queues"] = found.all_queues
    return (
        {"address": found.address, "version": found.version}
        | tables
        | {
            QUEUES: [
                text_object("queue", queue.name.encode("utf-8", "surrogateescape"))
                | queue.columns()
                for queue in queues
            ]
        }
    )


def _row(row: Mapping[str, int | None]) -> dict[str, int | str | None]:
    return {
        name: (_number(name, value) if value else None) if name in _NODE_IDS else value
        for name, value in row.items()
    }
