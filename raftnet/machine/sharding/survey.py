"""Survey: the names that a machine has in some slots, and which of those slots can move.

Each name belongs to a *slot*, and a set of slots is an integer with one bit for each. Slots move to
another shard in a *parcel*. Two slots are *linked* if a queue in one has a subscriber or its
dead-letter queue in the other; they can only move together. An *old lease* dates from before the
cluster was sharded, so its receipt does not name its slot, and the slot cannot move until the lease
ends. Such reasons are *obstacles*. A slot's *load* is its size in a parcel and in memory.

Every node must choose the same slots, so the estimates use only replicated state. The *old
estimates* are those of state version 4, and can be far too low. Later versions use those in
loads.py.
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
_PLAIN_BYTES = 12  # of a plain message, which has only an id and a body
_OTHER_ITEM_BYTES = 100  # of any other message, a queue, a session or a schedule
_KEY_BYTES = 40  # of a key or a deduplication id


class Contents(NamedTuple):
    """Everything that a machine has in a set of slots. Each list is sorted."""

    slots: int
    queues: list[bytes]
    keys: list[bytes]
    items: list[Item]  # the item of each key, in the same order
    schedules: list[Cursor]
    sessions: list[bytes]
    closed_sessions: list[tuple[bytes, int]]  # id, last sequence


class Survey:
    """One scan of all names, for the set `slots`. It is valid until the machine changes."""

    def __init__(self, machine: MachineState, slots: int) -> None:
        self._machine = machine
        self._slots = slots
        # This has one byte for each slot, which is 1 if the slot is surveyed.
        self._wanted_by_slot = _flags(slots)
        # The new estimates came with the command SIZES. `row.since` is the state version that
        # introduced an operation.
        self._has_new_estimates = machine.state_version >= Operation.SIZES.row.since
        # The `_add` methods fill the remaining attributes. The next seven are indexed by slot.
        self._sizes = [0] * SLOTS  # the size from `_loads`, or 0 for a slot without a load
        self._loads: dict[int, Load] = {}
        self._largest = [(0, b"")] * SLOTS  # the size and name of the largest item
        self._old_leases: dict[int, Obstacle] = {}  # the first queue with an old lease
        # Each link is (name in this slot, name in another slot), and is recorded under both slots,
        # even if they are not surveyed.
        self._links: defaultdict[int, list[tuple[bytes, bytes]]] = defaultdict(list)
        # The key-value store keeps most keys one by one, but the results of jobs in compact Blocks.
        # `_keys` has the keys of the first kind, and `_blocks` has the Blocks.
        self._keys: list[list[bytes]] = [[] for _ in range(SLOTS)]
        self._blocks: defaultdict[int, list[Block]] = defaultdict(list)

        # These lists have the queues and sessions of all surveyed slots. `contents` filters them.
        self._queues: list[tuple[bytes, int]] = []  # (name, slot)
        self._sessions: list[tuple[bytes, int]] = []  # (id, slot)
        self._closed_sessions: list[tuple[bytes, int, int]] = []  # (id, last sequence, slot)

        queues = machine.executor.queues
        for name in queues.names():
            self._add_queue(name, queues.by_name[name])
        self._add_keys()
        self._add_schedules()
        self._add_sessions()
        self._add_closed_sessions()

    def _add_queue(self, name: bytes, queue: Queue) -> None:
        """Record the queue's links to other slots, and its load if its slot is surveyed."""
        slot = slot_of(name)
        linked_names = list(queue.subscribers)
        if queue.settings and queue.settings.dead_letter:
            linked_names.append(queue.settings.dead_letter)
        for other in linked_names:
            if slot_of(other) != slot:
                self._links[slot].append((name, other))
                self._links[slot_of(other)].append((other, name))
        if not self._wanted_by_slot[slot]:
            return
        self._queues.append((name, slot))
        if self._has_new_estimates:
            self._add_named(slot, name, loads.of_queue(name, queue))
        else:
            self._add_named(slot, name, _old_load(queue))
        # `leased` has the numbers of the queue's leases, in ascending order. Such a number is a
        # counter, with the slot in the bits above COUNTER_MASK. An old lease has zeros in those
        # bits, so it sorts first.
        if queue.leased and queue.leased.first() <= COUNTER_MASK:
            self._old_leases.setdefault(slot, Obstacle(Reason.OLD_LEASE, name))

    def _add_keys(self) -> None:
        """Record the keys in the surveyed slots, and their load."""
        is_wanted = self._wanted_by_slot
        keys_by_slot = self._keys
        largest = self._largest
        sizes = [0] * SLOTS
        overhead_per_key = loads.KEY_BYTES if self._has_new_estimates else _KEY_BYTES
        # First the keys that are stored one by one. There may be millions, so this loop inlines
        # `slot_of` and `_add_named`.
        for key, item in self._machine.executor.kv.plain.pairs():
            # The slot depends on the name up to a slash, where a slash in the first byte does not
            # count. The suffix is ignored, so that a queue `q` and its dead letters `q.dead` share
            # a slot.
            end = key.find(b"/", 1)
            slot = crc32((key if end < 0 else key[:end]).removesuffix(b".dead")) % SLOTS
            if is_wanted[slot]:
                keys_by_slot[slot].append(key)
                size = len(key) + len(item.value) + overhead_per_key
                sizes[slot] += size
                if size >= largest[slot][0] and (size, key) > largest[slot]:
                    largest[slot] = size, key

        # Then the results of jobs, which are stored in blocks. All keys of a block have the same
        # prefix, its `stem`, so they are in one slot.
        counts = list(map(len, keys_by_slot))
        for _, block in self._machine.executor.kv.packed.blocks:
            slot = slot_of(block.stem)
            if is_wanted[slot]:
                self._blocks[slot].append(block)
                key_count = len(block.sizes)
                counts[slot] += key_count
                sizes[slot] += block.data_bytes + overhead_per_key * key_count
                size, key = block.largest()
                largest[slot] = max(largest[slot], (size + overhead_per_key, key))

        for slot, size in enumerate(sizes):
            if size:
                self._add(slot, loads.of_keys(counts[slot], size))

    def _add_schedules(self) -> None:
        """Record the load of the schedules in the surveyed slots."""
        for (queue_name, _), schedule in self._machine.executor.schedules.by_key.items():
            slot = slot_of(queue_name)
            if not self._wanted_by_slot[slot]:
                continue
            if self._has_new_estimates:
                load = loads.of_schedule(schedule)
            else:
                load = Load(len(schedule.message) + _OTHER_ITEM_BYTES)
            self._add_named(slot, queue_name, load)

    def _add_sessions(self) -> None:
        """Record the open sessions that belong to the surveyed slots, and their load."""
        machine = self._machine
        for session_id in machine.sessions.by_id:
            slot = slot_of_session(session_id)
            if slot is not None and self._wanted_by_slot[slot]:
                self._sessions.append((session_id, slot))
        self._sessions.sort()
        for session_id, slot in self._sessions:
            if self._has_new_estimates:
                load = loads.of_session(machine, session_id)
            else:
                replies = machine.sessions.by_id[session_id].replies
                load = Load(_OTHER_ITEM_BYTES + sum(len(reply or b"") for reply in replies))
            self._add(slot, load)

    def _add_closed_sessions(self) -> None:
        """Record the closed sessions that belong to the surveyed slots, and their load. A closed
        session is remembered for a while, so that a late copy of its requests is not executed
        again."""
        # If a session belongs to a slot, its id starts with a fixed mark, and names that slot.
        for session_id, last_sequence in self._machine.sessions.closed.marked():
            slot = slot_of_session(session_id)
            if slot is not None and self._wanted_by_slot[slot]:
                self._closed_sessions.append((session_id, last_sequence, slot))
                if self._has_new_estimates:
                    self._add(slot, loads.CLOSED_SESSION)

    def _add(self, slot: int, load: Load) -> None:
        """Add to the load of a slot."""
        self._sizes[slot] += load.size
        if slot in self._loads:
            self._loads[slot] = self._loads[slot].plus(load)
        else:
            self._loads[slot] = load

    def _add_named(self, slot: int, name: bytes, load: Load) -> None:
        """Add the load of a named item to its slot, and remember the slot's largest item."""
        self._add(slot, load)
        self._largest[slot] = max(self._largest[slot], (load.size, name))

    def slot_loads(self) -> list[SlotLoad]:
        """Return a SlotLoad for each surveyed slot that holds anything or is linked."""
        # Linked slots form a group, which is identified by its lowest slot. A slot without links is
        # a group of its own.
        lowest_linked = self._linked_groups()
        slot_loads = []
        for slot in slots_in(self._slots):
            if slot not in self._loads and slot not in lowest_linked:
                continue
            # Report one name in the slot as an example: that of its largest item, or else of its
            # first link.
            _, name = self._largest[slot]
            if not name and slot in self._links:
                name, _ = self._links[slot][0]
            old_lease_queue = b""
            if slot in self._old_leases:
                old_lease_queue = self._old_leases[slot].name
            load = self._loads.get(slot, Load())
            slot_loads.append(
                SlotLoad(slot, lowest_linked.get(slot, slot), load, name, old_lease_queue)
            )
        return slot_loads

    def _linked_groups(self) -> dict[int, int]:
        """Map each linked slot to the lowest slot of its group, which is all the slots that it is
        linked with, directly or through others."""
        groups: dict[int, int] = {}
        for lowest in sorted(self._links):
            to_visit = [lowest]
            while to_visit:
                slot = to_visit.pop()
                if slot not in groups:
                    groups[slot] = lowest
                    to_visit += {slot_of(other) for _, other in self._links[slot]}
        return groups

    def obstacles(self, slots: int, limit: int) -> list[Obstacle]:
        """Return the reasons why these slots cannot move together: at most one for each slot, and
        one more if their total size exceeds `limit`."""
        members = slots_in(slots)
        obstacles: list[Obstacle] = []
        for slot in members:
            obstacles += self._obstacles_of(slot, slots)
        size = sum(self._sizes[slot] for slot in members)
        if size > limit:
            _, largest_name = max(self._largest[slot] for slot in members)
            obstacles.append(Obstacle(Reason.SIZE, largest_name, size=size))
        return obstacles

    def _obstacles_of(self, slot: int, together: int) -> Iterator[Obstacle]:
        """Yield the first reason, if any, why a slot cannot move as part of the set `together`: a
        link to a slot outside that set, or an old lease."""
        for name, other in self._links.get(slot, ()):
            if not (together >> slot_of(other)) & 1:
                yield Obstacle(Reason.LINK, name, other)
                return
        if slot in self._old_leases:
            yield self._old_leases[slot]

    def pick(self, count: int, limit: int) -> tuple[int, list[Obstacle]]:
        """Choose up to `count` slots that can each move alone and together fit into `limit` bytes,
        the highest slot first. Returns (set of chosen slots, obstacles of the slots that cannot
        move even alone)."""
        picked: list[int] = []
        obstacles: list[Obstacle] = []
        room = limit
        for slot in reversed(slots_in(self._slots)):
            size = self._sizes[slot]
            slot_obstacles = list(self._obstacles_of(slot, together=1 << slot))
            if slot_obstacles:
                obstacles += slot_obstacles
            elif size > limit:
                _, largest_name = self._largest[slot]
                obstacles.append(Obstacle(Reason.SIZE, largest_name, size=size))
            elif size > room and self._has_new_estimates:
                # This slot must wait for the next parcel. Stop picking, because otherwise empty
                # slots, which always fit, would move in its place. (State version 4 skips the slot
                # and picks on.) The loop continues, to collect the obstacles.
                count = 0
            elif size <= room and len(picked) < count:
                picked.append(slot)
                room -= size
        return set_of(picked), obstacles

    def contents(self, slots: int) -> Contents:
        """Return everything in these slots, which must be among those that were surveyed."""
        is_chosen = _flags(slots)
        executor = self._machine.executor
        keys: list[bytes] = []
        for slot in slots_in(slots):
            keys += self._keys[slot]
            for block in self._blocks[slot]:  # keys that share a prefix, the stem
                keys += [block.stem + id for id in block.ids()]
        keys.sort()
        return Contents(
            slots=slots,
            queues=[name for name, slot in self._queues if is_chosen[slot]],
            keys=keys,
            items=list(map(executor.kv.by_key.get, keys)),
            # The key of a schedule is (queue, name).
            schedules=[key for key in executor.schedules.keys if is_chosen[slot_of(key[0])]],
            sessions=[session_id for session_id, slot in self._sessions if is_chosen[slot]],
            closed_sessions=sorted(
                (session_id, last)
                for session_id, last, slot in self._closed_sessions
                if is_chosen[slot]
            ),
        )


def _old_load(queue: Queue) -> Load:
    """Return the load of a queue as state version 4 estimates it. That estimate has only the size
    in a parcel, and no memory."""
    # Count the messages that have only an id and a body. The queue itself holds those of priority
    # 0, and `levels` those of the other priorities.
    plain_count = sum(len(level.ids) for level in (queue, *(queue.levels or {}).values()))
    other_count = queue.held() - plain_count  # `held` counts the messages in any state
    return Load(
        size=queue.size_bytes  # the bodies of the ready messages
        + queue.away_bytes  # and those of all others
        + _PLAIN_BYTES * plain_count
        + _OTHER_ITEM_BYTES * (1 + other_count)  # the 1 is the queue itself
        + _KEY_BYTES * len(queue.dedup or ())  # the deduplication ids
    )


def _flags(slots: int) -> bytes:
    """Return one byte for each slot: 1 if the slot is in the set, and 0 if not."""
    return bytes((slots >> slot) & 1 for slot in range(SLOTS))
