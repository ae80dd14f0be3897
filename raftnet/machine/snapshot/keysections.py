"""The sections of counters and of keys in a snapshot.

Rules: as in sections.py. The counters stand before whatever is compared with them.
"""

import struct
from collections.abc import Iterator

from raftnet.errors import MalformedError
from raftnet.machine.contents.kv import Item
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.sectionitems import take

_COUNTERS = struct.Struct(">QQ")            # next delivery, version of the keys
_KEY = struct.Struct(">QQI")                # after the name: version, expiry, length of the value
_LENGTHS = [bytes((length,)) for length in range(256)]      # before a name


# --- counters: one item


def counter_items(machine: MachineState) -> Iterator[bytes]:
    """The counters that are not in the head."""
    executor = machine.executor
    yield _COUNTERS.pack(executor.leases.next_delivery, executor.kv.version)


class CounterLoader:
    """Loads them."""

    def __init__(self, machine: MachineState):
        self._executor = machine.executor
        self._seen = False

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """All of them; the offset behind."""
        executor = self._executor
        executor.leases.next_delivery, executor.kv.version = take(_COUNTERS, piece, offset)
        if self._seen or not executor.leases.next_delivery:
            raise MalformedError("invalid snapshot: the counters appear twice, or the next "
                                 "delivery number is 0")
        self._seen = True
        return offset + _COUNTERS.size

    def end(self) -> None:
        """They were there."""
        if not self._seen:
            raise MalformedError("invalid snapshot: the counters are missing")


# --- keys: in order of their names


def key_items(machine: MachineState) -> Iterator[bytes]:
    """All keys, those included that are past their expiry and still there."""
    pack, join = _KEY.pack, b"".join
    for name, item in machine.executor.kv.ordered():
        yield join((_LENGTHS[len(name)], name,
                    pack(item.version, item.expires_ms, len(item.value)), item.value))


class KeyLoader:
    """Loads them."""

    def __init__(self, machine: MachineState):
        self._kv = machine.executor.kv
        self._name = b""            # of the last key

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One key; the offset behind it."""
        return self.items(piece, offset, 1)

    def items(self, piece: bytes, offset: int, count: int) -> int:
        """Load so many keys in one loop, and return the offset after them."""
        names, items, last = [], [], self._name
        unpack, version_max = _KEY.unpack_from, self._kv.version
        try:
            for _ in range(count):
                name_end = offset + 1 + piece[offset]
                name = piece[offset + 1:name_end]
                version, expires_ms, size = unpack(piece, name_end)
                if name <= last or not 1 <= version <= version_max:
                    raise MalformedError("invalid snapshot: keys are out of order, or a key has an "
                                         "invalid version")
                offset = name_end + _KEY.size + size
                names.append(last := name)
                items.append(Item(piece[offset - size:offset], version, expires_ms))
        except (IndexError, struct.error):
            raise MalformedError("invalid snapshot: an item is truncated") from None
        if offset > len(piece):
            raise MalformedError("invalid snapshot: a message or a value is truncated")
        self._name = last
        self._kv.adopt(names, items)
        return offset

    def end(self) -> None:
        """Nothing is left over."""
