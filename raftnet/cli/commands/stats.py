"""mqclient stats: queue contents and activity, use of limits, peers, counters and gauges.

A terminal gets the queues, and the other tables with --all. A pipe gets all tables, with plain
numbers. --json prints one object with everything the node reports, including fields newer than this
program; node ids are strings, and unknown values are null.

A node's reply (`Statistics`) consists of named tables of numbers. `statistics.numbers` has the
node's counters and gauges. `statistics.all_queues` has the totals of all queues that match the
filters, and under "queues" how many these are. `columns` aligns the rows of a table as lines.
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
from raftnet.report.findings.findings import WARN_PERCENT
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
_CellFormat = Callable[[str, int | None], str]  # formats a number, given its name
_SHOWN = 20  # queues shown by default
_NODE_IDS = ("voted_for", "node_id")  # the names of the numbers that are node ids
_PERCENTILE = 99  # the percentile shown for durations
# The columns of the queue tables, with their titles.
_CONTENT_COLUMNS = {
    "ready": "READY",
    "ready_bytes": "BYTES",
    "leased": "LEASED",
    "delayed": "DELAYED",
    "waiting": "WAITING",
    "dead_letters": "DEAD LETTERS",
    "oldest_ready_ms": "OLDEST",
}
_GROUP_COLUMNS = {BEHIND: "BEHIND", "held_bytes": "ALL BYTES"}
_ACTIVITY_COLUMNS = {
    "enqueued": "ENQUEUED",
    "delivered": "DELIVERED",
    "acknowledged": "ACKNOWLEDGED",
    "returned": "RETURNED",
    "dead_lettered": "DEAD-LETTERED",
    "dropped": "DROPPED",
}
# Titles and names that are shorter or plainer on a terminal.
_TERMINAL_NAMES = {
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
    statistics, queues = _read_statistics(client, arguments)
    if output.as_json:
        output.document(_json_object(statistics, queues))
        return DONE
    if output.readable:  # stdout is a terminal
        output.lines(_readable_lines(statistics, queues, arguments))
        return DONE

    tables = [
        _queue_rows(statistics, queues, _CONTENT_COLUMNS),
        _queue_rows(statistics, queues, _ACTIVITY_COLUMNS),
        _limit_rows(statistics),
        _peer_rows(statistics),
        _duration_rows(statistics),
    ]
    lines: list[str | bytes] = []
    for rows in tables:
        if len(rows) > 1:  # the first row has the titles
            lines += [*columns(rows), ""]
    lines += columns([(name, _number(name, value)) for name, value in statistics.numbers.items()])
    output.lines(lines)
    # The table about groups comes last, because scripts find the other tables by their position.
    if _any_waits_for_its_group(statistics, queues):
        output.lines(["", *columns(_queue_rows(statistics, queues, _GROUP_COLUMNS))])
    return DONE


def _any_waits_for_its_group(statistics: Statistics, queues: list[QueueStatistics]) -> bool:
    """Return whether any message is *behind*: waiting for its turn in a group."""
    return bool(statistics.all_queues.get(BEHIND)) or any(queue.behind for queue in queues)


def _read_statistics(
    client: Client, arguments: argparse.Namespace
) -> tuple[Statistics, list[QueueStatistics]]:
    """Return the node's first reply and all requested queues, which may take several pages."""
    count = arguments.count or COUNT_MAX  # `-n all` is parsed as None
    selection = {
        "order": arguments.order,
        "prefix": arguments.prefix,
        "part": arguments.find,
        "has_ready": arguments.backlog,
    }
    first_reply = client.statistics(arguments.local, count, **selection)
    node = arguments.local or first_reply.address  # all pages must come from the same node
    wanted = min(count, first_reply.all_queues.get("queues") or 0)
    queues = page = first_reply.queues
    while page and len(queues) < wanted:
        page = client.statistics(node, count - len(queues), after=queues[-1], **selection).queues
        queues = queues + page
    return first_reply, queues


# --- tables


def _readable_lines(
    statistics: Statistics, queues: list[QueueStatistics], arguments: argparse.Namespace
) -> list[str | bytes]:
    """Return the output for a terminal: the tables, then warnings and hints."""
    lines: list[str | bytes] = []
    for titles, *rows in _readable_tables(statistics, queues, arguments):
        if rows:
            terminal_titles = tuple(_TERMINAL_NAMES.get(title, title) for title in titles)
            lines += [*columns([terminal_titles, *rows]), ""]

    # These flags make `near_limits` check every limit but memory, which has its own threshold.
    nearly_reached = near_limits(statistics.limits, leads=True, is_disk_full=False)
    for limit in statistics.limits:
        is_memory_low = limit.name == MEMORY and limit.percent >= WARN_PERCENT
        if limit in nearly_reached or is_memory_low:
            used = _readable(limit.name, limit.used)
            maximum = _readable(limit.name, limit.maximum)
            lines.append(
                f"warning: {limit.name} is {limit.percent} % used ({used} of {maximum}); "
                "run `why` for advice"
            )

    total = statistics.all_queues.get("queues") or 0
    if len(queues) < total:
        lines.append(f"Showing {len(queues):,} of {total:,} queues. Use -n all to show them all.")
    if not arguments.all:
        lines.append("Use --all to show message totals, limits, members, latencies and counters.")
    if not lines[-1]:  # the blank line after the last table
        lines.pop()
    return lines


def _readable_tables(
    statistics: Statistics, queues: list[QueueStatistics], arguments: argparse.Namespace
) -> list[list[tuple[str, ...]]]:
    """Return the tables that a terminal shows. The first row of each has the titles."""
    first_columns = _CONTENT_COLUMNS
    if _any_waits_for_its_group(statistics, queues):
        first_columns = _CONTENT_COLUMNS | _GROUP_COLUMNS
    tables = [_queue_rows(statistics, queues, first_columns, _readable)]
    if arguments.all or arguments.order in _ACTIVITY_COLUMNS:
        tables.append(_queue_rows(statistics, queues, _ACTIVITY_COLUMNS, _readable))
    if arguments.all:
        tables += [
            _limit_rows(statistics, _readable),
            _peer_rows(statistics),
            _duration_rows(statistics),
            _counter_rows(statistics),
        ]
    return tables


def _readable(name: str, number: int | None) -> str:
    """Format a number for a terminal, in the unit that its name implies."""
    if number is None:
        return "-"
    if name == "unix_ms":
        return time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(number // 1000))
    if name.endswith("_ms"):
        if not number:
            return "-"
        return duration(number).replace("min", "m").replace(" ", "")
    if "bytes" in name or name in (MEMORY, DISK):
        return readable_size(number)
    if name in _NODE_IDS:
        return _number(name, number)
    return f"{number:,}"


def _piped(name: str, number: int | None) -> str:
    """Format a number for piped output. Only a duration above 0 gets a unit."""
    if number and name.endswith("_ms"):
        return duration(number)
    return _text(number)


def _queue_rows(
    statistics: Statistics,
    queues: list[QueueStatistics],
    titles_by_column: dict[str, str],
    format_cell: _CellFormat = _piped,
) -> list[tuple[str, ...]]:
    """Return a table: the titles, a row for each of these queues, and the totals of all queues."""
    rows: list[tuple[str, ...]] = [("QUEUE", *titles_by_column.values())]
    for queue in queues:
        name = describe_name(queue.name.encode("utf-8", "surrogateescape"))
        cells = [format_cell(column, getattr(queue, column)) for column in titles_by_column]
        rows.append((name, *cells))

    totals = statistics.all_queues
    if format_cell is _readable:  # the table is for a terminal
        total_row = ["(total)"]
    else:
        total_row = [f"({_text(totals.get('queues'))} in all)"]
    for column in titles_by_column:
        if column in totals:
            total_row.append(format_cell(column, totals[column]))
        else:
            total_row.append("")
    rows.append(tuple(total_row))
    return rows


def _limit_rows(statistics: Statistics, format_cell: _CellFormat = _piped) -> list[tuple[str, ...]]:
    """Return the table that shows how much of each of the node's limits is used."""
    rows: list[tuple[str, ...]] = [("LIMIT", "USED", "OF", "PERCENT")]
    for limit in statistics.limits:
        used = format_cell(limit.name, limit.used)
        maximum = format_cell(limit.name, limit.maximum)
        rows.append((limit.name, used, maximum, str(limit.percent)))
    return rows


def _peer_rows(statistics: Statistics) -> list[tuple[str, ...]]:
    """Return the table of the other members, with their replication progress.

    MATCH and NEXT are Raft's log indexes. SILENT is the time since the member was last heard from.
    """
    rows: list[tuple[str, ...]] = [("MEMBER", "MATCH", "NEXT", "LAG", "SILENT", "ROUND TRIP")]
    for peer in statistics.peers:
        rows.append(
            (
                peer.address,
                _text(peer.match_index),
                _text(peer.next_index),
                _text(peer.lag),
                _duration_text(peer.silent_ms),
                _duration_text(peer.rtt_ms),
            )
        )
    return rows


def _duration_rows(statistics: Statistics) -> list[tuple[str, ...]]:
    """Return the table of latencies, each with its count, average and 99th percentile."""
    rows: list[tuple[str, ...]] = [("DURATION", "TIMES", "AVERAGE", f"{_PERCENTILE} % WITHIN")]
    for name, histogram in statistics.rows(DURATIONS).items():
        count = histogram.get("count") or 0
        if not count:
            continue
        # The histogram is cumulative: it counts the durations up to each of EDGES_MS. Show the
        # first edge that covers _PERCENTILE percent of them, or "more" if no edge does.
        percentile = "more"
        for edge_ms in EDGES_MS:
            count_within = histogram.get(f"up_to_{edge_ms}_ms") or 0
            if 100 * count_within >= _PERCENTILE * count:
                percentile = duration(edge_ms)
                break
        average_ms = (histogram.get("total_us") or 0) / count / 1_000
        rows.append((describe_name(name), str(count), f"{average_ms:.2f} ms", percentile))
    return rows


def _counter_rows(statistics: Statistics) -> list[tuple[str, ...]]:
    """Return the table of the node's counters and gauges, for a terminal."""
    rows: list[tuple[str, ...]] = [("COUNTER", "VALUE")]
    for name, value in statistics.numbers.items():
        label = _TERMINAL_NAMES.get(name, name).removesuffix("_ms")
        rows.append((label, _readable(name, value)))
    return rows


def _text(number: int | None) -> str:
    if number is None:
        return "-"
    return str(number)


def _duration_text(ms: int | None) -> str:
    if ms is None:
        return "-"
    return duration(ms)


def _number(name: str, number: int) -> str:
    """Format a node id in hexadecimal, and any other number in decimal."""
    if name in _NODE_IDS and number:
        return f"{number:016x}"
    return str(number)


# --- JSON


def _json_object(statistics: Statistics, queues: list[QueueStatistics]) -> dict:
    """Return the document for --json.

    Each table of the reply becomes {row name: {column: number}}. Only the queues become a list, so
    that they keep their order.
    """
    document: dict[str, object] = {"address": statistics.address, "version": statistics.version}
    for table in statistics.tables:
        if table.name == QUEUES:
            continue
        rows = {}
        for name, row in statistics.rows(table.name).items():
            label = ""
            if name:  # the row of a table of totals has an empty name
                label = describe_name(name)
            rows[label] = _json_row(row)
        document[table.name] = rows
    document["numbers"] = _json_row(statistics.numbers)
    document["all_queues"] = statistics.all_queues
    document[QUEUES] = [
        text_object("queue", queue.name.encode("utf-8", "surrogateescape")) | queue.columns()
        for queue in queues
    ]
    return document


def _json_row(row: Mapping[str, int | None]) -> dict[str, int | str | None]:
    """Return the row with its node ids as hexadecimal strings. A node id of 0 becomes None."""
    fields: dict[str, int | str | None] = {}
    for name, value in row.items():
        if name not in _NODE_IDS:
            fields[name] = value
        elif value:
            fields[name] = _number(name, value)
        else:
            fields[name] = None
    return fields
