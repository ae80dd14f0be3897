"""Counts a queue's dead letters by reason and by origin, and caches the counts.

A dead letter's *origin* is the queue that it came from. A *scan* reads the ready messages of a
dead-letter queue from the leader, whose address is `leader`. `stream` is the object that polls the
cluster for all open dashboards.
"""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.values.checks import to_bytes
from raftnet.report.jsonforms import Object, printable
from raftnet.web.dashboard.messagelist import PAGE_MAX
from raftnet.web.dashboard.queues import link_to
from raftnet.web.dashboard.reasons import Reasons, last_reason
from raftnet.web.dashboard.stream import Stream

SCANNED_MAX = 100_000  # the most dead letters that one scan reads
_REQUESTS_MAX = 500  # the most requests of one scan; a page has few messages if they are large
_SCAN_S_MAX = 20  # so that the dashboard gets an answer over a slow connection
_ORIGINS_MAX = 20
_CACHED_MAX = 32
_REST = 9  # after a scan, the next one waits this many times its duration


@dataclass
class _Cached:
    """The last scan of one queue."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    summary: Object = field(default_factory=dict)
    fingerprint: tuple = ()  # the result of `_fingerprint` before the scan
    rest_until: float = 0.0  # no new scan starts before this time


_CACHES: WeakKeyDictionary[Stream, dict[tuple[str, bytes], _Cached]] = WeakKeyDictionary()


async def summary(stream: Stream, queue: AsyncQueue, origin: bytes = b"") -> Object:
    """Return the counts of the dead letters in a queue, by reason and by origin. With `origin`,
    only that queue's dead letters are counted by reason. The counts may come from the cache, and
    `stale` is true if the queue has changed since they were made."""
    cache = _CACHES.setdefault(stream, {})
    key = (queue.name, origin)
    cached = cache.pop(key, _Cached())
    cache[key] = cached  # the most recently used is last
    if len(cache) > _CACHED_MAX:
        del cache[next(iter(cache))]
    leader = await stream.leader()
    fingerprint = await _fingerprint(stream, queue, leader)  # changes when the messages do
    # While a scan runs, other callers get the previous summary. They wait only for the first scan.
    is_being_refreshed = cached.summary and cached.lock.locked()
    if not is_being_refreshed:
        async with cached.lock:
            began = time.monotonic()
            if fingerprint != cached.fingerprint and began >= cached.rest_until:
                cached.summary = await _scan(queue, leader, origin)
                cached.fingerprint = fingerprint
                took_s = time.monotonic() - began
                # To limit the leader's load, postpone the next scan by a multiple of this one's
                # time.
                cached.rest_until = began + (1 + _REST) * took_s
    return cached.summary | {"stale": fingerprint != cached.fingerprint}


async def _fingerprint(stream: Stream, queue: AsyncQueue, leader: str) -> tuple:
    """Return a value that changes when the queue's ready messages do: their number, the position of
    the first one, and the queue's counters of enqueues and deliveries.

    The counters alone are not enough. They may be a second old, and they may restart at 0 after the
    queue was empty. In that case the first message is a different one."""
    statistics, (_now_ms, first_page) = await asyncio.gather(
        stream.observer.queues(count=1, order="name", prefix=queue.name),
        queue.inspect(1, leader, state="ready", preview=1),  # one message, one byte of its body
    )
    first_positions = [message.position for message in first_page]
    # The query is by prefix, so its row may be another queue's. A row whose name is not UTF-8
    # (`queue_base64`) is used without a check. At worst, that causes a needless scan.
    counters = [
        (row["enqueued"], row["delivered"])
        for row in statistics["queues"]
        if row["queue"] == printable(to_bytes(queue.name)) or "queue_base64" in row
    ]
    return first_page.counts.ready, first_positions, counters


async def _scan(queue: AsyncQueue, leader: str, origin: bytes) -> Object:
    """Read the ready messages of a dead-letter queue, within the limits of a scan, and count them
    by reason and by origin. With `origin`, only that queue's dead letters are counted by reason,
    while the counts by origin still cover all."""
    reasons = Reasons()
    origins = Counter[bytes]()
    scanned = 0
    after = None
    deadline = time.monotonic() + _SCAN_S_MAX
    for _ in range(_REQUESTS_MAX):
        _, page = await queue.inspect(
            min(PAGE_MAX, SCANNED_MAX - scanned),
            leader,
            state="ready",
            after=after,
            preview=1,  # one byte of each body, because the bodies are not needed
            requests_max=1,
        )
        # An empty `origin` selects all dead letters.
        reasons.add(Counter(last_reason(dead) for dead in page if origin in (b"", dead.origin)))
        page_origins = Counter(dead.origin for dead in page if dead.origin)
        for name, count in page_origins.items():
            # Count a limited number of origins, but always the requested one.
            if name in origins or name == origin or len(origins) < _ORIGINS_MAX:
                origins[name] += count
        scanned += len(page)
        after = page.after
        if after is None or scanned == SCANNED_MAX or time.monotonic() > deadline:
            break
    groups = reasons.groups()  # the counts of similar reasons
    return {
        "time": time.time(),
        "scanned": scanned,
        "complete": after is None,
        "count": reasons.total,
        "groups": groups,
        "others": reasons.total - sum(group["count"] for group in groups),
        "origins": [link_to(name) | {"count": count} for name, count in origins.most_common()],
    }
