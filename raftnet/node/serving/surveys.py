"""The scans behind SURVEY: the keys of worker pools, and a queue's largest groups.

A *survey* is a question that a node can answer only by scanning its state. A *pool* is a set of
worker processes. It publishes its statistics in a key whose name begins with the name of its queue.
`kv.plain` has all keys except the packed results of jobs, and `kv.plain_names` their sorted names.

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
_SLICE = 1_000  # the keys, leases or messages that are read between two yields
_POOL_KEY = re.compile(POOL_FIGURES.pattern.encode())
_FEW_KEYS = 20_000  # up to this many keys are scanned again for every question
# The scan of more keys is reused: 1 ms for every _KEYS_PER_MS keys, up to _REUSE_MS_MAX.
_KEYS_PER_MS = 20
_REUSE_MS_MAX = 20_000
# If more than _COUNTED_MAX groups are being counted, only the _CANDIDATES largest are kept.
_COUNTED_MAX = 20_000
_CANDIDATES = 2_000


class PoolFinder:
    """Remembers which queues had pools at the last scan of all keys."""

    def __init__(self) -> None:
        self._queues: list[bytes] = []
        self._fresh_until_ms = 0

    def scan(self, machine: Machine, queue: bytes, prefix: bytes, now_ms: int) -> Scan:
        """Return the tables of the pools and consumers of `queue`, or of all queues if it is b"".

        Only queues whose names start with `prefix` count.
        """
        kv = machine.executor.kv
        # Finding all pools takes a scan of all keys. With many keys, reuse its result for a while.
        if not queue and now_ms >= self._fresh_until_ms:
            self._queues = yield from _queues_with_pools(kv)
            if kv.plain.size > _FEW_KEYS:
                self._fresh_until_ms = now_ms + min(kv.plain.size // _KEYS_PER_MS, _REUSE_MS_MAX)

        names = [queue] if queue else self._queues
        rows = []
        for name in names:
            if name.startswith(prefix):
                for key in islice(kv.plain_names.from_prefix(name + POOL_FOLDER), ROWS_MAX):
                    item = kv.plain[key]
                    if item.expires_ms > now_ms and _POOL_KEY.fullmatch(key):
                        # A pool's key expires POOL_KEPT_MS after it was written.
                        age_ms = max(0, now_ms + POOL_KEPT_MS - item.expires_ms)
                        rows.append((key, (age_ms, item.version)))
            if len(rows) > ROWS_MAX:  # keep the youngest: a row is (key, (age, version))
                rows = sorted(rows, key=lambda row: row[1])[:ROWS_MAX]
            yield
        consumer_tables = yield from _consumers(machine, queue, prefix)
        return [Table(surveys.POOLS, ("age_ms", "version"), rows), *consumer_tables]


def _queues_with_pools(kv: KeyValue) -> Generator[None, None, list[bytes]]:
    """Scan all keys, and return the names of the queues that have a pool's key."""
    queue_names: dict[bytes, None] = {}  # an ordered set
    last_key = b""
    while keys := list(islice(kv.plain_names.after(last_key), _SLICE)):
        if POOL_FOLDER in b"".join(keys):  # for speed: most slices have no pool's key
            for key in keys:
                match = _POOL_KEY.fullmatch(key)
                if match:
                    queue_names[match[1]] = None  # group 1 is the name of the queue
        last_key = keys[-1]
        yield
    return list(queue_names)


def _consumers(machine: Machine, wanted: bytes, prefix: bytes) -> Scan:
    """Return the table of the consumers that hold a lease or wait in the queue `wanted`.

    If `wanted` is b"", search all queues. Only queues whose names start with `prefix` count.
    A queue is read between two yields, so only its first _SLICE leases and waiters are examined.
    """
    executor = machine.executor
    names = [wanted] if wanted else list(executor.queues.by_name)
    consumers: set[bytes] = set()
    for name in names:
        queue = executor.queues.by_name.get(name)
        # Skip Celery's own queues. Their consumers are monitors (Flower, health checks), which are
        # not expected to publish statistics.
        if queue is not None and name.startswith(prefix) and not is_celery_internal(name):
            if queue.leased:
                consumers.update(
                    lease.consumer for lease in islice(queue.leases(executor.leases), _SLICE)
                )
            if queue.waiters:
                consumers.update(wait.consumer for wait in islice(queue.waiters.values(), _SLICE))
            if len(consumers) >= ROWS_MAX:
                break
        yield
    rows = [(consumer, ()) for consumer in sorted(consumers) if consumer]
    return [Table(surveys.CONSUMERS, (), rows)]


def largest_groups(machine: Machine, name: bytes) -> Scan:
    """Return the table of the groups with the most messages, in any state, in the queue `name`.

    To bound the memory, small groups are forgotten if there are very many. A second pass then
    counts the remaining ones exactly.
    """
    queue = machine.executor.queues.by_name.get(name)
    counts = Counter[bytes]()
    is_exact = True
    for groups in _groups(queue):
        counts.update(groups)
        if len(counts) > _COUNTED_MAX:
            counts = Counter(dict(counts.most_common(_CANDIDATES)))
            is_exact = False
        yield
    if not is_exact:
        candidates = counts
        counts = Counter()
        for groups in _groups(queue):
            counts.update(filter(candidates.__contains__, groups))
            yield
    # The largest first, and equal ones by name.
    largest = sorted(counts.most_common(surveys.GROUPS_MAX), key=lambda row: (-row[1], row[0]))
    return [Table(surveys.GROUPS, ("messages",), [(group, (count,)) for group, count in largest])]


def _groups(queue: Queue | None) -> Iterator[list[bytes]]:
    """Yield the group of each message that has one, in one list per slice of the queue."""
    if queue is None or not queue.by_id:  # this index has every message that is in a group
        return
    for entries in queue.by_id.slices(_SLICE):
        yield [message.group for message in map(message_of, entries) if message.group]
