"""Counts a queue's dead letters by reason and by origin, and caches the counts."""

import asyncio
import time
from collections import Counter
from dataclasses import dataclass, field
from weakref import WeakKeyDictionary

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.values.checks import to_bytes
from raftnet.report.jsonforms import Object, printable
from raftnet.web.page.messagelist import PAGE_MAX
from raftnet.web.page.queues import link_to
from raftnet.web.page.reasons import Reasons, last_reason
from raftnet.web.page.stream import Stream

SCANNED_MAX = 100_000  # dead letters of one scan
_REQUESTS_MAX = 500  # of one scan; a page has few messages if they are large
_SCAN_S_MAX = 20  # so that the dashboard gets an answer over a slow connection
_ORIGINS_MAX = 20
_CACHED_MAX = 32
_REST = 9  # after a scan, the next one waits this many times its duration


@dataclass
class _Cached:
    """The last scan of one queue."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    summary: Object = field(default_factory=dict)
    version: tuple = ()
    rest_until: float = 0.0


_CACHES: WeakKeyDictionary[Stream, dict[tuple[str, bytes], _Cached]] = WeakKeyDictionary()


async def summary(stream: Stream, queue: AsyncQueue, origin: bytes = b"") -> Object:
    """Return the counts of the ready messages in a dead-letter queue. With `origin`, the reasons
    are only those of that queue's dead letters. `stale` is true if the queue has changed since."""
    cache, key = _CACHES.setdefault(stream, {}), (queue.name, origin)
    cached = cache[key] = cache.pop(key, _Cached())
    if len(cache) > _CACHED_MAX:
        del cache[next(iter(cache))]
    leader = await stream.leader()
    version = await _version(stream, queue, leader)
    if not (cached.summary and cached.lock.locked()):  # only the first scan is waited for
        async with cached.lock:
            began = time.monotonic()
            if version != cached.version and began >= cached.rest_until:
                cached.summary, cached.version = await _scan(queue, leader, origin), version
                cached.rest_until = began + (1 + _REST) * (time.monotonic() - began)
    return cached.summary | {"stale": version != cached.version}


async def _version(stream: Stream, queue: AsyncQueue, leader: str) -> tuple:
    """Return a value that changes when the queue's ready messages do. The counters may be a second
    old. They start at 0 again after the queue was empty, but then its first message differs."""
    counted, (_, first) = await asyncio.gather(
        stream.observer.queues(1, "name", prefix=queue.name),
        queue.inspect(1, leader, state="ready", preview=1),
    )
    return (
        first.counts.ready,
        [each.position for each in first],
        [
            (each["enqueued"], each["delivered"])
            for each in counted["queues"]
            if each["queue"] == printable(to_bytes(queue.name)) or "queue_base64" in each
        ],
    )


async def _scan(queue: AsyncQueue, leader: str, origin: bytes) -> Object:
    reasons, origins = Reasons(), Counter[bytes]()
    scanned, after, deadline = 0, None, time.monotonic() + _SCAN_S_MAX
    for _ in range(_REQUESTS_MAX):
        _, page = await queue.inspect(
            min(PAGE_MAX, SCANNED_MAX - scanned),
            leader,
            state="ready",
            after=after,
            preview=1,
            requests_max=1,
        )
        reasons.add(Counter(last_reason(each) for each in page if origin in (b"", each.origin)))
        for name, count in Counter(each.origin for each in page if each.origin).items():
            if name in origins or name == origin or len(origins) < _ORIGINS_MAX:
                origins[name] += count
        scanned, after = scanned + len(page), page.after
        if after is None or scanned == SCANNED_MAX or time.monotonic() > deadline:
            break
    groups = reasons.groups()
    return {
        "time": time.time(),
        "scanned": scanned,
        "complete": after is None,
        "count": reasons.total,
        "groups": groups,
        "others": reasons.total - sum(group["count"] for group in groups),
        "origins": [link_to(name) | {"count": count} for name, count in origins.most_common()],
    }
