"""An estimate of the bytes that the replicated state would take in a snapshot.

Requests count nothing for it. Instead, queues and keys are summed a slice at a time, and only after
they may have changed. With very many of them, the estimate therefore lags behind.
"""

from collections.abc import Callable
from itertools import islice

from raftnet.machine.contents.queue import Queue
from raftnet.machine.machine import Machine

SLICE_ITEMS = 2_048  # queues, and keys, that one call of `update` visits
# Approximate bytes of an item in a snapshot, in addition to its name and body.
_PLAIN_BYTES, _SPECIAL_BYTES, _SMALL_BYTES = 16, 100, 32
_ANY_BYTES = 1 << 62

# Sums the items after a name. Returns their bytes, and the last name or b"" at the end.
_Slice = Callable[[Machine, bytes], tuple[int, bytes]]


class _Sum:
    """A total that is computed in passes of several slices."""

    def __init__(self, sum_slice: _Slice) -> None:
        self._sum_slice = sum_slice
        self._complete = 0  # the result of the last pass
        self._partial = 0
        self._after = b""  # where the running pass continues; empty between passes
        self._version: object = None  # of the items, when the last pass began
        self.is_known = False

    def update(self, machine: Machine, version: object) -> int:
        """Add the next slice, and return the total."""
        if not self._after:
            if version == self._version:
                return self._complete
            self._version, self._partial = version, 0
        size, self._after = self._sum_slice(machine, self._after)
        self._partial += size
        if not self._after:
            self._complete, self.is_known = self._partial, True
        return max(self._complete, self._partial)


class StateSize:
    """The estimate for one machine, and the number of its messages if it has pages."""

    def __init__(self) -> None:
        self.bytes = self.messages = 0
        self._queues, self._keys = _Sum(_sum_queues), _Sum(_sum_keys)
        self._messages = _Sum(_sum_messages)

    @property
    def is_known(self) -> bool:
        """Whether everything was visited once. Until then, `bytes` is too low."""
        return self._queues.is_known and self._keys.is_known

    def update(self, machine: Machine) -> None:
        """Visit the next slice. The machine must not be lent."""
        executor, sessions = machine.executor, machine.sessions
        small = len(executor.kv.by_key) + len(sessions.by_id) + len(sessions.closed)
        special = executor.dedup_count + executor.configured + len(executor.leases.by_delivery)
        parcels = machine.shards.parcel, *machine.shards.incoming.values()
        if executor.pager.has_pages:
            self.messages = self._messages.update(machine, machine.applied_index)
        self.bytes = (
            self._queues.update(machine, machine.applied_index)
            + self._keys.update(machine, (executor.kv.version, len(executor.kv.by_key)))
            + executor.kv.packed.data_bytes
            + sum(len(chunk) for parcel in parcels if parcel for chunk in parcel.chunks)
            + sessions.kept_bytes
            + _SMALL_BYTES * small
            + _SPECIAL_BYTES * special
        )


def _sum_queues(machine: Machine, after: bytes) -> tuple[int, bytes]:
    return _sum_over_queues(machine, after, _queue_bytes)


def _sum_messages(machine: Machine, after: bytes) -> tuple[int, bytes]:
    return _sum_over_queues(machine, after, lambda _, queue: queue.held())


def _queue_bytes(name: bytes, queue: Queue) -> int:
    each = _PLAIN_BYTES if queue.ordinary and queue.delayed is None else _SPECIAL_BYTES
    return len(name) + queue.size_bytes + queue.away_bytes + each * queue.held()


def _sum_over_queues(
    machine: Machine, after: bytes, measure: Callable[[bytes, Queue], int]
) -> tuple[int, bytes]:
    queues = machine.executor.queues
    if not queues.by_name:
        return 0, b""
    found, is_cut, _ = queues.listing(after, SLICE_ITEMS, _ANY_BYTES, SLICE_ITEMS)
    size = sum(measure(name, queues.by_name[name]) for name, _ in found)
    return size, found[-1][0] if is_cut or len(found) == SLICE_ITEMS else b""


def _sum_keys(machine: Machine, after: bytes) -> tuple[int, bytes]:
    kv = machine.executor.kv
    keys = list(islice(kv.plain_names.after(after), SLICE_ITEMS))
    size = sum([len(key) + len(kv.plain[key].value) for key in keys])
    return size, keys[-1] if len(keys) == SLICE_ITEMS else b""
