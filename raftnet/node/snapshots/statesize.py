"""An estimate of the bytes that the replicated state would take in a snapshot.

Requests do not update the estimate. Instead, queues and keys are summed in *passes*, and only after
they may have changed. A pass goes through the names in order, one *slice* of names at a time. With
very many of them, the estimate therefore lags behind.

A *plain* message has only an id and a body. Any other is *special*, and takes more space.
"""

from collections.abc import Callable
from itertools import islice

from raftnet.machine.contents.queue import Queue
from raftnet.machine.machine import Machine

SLICE_ITEMS = 2_048  # queues, and keys, that one call of `update` visits
# Approximate bytes of an item in a snapshot, in addition to its name and body.
_PLAIN_BYTES = 16  # a plain message
_SPECIAL_BYTES = 100  # any other message, a lease, a deduplication id, or the settings of a queue
_SMALL_BYTES = 32  # a key or a session
_ANY_BYTES = 1 << 62  # no limit on the size of a listing

# Sums one slice of the items after a name. Returns the sum, and the name after which the next slice
# begins, or b"" if this was the last slice.
_SumSlice = Callable[[Machine, bytes], tuple[int, bytes]]


class _Sum:
    """A total over all queues or keys. The function `sum_slice` sums one slice of them."""

    def __init__(self, sum_slice: _SumSlice) -> None:
        self._sum_slice = sum_slice
        self._last_total = 0  # the result of the last pass
        self._partial = 0  # the sum so far of the running pass
        self._after = b""  # where the running pass continues; empty between passes
        self._version: object = None  # what `update` was given when the last pass began
        self.is_known = False  # whether a pass has finished

    def update(self, machine: Machine, version: object) -> int:
        """Add the next slice, and return the total.

        `version` is any value that changes when the items do. A new pass begins only if it has
        changed. During a pass, the total is that of the last pass until the new sum exceeds it.
        """
        if not self._after:  # no pass is running
            if version == self._version:
                return self._last_total
            self._version = version
            self._partial = 0
        size, self._after = self._sum_slice(machine, self._after)
        self._partial += size
        if not self._after:  # that was the last slice
            self._last_total = self._partial
            self.is_known = True
        return max(self._last_total, self._partial)


class StateSize:
    """The estimate for one machine. `update` refreshes `bytes` and `messages`.

    `messages` is the number of messages in all queues. It stays 0 until the machine begins to use
    *pages*, the blocks in which message bodies are moved to disk.
    """

    def __init__(self) -> None:
        self.bytes = self.messages = 0
        self._queues = _Sum(_sum_queues)
        self._keys = _Sum(_sum_keys)
        self._messages = _Sum(_sum_messages)

    @property
    def is_known(self) -> bool:
        """Whether everything was visited once. Until then, `bytes` is too low."""
        return self._queues.is_known and self._keys.is_known

    def update(self, machine: Machine) -> None:
        """Sum the next slice, and refresh the estimate. No other thread may use the machine."""
        executor = machine.executor
        sessions = machine.sessions
        small_items = len(executor.kv.by_key) + len(sessions.by_id) + len(sessions.closed)
        # Deduplication ids, queues with settings, and leases. Each counts as a special message.
        larger_items = executor.dedup_count + executor.configured + len(executor.leases.by_delivery)
        parcel_bytes = 0  # the data that is moving to or from another shard
        for parcel in (machine.shards.parcel, *machine.shards.incoming.values()):
            if parcel:
                parcel_bytes += sum(map(len, parcel.chunks))
        # A sum begins a new pass only if its `version` has changed.
        if executor.pager.has_pages:  # some message bodies have been moved to disk
            self.messages = self._messages.update(machine, version=machine.applied_index)
        self.bytes = (
            self._queues.update(machine, version=machine.applied_index)
            + self._keys.update(machine, version=(executor.kv.version, len(executor.kv.by_key)))
            + executor.kv.packed.data_bytes  # jobs' results, which are not in the sum of keys
            + parcel_bytes
            + sessions.kept_bytes  # the stored replies
            + _SMALL_BYTES * small_items
            + _SPECIAL_BYTES * larger_items
        )


def _sum_queues(machine: Machine, after: bytes) -> tuple[int, bytes]:
    """Return the bytes of the next slice of queues, and the name after which to continue."""
    return _sum_over_queues(machine, after, _queue_bytes)


def _sum_messages(machine: Machine, after: bytes) -> tuple[int, bytes]:
    """Count the messages in the next slice of queues. Also return where to continue."""
    return _sum_over_queues(machine, after, lambda _, queue: queue.held())


def _queue_bytes(name: bytes, queue: Queue) -> int:
    """Return about how many bytes a queue takes in a snapshot."""
    overhead = _SPECIAL_BYTES
    if queue.ordinary and queue.delayed is None:  # ready messages are plain, and none is delayed
        overhead = _PLAIN_BYTES
    # `size_bytes` has the bodies of the ready messages, and `away_bytes` those of all others.
    return len(name) + queue.size_bytes + queue.away_bytes + overhead * queue.held()


def _sum_over_queues(
    machine: Machine, after: bytes, measure: Callable[[bytes, Queue], int]
) -> tuple[int, bytes]:
    """Sum `measure(name, queue)` over the next slice of queues, whose names follow `after`.

    Return the sum, and the `after` for the next call, which is b"" if no queues are left.
    """
    queues = machine.executor.queues
    if not queues.by_name:
        return 0, b""
    # `listing` returns up to `limit` pairs (name, ready messages). It skips queues that have no
    # messages, settings or subscribers. Its argument `passes` is the most queues that it may skip,
    # and is unrelated to this module's passes. If it would have to skip more, it stops, and
    # `is_cut` is true. If it has skipped every queue until then, it lists the last skipped one, so
    # that the next slice can begin after that name.
    listed, is_cut, _ = queues.listing(
        after, limit=SLICE_ITEMS, room=_ANY_BYTES, passes=SLICE_ITEMS
    )
    total = sum(measure(name, queues.by_name[name]) for name, _ in listed)
    if is_cut or len(listed) == SLICE_ITEMS:  # more queues may follow
        last_name, _ = listed[-1]
        return total, last_name
    return total, b""


def _sum_keys(machine: Machine, after: bytes) -> tuple[int, bytes]:
    """Sum the bytes of the names and values of the next slice of keys, which follow `after`.

    Return the sum, and the `after` for the next call, which is b"" if no keys are left.
    """
    kv = machine.executor.kv
    # `kv.plain` has the keys that are stored one by one. Small results of jobs are stored in blocks
    # instead, and the caller counts those.
    keys = list(islice(kv.plain_names.after(after), SLICE_ITEMS))
    size = sum([len(key) + len(kv.plain[key].value) for key in keys])
    if len(keys) == SLICE_ITEMS:  # more keys may follow
        return size, keys[-1]
    return size, b""
