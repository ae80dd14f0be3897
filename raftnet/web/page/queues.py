"""Queue data for the dashboard: the list, each queue's figures, and the plots."""

import base64
import time
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import Object
from raftnet.web.page.rings import ALL, POINTS, STEPS, Point
from raftnet.web.page.stream import Stream
from raftnet.wire.statistics import QueueStatistics

_COLUMNS = ("ready", "leased", "delayed", "behind", "waiting", "dead_letters")


def path_of(name: bytes) -> str:
    """Escape a name as one segment of a path."""
    return quote_from_bytes(name, "")


# --- the list


async def list_queues(stream: Stream, limit: int, order: str, find: str, backlog: bool,
                      after: str) -> Object:
    """Return a page of queues. `after` is the previous page's `more`. Raises MalformedError."""
    await stream.leader()
    found = await stream.observer.queues(limit, order, part=find, has_ready=backlog,
                                         after=_behind(after, order) if after else None)
    queues = [_row(stream, queue) for queue in found["queues"]]
    last = found["queues"][-1] if len(queues) >= limit else None
    return {"time": found["time"], "count": found["all_queues"].get("queues") or 0,
            "behind": found["all_queues"].get("behind") or 0, "queues": queues,
            "more": last and f"{last.get(order) or 0}/{path_of(_name(last))}"}


def _behind(after: str, order: str) -> QueueStatistics:
    number, _, path = after.partition("/")
    if not number.isdecimal() or not path:
        raise MalformedError("after: expected the `more` value of the previous page")
    name = unquote_to_bytes(path).decode("utf-8", "surrogateescape")
    return QueueStatistics.of(name, {order: int(number)})


def _name(queue: Object) -> bytes:
    known = queue.get("queue_base64")
    return to_bytes(queue["queue"]) if known is None else base64.b64decode(known)


def _rates(stream: Stream, queue: Object) -> Object:
    """Return the queue's rates. A new query has none yet, so use the latest report's."""
    rates, report = queue["rates"], stream.report
    if rates["enqueued"] is None and report is not None and report.queues is not None:
        known = report.queues.queues.get(_name(queue).decode("utf-8", "surrogateescape"))
        return rates if known is None else report.queues.rates(known)
    return rates


def _row(stream: Stream, queue: Object) -> Object:
    name, rates = _name(queue), _rates(stream, queue)
    return {"name": queue["queue"], "path": path_of(name),
            "in": rates["enqueued"], "out": rates["acknowledged"],
            "line": [point and point.ready for point in _line(stream, name, STEPS[0])]
            } | {column: queue[column] for column in _COLUMNS}


async def figures(stream: Stream, name: bytes) -> Object:
    """Return the figures of one queue that come from the leader's statistics."""
    found = await stream.observer.queues(1, "name", prefix=name.decode("utf-8", "surrogateescape"))
    counted = next((each for each in found["queues"] if _name(each) == name), None)
    rates = _rates(stream, counted) if counted else {"enqueued": 0.0, "acknowledged": 0.0}
    return {"in": rates["enqueued"], "out": rates["acknowledged"]}


# --- plots


def _line(stream: Stream, name: bytes, step: int) -> list[Point | None]:
    """Return a queue's points. If only this queue lacks a point, it had no messages then."""
    known = stream.rings.line(ALL, step)
    return [point or (Point(0, 0, 0, 0) if all_queues else None) for point, all_queues
            in zip(stream.rings.line(name, step), known, strict=True)]


def plot(stream: Stream, name: bytes, span_s: int) -> Object:
    """Return the plot of the last `span_s` seconds, or of the next longer span available. An empty
    name means all queues."""
    step = next((step for step in STEPS if step * POINTS >= span_s), STEPS[-1])
    points = _line(stream, name, step)
    return {"start": (int(time.time()) // step - POINTS + 1) * step, "step": step} | {
        title: [None if point is None else round(point[place], 2) for point in points]
        for place, title in enumerate(("ready", "leased", "in", "out"))}
