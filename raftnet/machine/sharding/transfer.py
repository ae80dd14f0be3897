"""Moving the contents of slots from one machine to another, as objects.

A *slot* is a set of names that a shard owns, and `slots` is a bit mask of slots. Their *contents*
are the queues, keys, schedules and client sessions in them. The source shard moves the contents to
a temporary machine, and sends that machine's snapshot, the *parcel*. The target loads the parcel
into another temporary machine, and copies the contents from there.
"""

from raftnet.machine.clients import keptleases
from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import CANCELLED
from raftnet.machine.sharding.survey import Contents
from raftnet.wire.requests import encode_reply_results
from raftnet.wire.slots import slot_of, slot_of_delivery, slot_of_session


def release(machine: MachineState, contents: Contents) -> None:
    """Prepare the contents to leave the machine. Their waiting requests are cancelled.

    A session stores its replies for retries. The stored reply to a lease command has the numbers of
    the leases in place of the messages. If the move separates a session from those leases, the
    messages are put back into the reply.
    """
    _end_waits(machine, contents)
    _write_out_lease_replies(machine, contents.slots)


def _end_waits(machine: MachineState, contents: Contents) -> None:
    """Cancel the waiting requests whose session or queue is among the contents."""
    executor = machine.executor
    queues = set(contents.queues)
    sessions = set(contents.sessions)
    for wait in list(executor.waits.pending.values()):
        if wait.session in sessions:
            # The reply to an ended wait is normally stored after this command. By then this session
            # will have left, so store it now. The sequence number of a request's first command
            # identifies the request.
            machine.sessions.complete(
                wait.session,
                wait.first_sequence,
                encode_reply_results(wait.first_sequence, [(CANCELLED, b"")]),
                machine.time_ms,
            )
        if wait.session in sessions or wait.queue in queues:
            executor.end_wait(wait, CANCELLED)
    # A queue that had nothing but waiters no longer exists.
    contents.queues[:] = [name for name in contents.queues if name in executor.queues.by_name]


def _write_out_lease_replies(machine: MachineState, slots: int) -> None:
    """Replace short stored replies by full ones where moving `slots` makes that necessary.

    A session stores the reply to a lease without the messages, and rebuilds it from the leases for
    a retry. That is impossible once the session and the leases are on different shards.
    """

    def is_moving(slot: int | None) -> bool:
        return slot is not None and (slots >> slot) & 1 == 1

    sessions = machine.sessions
    for session_id, session in sessions.by_id.items():
        for index, reply in enumerate(session.replies):
            if reply is None or not keptleases.is_kept(reply):  # it is not a short reply
                continue
            will_be_separated = any(
                is_moving(slot_of_delivery(lease_number)) != is_moving(slot_of_session(session_id))
                for lease_number, _ in keptleases.references(reply)
            )
            if will_be_separated:
                # Build the reply with the messages, as a retry would get it.
                full_reply = keptleases.sent_again(reply, machine.executor.leases, machine.time_ms)
                session.replies[index] = full_reply
                sessions.kept_bytes += len(full_reply) - len(reply)  # of all stored replies


def copy(source: MachineState, target: MachineState, contents: Contents) -> None:
    """Add the contents to a machine that has nothing in their slots. The machines then share
    objects, so the contents must be removed from the source, or the source discarded."""
    source_executor = source.executor
    target_executor = target.executor
    raise_counters(source, target)  # so that ids, deliveries and key versions keep rising
    for name in contents.queues:
        queue = source_executor.queues.by_name[name]
        target_executor.queues.adopt(name, queue)
        if queue.settings is not None:
            target_executor.configured += 1  # the number of queues with settings
        target_executor.dedup_count += len(queue.dedup or ())
        for lease in queue.leases(source_executor.leases):
            target_executor.leases.restore(lease)
        for subscriber in queue.subscribers:
            target_executor.topics.index(name, subscriber, subscribed=True)
    # Two parallel lists: the keys, and the value, version and expiry of each.
    target_executor.kv.adopt(contents.keys, contents.items)
    for schedule_key in contents.schedules:
        # A schedule's version is a log index, so it must be one of the target's log.
        target_executor.schedules.set(
            schedule_key,
            source_executor.schedules.by_key[schedule_key]._replace(version=target_executor.index),
        )
    for session_id in contents.sessions:
        session = source.sessions.by_id[session_id]
        session.used_ms = target.time_ms
        reply_bytes = sum(map(len, filter(None, session.replies)))
        target.sessions.restore(session_id, session, reply_bytes)
    for session_id, last_sequence in contents.closed_sessions:
        target.sessions.closed.add(session_id, last_sequence, target.time_ms)


def raise_counters(source: MachineState, target: MachineState) -> None:
    """Raise the target's counters to at least the source's, so that message ids, deliveries and key
    versions keep rising in the slots that move."""
    source_executor = source.executor
    target_executor = target.executor
    target_executor.next_message_id = max(
        target_executor.next_message_id, source_executor.next_message_id
    )
    target_executor.leases.next_delivery = max(
        target_executor.leases.next_delivery, source_executor.leases.next_delivery
    )
    target_executor.kv.version = max(target_executor.kv.version, source_executor.kv.version)


def remove(machine: MachineState, contents: Contents) -> None:
    """Remove the contents from the machine. Call `release` first, so that no waiting request or
    stored reply depends on them.

    The queues, leases and sessions only leave the machine's indexes. The objects stay intact,
    because another machine may have got them from `copy`.
    """
    executor = machine.executor
    for name in contents.queues:
        queue = executor.queues.give_away(name)
        if queue.settings is not None:
            executor.configured -= 1  # the number of queues with settings
        executor.dedup_count -= len(queue.dedup or ())
        for lease in list(queue.leases(executor.leases)):
            executor.leases.end(lease)
        for subscriber in queue.subscribers:
            executor.topics.index(name, subscriber, subscribed=False)  # unlists it
    # Two parallel lists: the keys, and the value, version and expiry of each.
    executor.kv.give_away(contents.keys, contents.items)
    for schedule_key in contents.schedules:
        executor.schedules.set(schedule_key, None)
    for session_id in contents.sessions:
        machine.sessions.give_away(session_id)
    for session_id, _ in contents.closed_sessions:
        machine.sessions.closed.reopen(session_id)  # removes it from the closed sessions
    executor.forget_single()  # the cached DEQUEUE of the fast path may name a removed queue


def cut_links(machine: MachineState, slots: int) -> None:
    """Remove the subscriptions and dead-letter settings that name queues in these slots."""
    executor = machine.executor
    for name, queue in list(executor.queues.by_name.items()):
        settings = queue.settings
        if settings and settings.dead_letter and (slots >> slot_of(settings.dead_letter)) & 1:
            queue.settings = settings._replace(dead_letter=b"")
        for subscriber in queue.subscribers:
            if (slots >> slot_of(subscriber)) & 1:
                executor.topics.set(name, subscriber, subscribed=False)
                executor.queues.settle(name)  # drops the topic if nothing is left of it
