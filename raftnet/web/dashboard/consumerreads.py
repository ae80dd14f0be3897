"""Reads the consumers of one queue, for the Workers view.

The cluster has no register of consumers. It knows a consumer only while the consumer holds a lease
or has a *wait*, which is a request that waits for a message. An *activity* is one consumer's leases
and waits in one queue, and a *reading* is the leases and waits of one queue. They are read from the
leader's own state, which writes no log entry.
"""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.report.jsonforms import Object
from raftnet.web.dashboard.previews import body_previews
from raftnet.web.dashboard.queues import name_of
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.listings import Listed

COLUMNS = ("leased", "waiting")  # of a queue's statistics: the numbers of its leases and waits
QUEUES_MAX = 100  # on one page of statistics
READ_MAX = 2_000  # the leases that are read at once from all queues, and the waits
QUEUE_READ_MAX = 1_000  # the most leases or waits of one queue that a listing can return
MESSAGES_SHOWN = 10  # in a consumer's row
PREVIEW_BYTES = 120
_READ_BYTES = 200  # more than a preview, because Celery's arguments start near byte 100


class Consumer(NamedTuple):
    """The identity of a row. `kind` is "named", or "dequeue" for all waiting dequeues."""

    kind: str
    name: bytes = b""


class Held(NamedTuple):
    """A leased message. `since` is in seconds since 1970."""

    since: float
    id: int
    attempt: int
    queue: bytes
    body: bytes | None = None
    size: int = 0
    task: str = ""  # only if a pool runs the job without a lease
    task_id: str = ""  # only if that job is a task of Celery


def held_order(held: Held) -> tuple[float, int]:
    """Return the sort key that puts the oldest message first."""
    return held.since, held.id


@dataclass(slots=True)
class Activity:
    """A consumer's leases and waits in one queue, at the time `seen`.

    `contact` is the time of the consumer's last sign of life, which is a wait or a delivery. An old
    lease is no such sign, because it outlasts a killed consumer. `is_served` means that the queue
    delivers at least one message per second for each waiting consumer. As those take turns, all of
    them are at work."""

    seen: float
    contact: float = 0.0
    held: list[Held] = field(default_factory=list)  # only the oldest, which a row may show
    held_count: int = 0
    waits: int = 0
    is_served: bool = False

    def add_held(self, held: Held) -> None:
        """Count a message that the consumer holds."""
        self.contact = max(self.contact, held.since)
        self.held_count += 1
        self.held.append(held)
        if len(self.held) > MESSAGES_SHOWN:
            self.held.remove(max(self.held, key=held_order))


class Reading(NamedTuple):
    """A queue's leases and waits. `after` is the cursor of its further leases, if it has more."""

    leases: list[tuple[Consumer, Held]]
    waits: Counter[Consumer]
    after: str | None = None

    def add_to(self, activities: dict[Consumer, Activity], now: float) -> None:
        """Add the leases and waits to the activities in this queue."""
        for consumer, held in self.leases:
            if consumer not in activities:
                activities[consumer] = Activity(now)
            activities[consumer].add_held(held)
        for consumer, count in self.waits.items():
            activity = activities.setdefault(consumer, Activity(now))
            activity.waits = count
            activity.contact = now


def statistics_by_name(pages: list[Object]) -> dict[bytes, Object]:
    """Return the statistics of the queues on these pages, except for Celery's own queues."""
    statistics = {}
    for page in pages:
        for queue in page["queues"]:
            name = name_of(queue)
            if not is_celery_internal(name):
                statistics[name] = queue
    return statistics


def has_more(page: Object, column: str) -> bool:
    """Return whether queues after this page may have leases or waits. `column` is its order."""
    return len(page["queues"]) == QUEUES_MAX and bool(page["queues"][-1][column])


def read_limit(count: int) -> int:
    """Return how many leases or waits to ask for, if a queue had `count` a moment ago."""
    return min(2 * count + 10, QUEUE_READ_MAX)


async def read_queue(
    client: AsyncClient,
    leader: str,
    name: bytes,
    leases_max: int,
    waits_max: int,
    after: str | None = None,
) -> Reading:
    """Return a queue's leases, with previews of their messages, and its waits by consumer.
    `after` is the cursor from an earlier reading."""
    queue = client.queue(as_text(name))
    (now_ms, leased), waiters = await asyncio.gather(
        queue.inspect(
            leases_max, leader, state="leased", after=after, preview=_READ_BYTES, requests_max=1
        ),
        queue.waiters(waits_max, leader),
    )
    epoch = time.time() - now_ms / 1000  # the Unix time at which the replicated time was 0
    # A consumer's row shows only its oldest leases, and the others are only counted. So only the
    # oldest ones are read again if SQS attributes have filled their previews.
    shown, hidden = _split_shown(leased)
    shown = await body_previews(queue, leader, shown, PREVIEW_BYTES)

    leases = []
    for message in shown + hidden:
        since = epoch + message.taken_ms / 1000
        held = Held(since, message.id, message.deliveries, name, message.message, message.size)
        leases.append((Consumer("named", message.consumer), held))
    waits: Counter[Consumer] = Counter()
    for waiter in waiters:
        if waiter.lease_ms:  # it waits for a lease, and not for a plain dequeue
            waits[Consumer("named", waiter.consumer)] += 1
        else:  # all plain dequeues share one row, because they carry no consumer's name
            waits[Consumer("dequeue", waiter.consumer)] += 1
    return Reading(leases, waits, leased.after)


def _split_shown(leased: list[Listed]) -> tuple[list[Listed], list[Listed]]:
    """Return the oldest leases of each consumer, which its row may show, and the other leases."""
    shown: list[Listed] = []
    hidden: list[Listed] = []
    counts: Counter[bytes] = Counter()
    for message in sorted(leased, key=lambda message: (message.taken_ms, message.id)):
        counts[message.consumer] += 1
        if counts[message.consumer] <= MESSAGES_SHOWN:
            shown.append(message)
        else:
            hidden.append(message)
    return shown, hidden
