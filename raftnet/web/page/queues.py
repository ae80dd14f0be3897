"""Queue data for the dashboard: the list, the details of one queue, and the plots."""

import asyncio
import base64
import time
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.receipts import format_receipt
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import Object, default_dead_letter, printable
from raftnet.report.textrows import setting_rows
from raftnet.web.page.jobs import jobs_object
from raftnet.web.page.rings import ALL, POINTS, STEPS, Point
from raftnet.web.page.stream import Stream
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Event, Inspected, Reason
from raftnet.wire.statistics import QueueStatistics

_SHOWN = 20                 # messages shown per queue
_LEASES = 50
_TEXT_MAX = 600             # characters in the preview of a message
_COLUMNS = ("ready", "leased", "delayed", "behind", "waiting", "dead_letters")
_REASONS: dict[int, str] = {
    Reason.LEASE_EXPIRED: "The lease expired.",
    Reason.NACKED: "The consumer returned the message (nack).",
    Reason.REJECTED: "The consumer rejected the message.",
    Reason.TTL_EXPIRED: "The time to live (TTL) expired.",
    Reason.OVERFLOW: "The queue was full.",
    Reason.REDRIVEN: "Retried from the dead-letter queue."}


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


# --- one queue


class _Clock:
    """A converter from replicated time to wall-clock time."""

    def __init__(self, stream: Stream, now_ms: int) -> None:
        self.now = time.time()
        report = stream.report
        told = report.leader.numbers.get("replicated_ms") if report and report.leader else None
        if report is not None and told is not None:
            now_ms = max(now_ms, told + int(1000 * (self.now - report.moment.time)))
        self._start = self.now - now_ms / 1000

    def time(self, ms: int) -> float | None:
        """Return seconds since 1970, or None if the time is unknown."""
        return round(self._start + ms / 1000, 1) if ms else None


async def one_queue(stream: Stream, client: AsyncClient, name: bytes) -> Object:
    """Return a queue's counts, first messages, leases and dead letters. They are read from the
    leader's own state, which writes no log entry."""
    leader = await stream.leader()
    text = name.decode("utf-8", "surrogateescape")
    queue = client.queue(text)
    description, numbers, (now_ms, messages), (_, leases) = await asyncio.gather(
        queue.describe(leader), stream.observer.queues(1, "name", prefix=text),
        queue.inspect(_SHOWN, leader), queue.leases(_LEASES, leader))
    clock = _Clock(stream, now_ms)
    dead_name = description.settings[Setting.DEAD_LETTER] or default_dead_letter(name)
    assert isinstance(dead_name, bytes)
    counted = next((each for each in numbers["queues"] if _name(each) == name), None)
    rates = _rates(stream, counted) if counted else {"enqueued": 0.0, "acknowledged": 0.0}
    dead = (None if dead_name in (b"", name)
            else await _dead_letters(stream, client, dead_name, leader))
    told = stream.report and stream.report.leader
    jobs = await jobs_object(client, text, description, leader, told.numbers if told else {},
                             clock.now - (clock.time(now_ms) or clock.now))
    return jobs | {
        "name": printable(name), "path": path_of(name), "now": clock.now,
        "configured": description.configured, "ready": description.ready,
        "leased": description.leased, "delayed": description.delayed,
        "waiting": description.waiting, "in": rates["enqueued"], "out": rates["acknowledged"],
        "dead_letters": dead["count"] if dead else 0,
        "settings": {option: printable(value) if isinstance(value, bytes) else value
                     for option, value in setting_rows(description.settings, text, readable=True)},
        "messages": [_message(message, clock) for message in messages],
        "leases": [{"receipt": format_receipt(lease.id, lease.delivery), "id": lease.id,
                    "consumer": printable(lease.consumer), "deliveries": lease.deliveries,
                    "since": clock.time(lease.taken_ms), "until": clock.time(lease.deadline_ms)}
                   for lease in leases],
        "dead": dead}


async def _dead_letters(stream: Stream, client: AsyncClient, name: bytes, leader: str) -> Object:
    queue = client.queue(name.decode("utf-8", "surrogateescape"))
    size, (now_ms, messages) = await asyncio.gather(queue.size(leader),
                                                    queue.inspect(_SHOWN, leader))
    clock = _Clock(stream, now_ms)
    return {"name": printable(name), "path": path_of(name), "count": size.messages,
            "messages": [_message(message, clock) for message in messages]}


def _message(message: Inspected, clock: _Clock) -> Object:
    text = printable(message.message)
    last = message.history[-1] if message.history else None
    return {"id": message.id, "text": text[:_TEXT_MAX], "size": len(message.message),
            "cut": len(text) > _TEXT_MAX, "priority": message.priority,
            "deliveries": message.deliveries, "sent": clock.time(message.sent_ms),
            "expires": clock.time(message.expires_ms),
            "group": printable(message.group) if message.group else None,
            "origin": printable(message.origin) if message.origin else None,
            "reason": _reason(last) if last else None,
            "consumer": printable(last.consumer) if last and last.consumer else None}


def _reason(event: Event) -> str:
    return printable(event.text) or _REASONS.get(event.reason, f"Reason {event.reason}.")


async def whole_message(stream: Stream, client: AsyncClient, name: bytes,
                        number: int) -> str | None:
    """Return a message's full text, or None if it is no longer among the first in its queue."""
    leader = await stream.leader()
    _, messages = await client.queue(name.decode("utf-8", "surrogateescape")).inspect(_SHOWN,
                                                                                       leader)
    return next((printable(each.message) for each in messages if each.id == number), None)
