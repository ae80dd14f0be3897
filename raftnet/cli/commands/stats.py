"""mqclient stats: queue contents and activity, use of limits, peers, counters and gauges.

The default output is tables. --json prints one object with everything the node reports, including
fields newer than this program; node ids are strings, and unknown values are null.
"""

import argparse
from collections.abc import Mapping

from raftnet.cli import arguments as kinds
from raftnet.cli.commands import Commands, Section, argument, local_option
from raftnet.cli.exitstatus import DONE
from raftnet.cli.output import Output
from raftnet.cli.terminal.text import columns
from raftnet.client.client import Client
from raftnet.client.values.checks import COUNT_MAX
from raftnet.client.values.statistics import ORDERS
from raftnet.report.jsonforms import text_object
from raftnet.report.statusview import duration
from raftnet.wire.describevalues import describe_name
from raftnet.wire.durations import EDGES_MS
from raftnet.wire.statistics import DURATIONS, QUEUES, QueueStatistics, Statistics

COMMANDS = Commands()
_SHOWN = 20             # queues shown by default
_NODE_IDS = ("voted_for", "node_id")
_MOST_PERCENT = 99      # the percentile shown for durations
# The columns of the two queue tables, with their titles.
_HOLDS = {"ready": "READY", "ready_bytes": "BYTES", "leased": "LEASED", "delayed": "DELAYED",
          "waiting": "WAITING", "dead_letters": "DEAD LETTERS", "oldest_ready_ms": "OLDEST"}
_HAPPENED = {"enqueued": "ENQUEUED", "delivered": "DELIVERED", "acknowledged": "ACKNOWLEDGED",
             "returned": "RETURNED", "dead_lettered": "DEAD-LETTERED", "dropped": "DROPPED"}


@COMMANDS.add(
    "stats", (Section.CLUSTER, 3, "counts, limits, times"),
    "print what the leader holds and counts: the fullest queues, how near each limit is, how far "
    "the other members are, counters since its start",
    argument("-n", dest="count", metavar="COUNT", type=kinds.taken_count, default=_SHOWN,
             help=f"at most so many queues, or all (default: {_SHOWN})"),
    argument("--sort", dest="order", metavar="COLUMN", choices=ORDERS, default=ORDERS[0],
             help=f"the largest number first in this column: {', '.join(ORDERS[:-1])}; or by name "
             f"(default: {ORDERS[0]})"),
    argument("--find", metavar="TEXT", default="",
             help="only queues that have this in their names"),
    argument("--prefix", metavar="TEXT", default="", help="only queues whose names begin so"),
    argument("--backlog", action="store_true", help="only queues with ready messages"),
    local_option("what this node tells of itself, whoever leads"))
def stats(client: Client, arguments: argparse.Namespace, output: Output) -> int:
    """Print the statistics of the leader, or of the node named by --local."""
    found, queues = _ask(client, arguments)
    if output.as_json:
        output.document(_object(found, queues))
        return DONE
    parts = [_queue_rows(found, queues, _HOLDS), _queue_rows(found, queues, _HAPPENED),
             _limit_rows(found), _peer_rows(found), _duration_rows(found)]
    lines = [line for rows in parts if len(rows) > 1 for line in [*columns(rows), ""]]
    output.lines([*lines, *columns([(name, _number(name, value))
                                    for name, value in found.numbers.items()])])
    return DONE


def _ask(client: Client, arguments: argparse.Namespace) -> tuple[Statistics, list[QueueStatistics]]:
    """Return the node's first reply and all requested queues, which may take several pages."""
    count = arguments.count or COUNT_MAX
    page = {"order": arguments.order, "prefix": arguments.prefix, "part": arguments.find,
            "has_ready": arguments.backlog}
    found = client.statistics(arguments.local, count, **page)
    queues = more = found.queues
    while more and len(queues) < min(count, found.all_queues.get("queues") or 0):
        more = client.statistics(arguments.local or found.address, count - len(queues),
                                 after=queues[-1], **page).queues
        queues = queues + more
    return found, queues


# --- tables


def _queue_rows(found: Statistics, queues: list[QueueStatistics],
                columns: dict[str, str]) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("QUEUE", *columns.values())]
    for queue in queues:
        rows.append((describe_name(queue.name.encode("utf-8", "surrogateescape")),
                     *(_cell(column, getattr(queue, column)) for column in columns)))
    sums = found.all_queues
    return [*rows, (f"({_text(sums.get('queues'))} in all)", *(
        _text(sums[column]) if column in sums else "" for column in columns))]


def _cell(column: str, number: int | None) -> str:
    return duration(number) if number and column.endswith("_ms") else _text(number)


def _limit_rows(found: Statistics) -> list[tuple[str, ...]]:
    return [("LIMIT", "USED", "OF", "PERCENT"),
            *((limit.name, str(limit.used), str(limit.maximum), str(limit.percent))
              for limit in found.limits)]


def _peer_rows(found: Statistics) -> list[tuple[str, ...]]:
    return [("MEMBER", "MATCH", "NEXT", "LAG", "SILENT", "ROUND TRIP"),
            *((peer.address, _text(peer.match_index), _text(peer.next_index), _text(peer.lag),
               *("-" if ms is None else duration(ms) for ms in (peer.silent_ms, peer.rtt_ms)))
              for peer in found.peers)]


def _duration_rows(found: Statistics) -> list[tuple[str, ...]]:
    rows: list[tuple[str, ...]] = [("DURATION", "TIMES", "AVERAGE", f"{_MOST_PERCENT} % WITHIN")]
    for name, numbers in found.rows(DURATIONS).items():
        count = numbers.get("count") or 0
        if count:
            most = next((duration(edge) for edge in EDGES_MS
                         if 100 * (numbers.get(f"up_to_{edge}_ms") or 0) >= _MOST_PERCENT * count),
                        "more")
            rows.append((describe_name(name), str(count),
                         f"{(numbers.get('total_us') or 0) / count / 1_000:.2f} ms", most))
    return rows


def _text(number: int | None) -> str:
    return "-" if number is None else str(number)


def _number(name: str, number: int) -> str:
    return f"{number:016x}" if name in _NODE_IDS and number else str(number)


# --- JSON


def _object(found: Statistics, queues: list[QueueStatistics]) -> dict:
    """Return all tables keyed by name, row and column, and the queues as an ordered list."""
    tables: dict[str, object] = {
        each.name: {describe_name(name) if name else "": _row(row)
                    for name, row in found.rows(each.name).items()}
        for each in found.tables if each.name != QUEUES}
    tables["numbers"] = _row(found.numbers)
    tables["all_queues"] = found.all_queues
    return {"address": found.address, "version": found.version} | tables | {QUEUES: [
        text_object("queue", queue.name.encode("utf-8", "surrogateescape"))
        | dict(list(queue._asdict().items())[1:]) for queue in queues]}


def _row(row: Mapping[str, int | None]) -> dict[str, int | str | None]:
    return {name: (_number(name, value) if value else None) if name in _NODE_IDS else value
            for name, value in row.items()}
