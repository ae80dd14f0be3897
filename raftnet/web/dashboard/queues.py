"""Queue data for the dashboard: the list, and each queue's figures.

`stream` is the object that polls the cluster for all open dashboards. `stream.report` is its newest
poll, and `stream.rings` has the stored *points* of the plots, one for each step of time. STEPS[0]
is the shortest step, in seconds. A `queue` is a dict with the leader's statistics of one queue, and
its `waiting` counts the consumers that wait for a message.
"""

import base64
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import Object, printable
from raftnet.web.dashboard.plots import Period
from raftnet.web.dashboard.rings import STEPS, Point
from raftnet.web.dashboard.stream import Stream
from raftnet.web.observer.counters import RATED
from raftnet.wire.statistics import QUEUE_COLUMNS, QueueStatistics

_COLUMNS = ("ready", "leased", "delayed", "behind", "dead_letters")
_DEAD = b".dead"  # dead letters are not expected to have consumers
_ACTIVE_S = 60  # a queue has consumers for this long after a message was done
# The statistics of a queue that the leader does not list.
_IDLE_STATISTICS: Object = {"rates": dict.fromkeys(RATED, 0.0), **dict.fromkeys(QUEUE_COLUMNS, 0)}


def path_of(name: bytes) -> str:
    """Escape a name as one segment of a path."""
    return quote_from_bytes(name, "")


def link_to(name: bytes) -> Object:
    """Return the text and the path for a link to a queue."""
    return {"name": printable(name), "path": path_of(name)}


async def list_queues(
    stream: Stream, limit: int, order: str, find: str, backlog: bool, after: str
) -> Object:
    """Return a page of the queues whose names contain `find`, sorted by the column `order`. With
    `backlog`, only queues with ready messages are listed.

    The result's field "more" is a cursor, to be passed as `after` for the next page. Raises
    MalformedError if `after` is neither empty nor such a cursor."""
    await stream.leader()  # raises at once if there is no leader
    previous_queue = None
    if after:
        previous_queue = _parse_cursor(after, order)
    # Ask for one more queue, to learn whether there is a next page. `fold_dead` lists NAME in place
    # of its dead-letter queue NAME.dead, so a search for NAME.dead has to look for NAME.
    page = await stream.observer.queues(
        limit + 1,
        order,
        part=find.removesuffix(_DEAD.decode()) or find,
        has_ready=backlog,
        after=previous_queue,
        fold_dead=True,
    )
    shown = page["queues"][:limit]
    cursor = None
    if 0 < limit < len(page["queues"]):
        last = shown[-1]
        cursor = f"{last.get(order) or 0}/{path_of(name_of(last))}"
    celery_queues = _celery_queues(stream)
    period = Period(stream.rings, STEPS[0])
    return {
        "time": page["time"],
        "count": page["all_queues"].get("queues") or 0,
        "behind": page["all_queues"].get("behind") or 0,  # messages that wait in a group
        "queues": [
            _row(queue, period) | {"celery": name_of(queue) in celery_queues} for queue in shown
        ],
        "lines": period.axis(),  # the time axis that the rows' plots share
        "totals_since": _counters_start_time(stream),
        "more": cursor,
    }


def _parse_cursor(after: str, order: str) -> QueueStatistics:
    """Return the previous page's last queue, from a cursor of the form "NUMBER/NAME". The number is
    the queue's value in the column `order`."""
    number, _, path = after.partition("/")
    if not number.isdecimal() or not path:
        raise MalformedError("after: expected the `more` value of the previous page")
    name = unquote_to_bytes(path).decode("utf-8", "surrogateescape")
    return QueueStatistics.of(name, {order: int(number)})


def name_of(queue: Object) -> bytes:
    """Return the exact name of a queue in the observer's statistics."""
    encoded = queue.get("queue_base64")  # present only if the name is not UTF-8
    if encoded is None:
        return to_bytes(queue["queue"])
    return base64.b64decode(encoded)


def _row(queue: Object, period: Period) -> Object:
    """Return a queue's row in the list, with two small plots over the time span `period`."""
    name = name_of(queue)
    points = period.points(name)
    lines = {
        # The number of ready messages in each step, or None for a step without a point.
        "line": [point and point.ready for point in points],
        "out_line": period.rates(points, "out"),  # acknowledgements per second
    }
    return (
        {"name": queue["queue"], "path": path_of(name)}
        | lines
        | {column: queue[column] for column in _COLUMNS}
        | _activity(queue, points)
    )


def _activity(queue: Object, plot_points: list[Point | None]) -> Object:
    """Return the figures that both the list of queues and a queue's own view show."""
    rates = queue["rates"]
    return {
        "in": rates["enqueued"],
        "out": rates["acknowledged"],
        "failing": rates["returned"],  # leases per second that were nacked or have expired
        "pool": _consumer_state(queue, rates, plot_points),
        "paused": bool(queue["paused"]),
        "waiting": queue["waiting"],
        "oldest_ready_ms": queue["oldest_ready_ms"],
        "acknowledged": queue["acknowledged"],
        "returned": queue["returned"],
    }


def _celery_queues(stream: Stream) -> set[bytes]:
    """Return the queues that Celery workers serve. The dashboard marks them, because Celery also
    acknowledges failed tasks, so their counters do not tell failures from successes."""
    if stream.report is None:
        return set()
    task_statistics = stream.report.look.figures  # published by worker pools
    if task_statistics is None:  # the poll found no leader, or the cluster has no keys
        return set()
    return set(map(to_bytes, task_statistics.celery_queues()))


def _consumer_state(queue: Object, rates: Object, plot_points: list[Point | None]) -> str | None:
    """Return the state of a queue's consumers, or None if nothing can be said about them.

    "idle" means that some wait for a message, and "busy" that some hold a lease. "active" means
    that messages were recently delivered or acknowledged, which is the only sign of a consumer that
    uses plain dequeues. "none" means that ready messages lack a consumer."""
    if queue["waiting"]:
        return "idle"
    if queue["leased"]:
        return "busy"
    if queue["paused"]:  # its backlog says nothing about its consumers
        return None
    if rates["delivered"]:
        return "active"
    if not queue["ready"]:
        return None
    # Look for an acknowledgement (`out`) in the plot's points of the last _ACTIVE_S seconds.
    recent_points = plot_points[-(_ACTIVE_S // STEPS[0]) :]
    if any(point and point.out for point in recent_points):
        return "active"
    is_rate_known = rates["delivered"] is not None
    if is_rate_known and not name_of(queue).endswith(_DEAD):
        return "none"
    return None


def _counters_start_time(stream: Stream) -> float | None:
    """Return the Unix time from which the queues' totals count, which is when the leader's process
    started. Return None if they count since the cluster began, or if there is no leader."""
    report = stream.report
    if report is None or not report.leader:
        return None
    numbers = report.leader.numbers
    # The counters cover the log entries after `counted_after`. Entry 1 only founds the cluster.
    if numbers.get("counted_after", 0) <= 1:
        return None
    return round(report.moment.time - numbers["uptime_ms"] / 1000)


async def figures(stream: Stream, name: bytes) -> Object:
    """Return the figures of one queue that come from the leader's statistics."""
    # The leader cannot look up one name, but the exact name sorts first among those with this
    # prefix.
    prefix = name.decode("utf-8", "surrogateescape")
    page = await stream.observer.queues(count=1, order="name", prefix=prefix)
    statistics = next(
        (queue for queue in page["queues"] if name_of(queue) == name), _IDLE_STATISTICS
    )
    points = Period(stream.rings, STEPS[0]).points(name)
    return _activity(statistics, points) | {
        "totals_since": _counters_start_time(stream),  # for the counts, such as "acknowledged"
        "celery": name in _celery_queues(stream),
    }
