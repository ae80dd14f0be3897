"""The data and routes for the dashboard's view of one queue."""

import asyncio
import time

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.receipts import format_receipt
from raftnet.report.jsonforms import Object, default_dead_letter, printable
from raftnet.report.textrows import setting_rows
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.http.messages import Problem, Response
from raftnet.web.page.jobs import jobs_object
from raftnet.web.page.queues import figures, path_of
from raftnet.web.page.routing import number_up_to, page_route, stream_of
from raftnet.web.page.stream import Stream
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Event, Inspected, Reason

_SHOWN = 20                 # messages shown per queue
_LEASES = 50
_TEXT_MAX = 600             # characters in the preview of a message
_REASONS: dict[int, str] = {
    Reason.LEASE_EXPIRED: "The lease expired.",
    Reason.NACKED: "The consumer returned the message (nack).",
    Reason.REJECTED: "The consumer rejected the message.",
    Reason.TTL_EXPIRED: "The time to live (TTL) expired.",
    Reason.OVERFLOW: "The queue was full.",
    Reason.REDRIVEN: "Retried from the dead-letter queue."}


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
        queue.describe(leader), figures(stream, name),
        queue.inspect(_SHOWN, leader), queue.leases(_LEASES, leader))
    clock = _Clock(stream, now_ms)
    dead_name = description.settings[Setting.DEAD_LETTER] or default_dead_letter(name)
    assert isinstance(dead_name, bytes)
    dead = (None if dead_name in (b"", name)
            else await _dead_letters(stream, client, dead_name, leader))
    told = stream.report and stream.report.leader
    jobs = await jobs_object(client, text, description, leader, told.numbers if told else {},
                             clock.now - (clock.time(now_ms) or clock.now))
    return jobs | numbers | {
        "name": printable(name), "path": path_of(name), "now": clock.now,
        "configured": description.configured, "ready": description.ready,
        "leased": description.leased, "delayed": description.delayed,
        "waiting": description.waiting,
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


async def get_queue(call: Call) -> Response:
    """Return the details of one queue."""
    return answers.document(await one_queue(stream_of(call), call.client, call.names["queue"]))


async def get_message(call: Call) -> Response:
    """Return the full text of a message."""
    text = await whole_message(stream_of(call), call.client, call.names["queue"],
                               number_up_to(2**64)(call.names["id"].decode(errors="replace")))
    if text is None:
        raise Problem(404, "this message is no longer near the front of its queue")
    return answers.document({"text": text})


ROUTES = (
    page_route("/page/queues/{queue}", get_queue),
    page_route("/page/queues/{queue}/messages/{id}", get_message),
)
