"""The Load of each kind of item: its size in a parcel, and the memory of its objects.

A size is an upper bound of what machine/snapshot/ writes, and counts each of several equal bodies.
It is also at least half of the memory that PACK needs for the item. Sizes decide what PACK does, so
they use only replicated state, and a change needs a new state version.
"""

from raftnet.machine.clients import keptleases
from raftnet.machine.contents import itemmemory as memory
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.machinestate import MachineState
from raftnet.wire.moves import KEY_PADDING, Load, Totals
from raftnet.wire.schedules import Schedule, encode_row
from raftnet.wire.slots import slot_of_delivery, slot_of_session

# Bytes in a parcel, beside those of names, bodies and texts.
KEY_BYTES = 40 + KEY_PADDING  # of a key or a deduplication id
_PLAIN_BYTES = 24  # of a plain message, with its enqueue time
_ITEM_BYTES = 100  # of any other message, or of a session
_LEASE_BYTES = 40  # more for a leased message
_RECORD_BYTES = 140  # of a queue, settings, a subscription, a reply or a closed session
_REPEAT_BYTES = 8_192  # a long queue repeats its name less often than this
CLOSED_SESSION = Load(_RECORD_BYTES, memory.KEY_BYTES)


def of_queue(name: bytes, queue: Queue) -> Load:
    """Return the load of a queue with its messages, settings, subscribers and deduplication ids."""
    levels = [queue, *(queue.levels or {}).values()]
    plain, leased = sum(len(level.ids) for level in levels), len(queue.leased or ())
    special, dedup_ids = queue.held() - plain, len(queue.dedup or ())
    size = queue.size_bytes + queue.away_bytes + _PLAIN_BYTES * plain
    heads = size // _REPEAT_BYTES + 2 * sum(bool(level.ids) for level in levels)
    size += (len(name) + _PLAIN_BYTES) * heads + (len(name) + _ITEM_BYTES) * special
    size += _RECORD_BYTES + _LEASE_BYTES * leased
    events = 0
    for _, entry in queue.by_id.pairs() if queue.by_id else ():  # compact ones have none of this
        if type(entry) is Lease:
            size += len(entry.consumer)
        message = (
            entry if type(entry) is Message else entry.message if type(entry) is Lease else entry[2]
        )
        size += len(message.origin) + len(message.tags)
        if message.events:
            size += sum(map(len, message.events)) + len(message.events)
            events += len(message.events) // 2
    if queue.settings is not None:
        size += len(name) + _RECORD_BYTES + len(queue.settings.dead_letter)
    size += sum(len(name) + _RECORD_BYTES + len(subscriber) for subscriber in queue.subscribers)
    if queue.dedup:
        size += (len(name) + KEY_BYTES) * dedup_ids + sum(map(len, queue.dedup.by_id))
        size += (len(name) + _PLAIN_BYTES) * len(queue.dedup.shortened())
    indexes = len(levels) - 1 + sum(map(bool, (special, leased, dedup_ids, queue.groups)))
    objects = (
        memory.QUEUE_BYTES
        + memory.INDEX_BYTES * indexes
        + memory.EVENT_BYTES * events
        + memory.PLAIN_BYTES * (plain + special)
        + memory.SPECIAL_BYTES * special
        + memory.LEASE_BYTES * leased
        + memory.GROUP_BYTES * len(queue.groups or ())
        + memory.KEY_BYTES * (dedup_ids + len(queue.subscribers))
    )
    return Load(
        size,
        objects,
        Totals(
            settings=queue.settings is not None,
            dedup_ids=dedup_ids,
            subscriptions=len(queue.subscribers),
        ),
    )


def of_keys(count: int, size: int) -> Load:
    """Return the load of keys. `size` counts their names, their values and KEY_BYTES for each."""
    return Load(size, memory.KEY_BYTES * count, Totals(keys=count))


def of_schedule(schedule: Schedule) -> Load:
    """Return the load of a schedule."""
    return Load(
        len(encode_row(schedule)) + 2 * _ITEM_BYTES, memory.RECORD_BYTES, Totals(schedules=1)
    )


def of_session(machine: MachineState, session_id: bytes) -> Load:
    """Return the load of a slot session. A reply with leases of another slot may be written out."""
    replies, size = machine.sessions.by_id[session_id].replies, _ITEM_BYTES
    for reply in replies:
        size += _RECORD_BYTES + len(reply or b"")
        if (
            reply
            and keptleases.is_kept(reply)
            and any(
                slot_of_delivery(delivery) != slot_of_session(session_id)
                for delivery, _ in keptleases.references(reply)
            )
        ):
            size += len(keptleases.sent_again(reply, machine.executor.leases, machine.time_ms))
    return Load(size, memory.SESSION_BYTES + memory.PLAIN_BYTES * len(replies))


def totals_left(machine: MachineState) -> Totals:
    """Return how many more items of each kind the machine may hold."""
    executor, config = machine.executor, machine.executor.config
    return Totals._make(
        max(left, 0)
        for left in (
            config.keys_max - len(executor.kv.by_key),
            config.settings_max - executor.configured,
            config.dedup_ids_max - executor.dedup_count,
            config.schedules_max - len(executor.schedules.by_key),
            config.subscriptions_max - len(executor.topics.by_topic),
        )
    )
