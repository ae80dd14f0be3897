"""The scans behind SURVEY: the keys of worker pools, and a queue's largest groups.

Each scan is a generator that yields after a little work, and returns its tables. The machine may
change whenever it yields. Nothing is indexed, so these questions add no cost to any write.
"""

import re
from collections import Counter
from collections.abc import Generator, Iterator
from itertools import islice

from raftnet.machine.contents.kv import KeyValue
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.walk import message_of
from raftnet.machine.machine import Machine
from raftnet.wire import surveys
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.reservedkeys import POOL_FIGURES
from raftnet.wire.statistics import Table
from raftnet.wire.surveys import POOL_FOLDER, POOL_KEPT_MS, ROWS_MAX

Scan = Generator[None, None, list[Table]]
_SLICE = 1_000
_POOL_KEY = re.compile(POOL_FIGURES.pattern.encode())
_FEW_KEYS = 20_000  # so many are scanned for every question
_KEYS_PER_MS, _REUSE_MS_MAX = 20, 20_000  # how long the scan of more keys is reused
_COUNTED_MAX, _CANDIDATES = 20_000, 2_000  # groups


class PoolFinder:
    """Remembers which queues had pools at the last scan of all keys."""

    def __init__(self) -> None:
        self._queues: list[bytes] = []
        self._fresh_until_ms = 0

    def scan(self, machine: Machine, queue: bytes, prefix: bytes, now_ms: int) -> Scan:
        """Return the pools and consumers of one queue, or else of all with the prefix."""
        kv, rows = machine.executor.kv, []
        if not queue and now_ms >= self._fresh_until_ms:
            self._queues = yield from _queues_with_pools(kv)
            if kv.plain.size > _FEW_KEYS:
                self._fresh_until_ms = now_ms + min(kv.plain.size // _KEYS_PER_MS, _REUSE_MS_MAX)
        for name in [queue] if queue else self._queues:
            keys = kv.plain_names.from_prefix(name + POOL_FOLDER)
            for key in islice(keys, ROWS_MAX if name.startswith(prefix) else 0):
                if (item := kv.plain[key]).expires_ms > now_ms and _POOL_KEY.fullmatch(key):
                    rows.append(
                        (key, (max(0, now_ms + POOL_KEPT_MS - item.expires_ms), item.version))
                    )
            if len(rows) > ROWS_MAX:
                rows = sorted(rows, key=lambda row: row[1])[:ROWS_MAX]
            yield
        return [
            Table(surveys.POOLS, ("age_ms", "version"), rows),
            *(yield from _consumers(machine, queue, prefix)),
        ]


def _queues_with_pools(kv: KeyValue) -> Generator[None, None, list[bytes]]:
    found: dict[bytes, None] = {}
    last = b""
    while keys := list(islice(kv.plain_names.after(last), _SLICE)):
        if POOL_FOLDER in b"".join(keys):
            found |= {match[1]: None for match in map(_POOL_KEY.fullmatch, keys) if match}
        last = keys[-1]
        yield
    return list(found)


def _consumers(machine: Machine, wanted: bytes, prefix: bytes) -> Scan:
    executor, found = machine.executor, set[bytes]()
    for name in [wanted] if wanted else list(executor.queues.by_name):
        queue = executor.queues.by_name.get(name)
        # Flower and health checks wait in Celery's own queues, and have no figures to publish.
        if queue is not None and name.startswith(prefix) and not is_celery_internal(name):
            if queue.leased:
                found.update(
                    each.consumer for each in islice(queue.leases(executor.leases), _SLICE)
                )
            if queue.waiters:
                found.update(each.consumer for each in islice(queue.waiters.values(), _SLICE))
            if len(found) >= ROWS_MAX:
                break
        yield
    return [Table(surveys.CONSUMERS, (), [(name, ()) for name in sorted(found) if name])]


def largest_groups(machine: Machine, name: bytes) -> Scan:
    """Count the messages in all states. To bound the memory, small groups are forgotten if there
    are very many, and a second pass then counts the remaining ones exactly."""
    queue, counts, is_exact = machine.executor.queues.by_name.get(name), Counter[bytes](), True
    for groups in _groups(queue):
        counts.update(groups)
        if len(counts) > _COUNTED_MAX:
            counts, is_exact = Counter(dict(counts.most_common(_CANDIDATES))), False
        yield
    if not is_exact:
        candidates, counts = counts, Counter()
        for groups in _groups(queue):
            counts.update(filter(candidates.__contains__, groups))
            yield
    largest = sorted(counts.most_common(surveys.GROUPS_MAX), key=lambda row: (-row[1], row[0]))
    return [Table(surveys.GROUPS, ("messages",), [(group, (count,)) for group, count in largest])]


def _groups(queue: Queue | None) -> Iterator[list[bytes]]:
    for entries in queue.by_id.slices(_SLICE) if queue is not None and queue.by_id else ():
        yield [group for each in entries if (group := message_of(each).group)]
