"""Survey: the names that a machine has in some slots, and which of those slots can move.

Every node must choose the same slots, so the estimates use only replicated state. State version 4
has estimates of its own, which can be far too low. The later ones are in loads.py.
"""

from collections import defaultdict
from collections.abc import Iterator
from typing import NamedTuple
from zlib import crc32

from raftnet.machine.contents.kv import Item
from raftnet.machine.contents.packedresults import Block
from raftnet.machine.contents.queue import Queue
from raftnet.machine.machinestate import MachineState
from raftnet.machine.sharding import loads
from raftnet.wire.moves import Load, Obstacle, Reason, SlotLoad
from raftnet.wire.operations import Operation
from raftnet.wire.pages import Cursor
from raftnet.wire.shards import set_of, slots_in
from raftnet.wire.slots import COUNTER_MASK, SLOTS, slot_of, slot_of_session

# The bytes in a parcel beside those of names and bodies, as state version 4 estimates them.
_PLAIN_BYTES = 12  # of a plain message
_SPECIAL_BYTES = 100  # of any other message, a queue, a session or a schedule
_KEY_BYTES = 40  # of a key or a deduplication id


class Contents(NamedTuple):
    """Everything that a machine has in a set of slots. Each list is sorted."""

    slots: int
    queues: list[bytes]
    keys: list[bytes]
    items: list[Item]  # of those keys
    schedules: list[Cursor]
    sessions: list[bytes]
    closed_sessions: list[tuple[bytes, int]]  # id, last sequence


class Survey:
    """One scan of all names, for the set `slots`. It is valid until the machine changes."""

    def __init__(self, machine: MachineState, slots: int) -> None:
        self._machine = machine
        self._slots = slots
        self._is_wanted = is_wanted = _flags(slots)
        self._is_exact = machine.state_version >= Operation.SIZES.row.since
        self._sizes = [0] * SLOTS
        self._loads: dict[int, Load] = {}  # by slot
        self._largest = [(0, b"")] * SLOTS  # the size and name of a slot's largest item
        self._obstacles: dict[int, Obstacle] = {}  # by slot: its first old lease
        self._links: defaultdict[int, list[tuple[bytes, bytes]]] = defaultdict(list)
        self._queues: list[tuple[bytes, int]] = []
        self._keys: list[list[bytes]] = [[] for _ in range(SLOTS)]
        self._blocks: defaultdict[int, list[Block]] = defaultdict(list)
        executor = machine.executor
        for name in executor.queues.names():
            self._add_queue(name, executor.queues.by_name[name])
        self._add_keys()
        for (name, _), schedule in executor.schedules.by_key.items():
            if is_wanted[slot := slot_of(name)]:
                self._count(
                    slot,
                    name,
                    loads.of_schedule(schedule)
                    if self._is_exact
                    else Load(len(schedule.message) + _SPECIAL_BYTES),
                )
        self._sessions = sorted(
            (session_id, home)
            for session_id in machine.sessions.by_id
            if (home := slot_of_session(session_id)) is not None and is_wanted[home]
        )
        for session_id, slot in self._sessions:
            replies = machine.sessions.by_id[session_id].replies
            self._add(
                slot,
                loads.of_session(machine, session_id)
                if self._is_exact
                else Load(_SPECIAL_BYTES + sum(len(reply or b"") for reply in replies)),
            )
        self._closed = [
            (session_id, last, home)
            for session_id, last in machine.sessions.closed.marked()
            if (home := slot_of_session(session_id)) is not None and is_wanted[home]
        ]
        for _, _, slot in self._closed if self._is_exact else ():
            self._add(slot, loads.CLOSED_SESSION)

    def _add_queue(self, name: bytes, queue: Queue) -> None:
        slot = slot_of(name)
        dead_letter = queue.settings and queue.settings.dead_letter
        for other in (*queue.subscribers, *filter(None, [dead_letter])):
            if slot_of(other) != slot:
                self._links[slot].append((name, other))
                self._links[slot_of(other)].append((other, name))
        if not self._is_wanted[slot]:
            return
        self._queues.append((name, slot))
        self._count(slot, name, loads.of_queue(name, queue) if self._is_exact else _old_load(queue))
        if queue.leased and queue.leased.first() <= COUNTER_MASK:
            self._obstacles.setdefault(slot, Obstacle(Reason.OLD_LEASE, name))

    def _add_keys(self) -> None:
        """There may be millions, so `slot_of` and `_count` are written out."""
        is_wanted, keys, sizes, largest = self._is_wanted, self._keys, [0] * SLOTS, self._largest
        key_bytes = loads.KEY_BYTES if self._is_exact else _KEY_BYTES
        for key, item in self._machine.executor.kv.plain.pairs():
            end = key.find(b"/", 1)
            slot = crc32((key if end < 0 else key[:end]).removesuffix(b".dead")) % SLOTS
            if is_wanted[slot]:
                keys[slot].append(key)
                size = len(key) + len(item.value) + key_bytes
                sizes[slot] += size
                if size >= largest[slot][0] and (size, key) > largest[slot]:
                    largest[slot] = size, key
        counts = list(map(len, keys))
        for _, block in self._machine.executor.kv.packed.blocks:
            if is_wanted[slot := slot_of(block.stem)]:
                self._blocks[slot].append(block)
                counts[slot] += len(block.sizes)
                sizes[slot] += block.data_bytes + key_bytes * len(block.sizes)
                size, key = block.largest()
                largest[slot] = max(largest[slot], (size + key_bytes, key))
        for slot, size in enumerate(sizes):
            if size:
                self._add(slot, loads.of_keys(counts[slot], size))

    def _add(self, slot: int, load: Load) -> None:
        self._sizes[slot] += load.size
        self._loads[slot] = self._loads[slot].plus(load) if slot in self._loads else load

    def _count(self, slot: int, name: bytes, load: Load) -> None:
        self._add(slot, load)
        self._largest[slot] = max(self._largest[slot], (load.size, name))

    def slot_loads(self) -> list[SlotLoad]:
        """Return the slots that hold anything, or are linked."""
        groups: dict[int, int] = {}
        for lowest in sorted(self._links):
            reached = [lowest]
            while reached:
                if (slot := reached.pop()) not in groups:
                    groups[slot] = lowest
                    reached += {slot_of(other) for _, other in self._links[slot]}
        return [
            SlotLoad(
                slot,
                groups.get(slot, slot),
                self._loads.get(slot, Load()),
                self._largest[slot][1] or self._links.get(slot, [(b"",)])[0][0],
                self._obstacles[slot].name if slot in self._obstacles else b"",
            )
            for slot in slots_in(self._slots)
            if slot in self._loads or slot in groups
        ]

    def obstacles(self, slots: int, limit: int) -> list[Obstacle]:
        """Return the reasons why these slots cannot move together: at most one for each slot."""
        members = slots_in(slots)
        found = [obstacle for slot in members for obstacle in self._of_slot(slot, slots)]
        size = sum(self._sizes[slot] for slot in members)
        if size > limit:
            found.append(
                Obstacle(Reason.SIZE, max(self._largest[slot] for slot in members)[1], size=size)
            )
        return found

    def _of_slot(self, slot: int, together: int) -> Iterator[Obstacle]:
        for name, other in self._links.get(slot, ()):
            if not together >> slot_of(other) & 1:
                yield Obstacle(Reason.LINK, name, other)
                return
        if slot in self._obstacles:
            yield self._obstacles[slot]

    def pick(self, count: int, limit: int) -> tuple[int, list[Obstacle]]:
        """Return up to `count` slots without links that fit into the limit together, the highest
        first, and the obstacles of the slots that cannot move even alone."""
        picked: list[int] = []
        obstacles, room = [], limit
        for slot in reversed(slots_in(self._slots)):
            size = self._sizes[slot]
            found = list(self._of_slot(slot, 1 << slot))
            if found or size > limit:
                obstacles += found or [Obstacle(Reason.SIZE, self._largest[slot][1], size=size)]
            elif size > room and self._is_exact:
                count = 0  # or else the empty slots would be picked first
            elif size <= room and len(picked) < count:
                picked.append(slot)
                room -= size
        return set_of(picked), obstacles

    def contents(self, slots: int) -> Contents:
        """Return everything in these slots, which must be among those that were surveyed."""
        is_chosen, machine = _flags(slots), self._machine
        keys = [key for slot in slots_in(slots) for key in self._keys[slot]]
        keys += [
            block.stem + id
            for slot in slots_in(slots)
            for block in self._blocks[slot]
            for id in block.ids()
        ]
        keys.sort()
        return Contents(
            slots,
            [name for name, slot in self._queues if is_chosen[slot]],
            keys,
            list(map(machine.executor.kv.by_key.get, keys)),
            [key for key in machine.executor.schedules.keys if is_chosen[slot_of(key[0])]],
            [session_id for session_id, slot in self._sessions if is_chosen[slot]],
            sorted(
                (session_id, last) for session_id, last, slot in self._closed if is_chosen[slot]
            ),
        )


def _old_load(queue: Queue) -> Load:
    plain = sum(len(level.ids) for level in (queue, *(queue.levels or {}).values()))
    return Load(
        queue.size_bytes
        + queue.away_bytes
        + _PLAIN_BYTES * plain
        + _SPECIAL_BYTES * (1 + queue.held() - plain)
        + _KEY_BYTES * len(queue.dedup or ())
    )


def _flags(slots: int) -> bytes:
    return bytes(slots >> slot & 1 for slot in range(SLOTS))
