"""Moving the contents of slots from one machine to another, as objects.

PACK moves them from the shard to a scratch machine, whose snapshot is the parcel. An install loads
the parcel into a scratch machine, and copies them from there to the shard.
"""

from raftnet.machine.clients import keptleases
from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import CANCELLED
from raftnet.machine.sharding.survey import Contents
from raftnet.wire.requests import encode_reply_results
from raftnet.wire.slots import slot_of, slot_of_delivery, slot_of_session


def release(machine: MachineState, contents: Contents) -> None:
    """Cut the ties between the contents and the rest of the machine."""
    _end_waits(machine, contents)
    _write_out_lease_replies(machine, contents.slots)


def _end_waits(machine: MachineState, contents: Contents) -> None:
    executor, queues, sessions = machine.executor, set(contents.queues), set(contents.sessions)
    for wait in list(executor.waits.pending.values()):
        if wait.session in sessions:  # the reply must be in the session before that leaves
            machine.sessions.complete(
                wait.session,
                wait.first_sequence,
                encode_reply_results(wait.first_sequence, [(CANCELLED, b"")]),
                machine.time_ms,
            )
        if wait.session in sessions or wait.queue in queues:
            executor.end_wait(wait, CANCELLED)
    contents.queues[:] = filter(executor.queues.by_name.__contains__, contents.queues)


def _write_out_lease_replies(machine: MachineState, slots: int) -> None:
    """A kept reply only refers to its leases. Store it in full if they will be on another shard."""

    def leaves(slot: int | None) -> bool:
        return slot is not None and slots >> slot & 1 == 1

    sessions = machine.sessions
    for session_id, session in sessions.by_id.items():
        for at, reply in enumerate(session.replies):
            if (
                reply is not None
                and keptleases.is_kept(reply)
                and any(
                    leaves(slot_of_delivery(delivery)) != leaves(slot_of_session(session_id))
                    for delivery, _ in keptleases.references(reply)
                )
            ):
                full = keptleases.sent_again(reply, machine.executor.leases, machine.time_ms)
                session.replies[at] = full
                sessions.kept_bytes += len(full) - len(reply)


def copy(source: MachineState, target: MachineState, contents: Contents) -> None:
    """Add the contents to a machine that has nothing in their slots. The machines then share
    objects, so the contents must be removed from the source, or the source discarded."""
    old, new = source.executor, target.executor
    raise_counters(source, target)
    for name in contents.queues:
        queue = old.queues.by_name[name]
        new.queues.adopt(name, queue)
        new.configured += queue.settings is not None
        new.dedup_count += len(queue.dedup or ())
        for lease in queue.leases(old.leases):
            new.leases.restore(lease)
        for subscriber in queue.subscribers:
            new.topics.index(name, subscriber, True)
    new.kv.adopt(contents.keys, contents.items)
    for cursor in contents.schedules:
        new.schedules.set(cursor, old.schedules.by_key[cursor]._replace(version=new.index))
    for session_id in contents.sessions:
        session = source.sessions.by_id[session_id]
        session.used_ms = target.time_ms
        target.sessions.restore(session_id, session, sum(map(len, filter(None, session.replies))))
    for session_id, last in contents.closed_sessions:
        target.sessions.closed.add(session_id, last, target.time_ms)


def raise_counters(source: MachineState, target: MachineState) -> None:
    """Keep ids, deliveries and versions rising in the slots that move."""
    old, new = source.executor, target.executor
    new.next_message_id = max(new.next_message_id, old.next_message_id)
    new.leases.next_delivery = max(new.leases.next_delivery, old.leases.next_delivery)
    new.kv.version = max(new.kv.version, old.kv.version)


def remove(machine: MachineState, contents: Contents) -> None:
    """Remove the contents, after `release`. Their objects are not changed."""
    executor = machine.executor
    for name in contents.queues:
        queue = executor.queues.give_away(name)
        executor.configured -= queue.settings is not None
        executor.dedup_count -= len(queue.dedup or ())
        for lease in list(queue.leases(executor.leases)):
            executor.leases.end(lease)
        for subscriber in queue.subscribers:
            executor.topics.index(name, subscriber, False)
    executor.kv.give_away(contents.keys, contents.items)
    for cursor in contents.schedules:
        executor.schedules.set(cursor, None)
    for session_id in contents.sessions:
        machine.sessions.give_away(session_id)
    for session_id, _ in contents.closed_sessions:
        machine.sessions.closed.reopen(session_id)
    executor.forget_single()


def cut_links(machine: MachineState, slots: int) -> None:
    """Remove the subscriptions and dead-letter settings that name queues in these slots."""
    executor = machine.executor
    for name, queue in list(executor.queues.by_name.items()):
        settings = queue.settings
        if settings and settings.dead_letter and slots >> slot_of(settings.dead_letter) & 1:
            queue.settings = settings._replace(dead_letter=b"")
        for subscriber in queue.subscribers:
            if slots >> slot_of(subscriber) & 1:
                executor.topics.set(name, subscriber, False)
                executor.queues.settle(name)
