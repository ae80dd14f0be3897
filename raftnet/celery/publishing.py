"""Enqueues a published message into the queues that it is routed to."""

import contextlib
import contextvars
import uuid
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.celery import envelope, promotion, softlimit
from raftnet.celery.cluster import Cluster
from raftnet.celery.envelope import Envelope
from raftnet.client import Queue, RaftnetError
from raftnet.client.values.newdelays import SinceEnqueue
from raftnet.limits import MachineConfig

_PRIORITY_MAX = MachineConfig().priorities - 1
_PUBLISH_ID = "raftnet_publish_id"  # a property that is never stored
_HOLD_S = 30.0


class Destination(NamedTuple):
    """A queue that gets a copy of a message."""

    queue: str  # raftnet's name for the queue
    ttl_s: float = 0.0


class _HeldMessage(NamedTuple):
    queue: Queue
    id: int
    delay_s: float  # until its own ETA


@dataclass
class _Hold:
    """The state of a `holding_back` block."""

    name: str
    is_open: bool = True
    publishes: int = 0
    messages: list[_HeldMessage] = field(default_factory=list)


_current_hold: contextvars.ContextVar[_Hold | None] = contextvars.ContextVar("hold", default=None)


@contextlib.contextmanager
def holding_back(name: str) -> Iterator[None]:
    """Deliver the messages that the block publishes only at its end.

    They are enqueued at once, with a delay, so they are also delivered if this process dies. If
    another process repeats a block with the same name, the cluster drops the duplicates."""
    hold = _Hold(name)
    token = _current_hold.set(hold)
    try:
        yield
    finally:
        hold.is_open = False
        _current_hold.reset(token)
        # After an error, the delays end by themselves.
        with softlimit.postponed(), contextlib.suppress(RaftnetError):
            for message in hold.messages:
                message.queue.promote(message.id, delay=SinceEnqueue(message.delay_s))


def _open_hold() -> _Hold | None:
    """Return the block around the calling code. A thread may have inherited one that has ended."""
    hold = _current_hold.get()
    if hold is None or not hold.is_open:
        return None
    return hold


def assign_publish_id(message: Envelope) -> str:
    """Return the deduplication id of a publish. A repetition of the publish gets the same id.

    When kombu repeats a publish, it passes the same dict of properties, so the id is kept there. In
    a `holding_back` block, the id is the number of the publish. A task's id would not do, because
    `retry()` publishes that id again."""
    hold = _open_hold()
    if hold is not None:
        hold.publishes += 1
        return f"{hold.name}.{hold.publishes}"
    return message["properties"].setdefault(_PUBLISH_ID, uuid.uuid4().hex)


def enqueue(
    cluster: Cluster, message: Envelope, destinations: list[Destination], dedup: str | None
) -> None:
    """Enqueue a copy of the message into each destination."""
    properties = dict(message["properties"])
    properties.pop(_PUBLISH_ID, None)
    own_delay_s = envelope.delay_s(message["headers"])
    promotion.note_delay(properties, own_delay_s)
    data = envelope.encode(message | {"properties": properties})
    priority = _priority(cluster, properties.get("priority"))

    hold = _open_hold()
    delay_s = own_delay_s
    if delay_s >= _HOLD_S:
        hold = None
    if hold is not None:
        delay_s = _HOLD_S

    for destination in destinations:
        queue = cluster.client.queue(destination.queue)
        message_id = queue.enqueue(data, priority, delay_s, destination.ttl_s, dedup)
        if hold is not None:
            hold.messages.append(_HeldMessage(queue, message_id, own_delay_s))


def _priority(cluster: Cluster, celery_priority: int | str | None) -> int:
    try:
        priority = min(max(int(celery_priority or 0), 0), _PRIORITY_MAX)
    except TypeError, ValueError:
        priority = 0  # as kombu's other transports do
    if cluster.has_redis_priorities:
        return _PRIORITY_MAX - priority
    return priority
