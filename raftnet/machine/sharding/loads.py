"""The Load of each kind of item: its size in a parcel, and the memory of its objects.

A *slot* is a set of names that a shard owns, and a *parcel* is the snapshot in which slots move to
another shard. The command PACK makes it (parcels.py). A Load is (size in bytes, memory in bytes,
counts of the items of which a shard may hold only a limited number).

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
_PLAIN_MESSAGE_BYTES = 24  # of a plain message, with its enqueue time
_LARGE_ITEM_BYTES = 100  # of any other message, or of a session
_LEASE_BYTES = 40  # more for a leased message
_RECORD_BYTES = 140  # of a queue, settings, a subscription, a reply or a closed session
_RUN_BYTES_MIN = 8_192  # a long queue repeats its name less often than once in this many bytes
_SMALL_ITEM_BYTES = 24  # of the head of a run of plain messages, a shortened window or a digest
CLOSED_SESSION = Load(_RECORD_BYTES, memory.KEY_BYTES)


def of_queue(name: bytes, queue: Queue) -> Load:
    """Return the load of a queue with its messages, settings, subscribers and deduplication ids.

    A *plain* message has only an id and a body, and all others are *special*.
    """
    # A level has the ready messages of one priority. The Queue itself is the level of priority 0.
    levels = [queue, *(queue.levels or {}).values()]
    plain_count = sum(len(level.ids) for level in levels)
    special_count = queue.held() - plain_count  # `held` counts the messages in any state
    leased_count = len(queue.leased or ())
    dedup_count = len(queue.dedup or ())

    # The size in a parcel. `size_bytes` counts the bodies of the ready messages, and `away_bytes`
    # those of all others.
    size = queue.size_bytes + queue.away_bytes + _PLAIN_MESSAGE_BYTES * plain_count
    # Plain messages are written in runs, each with a head that repeats the queue's name. Count one
    # head for every _RUN_BYTES_MIN bytes, and allow two more for each level.
    levels_with_plain = [level for level in levels if level.ids]
    head_count = size // _RUN_BYTES_MIN + 2 * len(levels_with_plain)
    size += (len(name) + _SMALL_ITEM_BYTES) * head_count
    size += (len(name) + _LARGE_ITEM_BYTES) * special_count
    size += _RECORD_BYTES + _LEASE_BYTES * leased_count
    event_count = 0
    if queue.by_id:  # only the messages in this index have a consumer, origin, tags or history
        for _, entry in queue.by_id.pairs():
            if type(entry) is Message:
                message = entry
            elif type(entry) is Lease:
                size += len(entry.consumer)
                message = entry.message
            else:
                _, _, message = entry  # delayed
            size += len(message.origin) + len(message.tags)
            if message.events:  # a packed history: one bytes object, and two more for each event
                # Their bytes, and one more for each object to cover the length fields.
                size += sum(map(len, message.events)) + len(message.events)
                event_count += len(message.events) // 2
    if queue.settings is not None:
        size += len(name) + _RECORD_BYTES + len(queue.settings.dead_letter)
    size += sum(len(name) + _RECORD_BYTES + len(subscriber) for subscriber in queue.subscribers)
    if queue.dedup:
        size += (len(name) + KEY_BYTES) * dedup_count + sum(map(len, queue.dedup.by_id))
        # One more item for each time that the deduplication window was shortened.
        size += (len(name) + _SMALL_ITEM_BYTES) * len(queue.dedup.shortened())

    # The memory. There is an index for each priority above 0, and one each for special messages,
    # leases, deduplication ids and groups, if the queue has any.
    index_count = len(levels) - 1
    for is_used in (special_count, leased_count, dedup_count, queue.groups):
        if is_used:
            index_count += 1
    memory_bytes = (
        memory.QUEUE_BYTES
        + memory.INDEX_BYTES * index_count
        + memory.EVENT_BYTES * event_count
        + memory.PLAIN_BYTES * (plain_count + special_count)
        + memory.SPECIAL_BYTES * special_count
        + memory.LEASE_BYTES * leased_count
        + memory.GROUP_BYTES * len(queue.groups or ())
        + memory.KEY_BYTES * (dedup_count + len(queue.subscribers))
    )
    totals = Totals(
        settings=queue.settings is not None,
        dedup_ids=dedup_count,
        subscriptions=len(queue.subscribers),
    )
    return Load(size, memory_bytes, totals)


def of_keys(count: int, size: int) -> Load:
    """Return the load of keys. `size` counts their names, their values and KEY_BYTES for each."""
    return Load(size, memory.KEY_BYTES * count, Totals(keys=count))


def of_schedule(schedule: Schedule) -> Load:
    """Return the load of a schedule."""
    return Load(
        len(encode_row(schedule)) + 2 * _LARGE_ITEM_BYTES,
        memory.RECORD_BYTES,
        Totals(schedules=1),
    )


def of_session(machine: MachineState, session_id: bytes) -> Load:
    """Return the load of a session that moves with a slot.

    A session stores the reply to a lease command in a short form, with only the numbers of the
    leases instead of the messages. If those messages are in another slot, they may stay behind, and
    the reply must then contain them. So such a reply also counts at its full size.
    """
    session = machine.sessions.by_id[session_id]
    replies = session.replies
    size = _LARGE_ITEM_BYTES
    if session.digest:
        size += _SMALL_ITEM_BYTES
    for reply in replies:
        size += _RECORD_BYTES + len(reply or b"")
        if not reply or not keptleases.is_kept(reply):  # it is not in the short form
            continue
        refers_to_other_slot = any(
            slot_of_delivery(lease_number) != slot_of_session(session_id)
            for lease_number, _ in keptleases.references(reply)
        )
        if refers_to_other_slot:
            # `sent_again` builds the full reply, with the messages.
            size += len(keptleases.sent_again(reply, machine.executor.leases, machine.time_ms))
    return Load(size, memory.SESSION_BYTES + memory.PLAIN_BYTES * len(replies))


def totals_left(machine: MachineState) -> Totals:
    """Return how many more items of each kind the machine may hold."""
    executor = machine.executor
    config = executor.config
    remaining = (
        config.keys_max - len(executor.kv.by_key),
        config.settings_max - executor.configured,  # the number of queues with settings
        config.dedup_ids_max - executor.dedup_count,
        config.schedules_max - len(executor.schedules.by_key),
        config.subscriptions_max - len(executor.topics.by_topic),  # one per subscription
    )
    return Totals._make(max(count, 0) for count in remaining)
