"""Losses: replays a log although some pages of its snapshot are lost.

A *page* holds the bodies of many messages on the disk. A body in a lost page reads as a
*placeholder* of the same length. Commands depend only on the lengths of bodies, so the queues end
up right. The digest and the replies do not, so such a machine must never serve beside other
members.

A session stores its replies for retries, so a stored reply may contain a placeholder. `remove`
takes such replies and the lost messages out of the machine. A placeholder is never copied to a
page, a snapshot or a *parcel*, the data that moves to another shard. In a sharded store, each queue
belongs to a *slot*, and a set of slots is a bit mask.
"""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field

from raftnet.errors import ErrorCode, MalformedError
from raftnet.machine.clients import keptleases
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.walk import walk
from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.handlers import CANCELLED, OK, Result
from raftnet.machine.operations.messageoperations import MessageOperations
from raftnet.machine.paging.page import Page, PagedBody
from raftnet.raft.entry import Entry
from raftnet.wire import commands, jobs, requests
from raftnet.wire.operations import LISTS, Operation
from raftnet.wire.slots import slot_of
from raftnet.wire.transactions import decode_list

REASON = "lost to disk damage"


@dataclass(slots=True)
class Lost:
    """The queues and ids of removed messages, and the number of removed replies."""

    messages: list[tuple[bytes, int]] = field(default_factory=list)
    replies: int = 0

    def __bool__(self) -> bool:
        return bool(self.messages or self.replies)

    def __str__(self) -> str:
        text = f"{len(self.messages):,} message(s)"
        if self.replies:
            text += f" and the stored replies to {self.replies:,} request(s)"
        return text


class Losses:
    """Supplies the placeholders for lost pages, and later removes the data that depends on them.

    Set this as `Pager.losses` before the snapshot is loaded. Placeholders start with `mark`, which
    must not occur in real data.
    """

    def __init__(self, mark: bytes) -> None:
        # The messages and replies that were left out when a parcel was packed, by the log index of
        # its PACK. An item is deleted when its parcel has been delivered.
        self.packed: dict[int, Lost] = {}
        self._mark = mark
        # The log entry that is being applied, with its machine. This becomes None once the commands
        # of the entry are recorded in `_suspect_commands`.
        self._unrecorded_entry: tuple[MachineState, Entry] | None = None
        # The commands that may have read a placeholder, by request. A request is identified by its
        # session and the sequence number of its first command.
        self._suspect_commands: dict[tuple[bytes, int], list[bytes]] = {}

    def lose(self, page: Page) -> None:
        """Make a page of the snapshot read as placeholders."""
        page.is_lost = page.is_prefetched = True  # so that reading ahead skips the page
        page.read_body = self._read_body
        page.load = self._read_page

    def before_apply(self, machine: MachineState, entry: Entry) -> None:
        """Record the entry that is applied next. Call this for each entry if `remove` will
        follow."""
        self._unrecorded_entry = machine, entry

    def _read_page(self, page: Page) -> bytes:
        """Return the bytes of a whole lost page: the placeholders of all its bodies."""
        body_count = len(page.ends) - 1
        return b"".join(self._read_body(page, number) for number in range(body_count))

    def _read_body(self, page: Page, number: int) -> bytes:
        """Return the placeholder for one body of a lost page.

        The placeholder may end up in a reply. So the first such read during a log entry records the
        commands that the entry may answer.
        """
        if self._unrecorded_entry is not None:
            self._record_suspect_commands(*self._unrecorded_entry)
            self._unrecorded_entry = None
        size = page.ends[number + 1] - page.ends[number]
        return self._mark[:size].ljust(size)

    def _record_suspect_commands(self, machine: MachineState, entry: Entry) -> None:
        """Record the commands whose replies may get a placeholder while `entry` is applied: the
        waiting dequeues, and the entry's own commands. They are stored by (session, first sequence
        number) of their request."""
        for key, wait in machine.executor.waits.pending.items():
            # A waiting lease needs no record, because its stored reply will have no bodies.
            is_dequeue = not wait.lease_ms
            if is_dequeue:
                # Rebuild the wait's command. Splitting strips the length that precedes it.
                dequeue = commands.encode_dequeue(wait.queue, wait.count)
                self._suspect_commands[key] = commands.split_commands(dequeue, offset=0)
        for request in commands.decode_batch(entry.payload):
            with suppress(MalformedError):
                request_commands = commands.split_commands(request, requests.REQUEST_HEAD_BYTES)
                if request_commands:
                    session_id, first_sequence = requests.REQUEST.unpack_from(request)[:2]
                    self._suspect_commands.setdefault(
                        (session_id, first_sequence), request_commands
                    )

    def pack(self, scratch: MachineState, slots: int) -> None:
        """Remove the lost data from the contents of a parcel, before the parcel is encoded.

        `scratch` is the temporary machine that holds those contents, which are from `slots`. The
        losses are recorded under the index of the current log entry, so that `remove` can report
        them.
        """
        lost = self._remove(scratch, slots)
        if lost:
            self.packed[scratch.applied_index] = lost

    def remove(self, machine: MachineState) -> Lost:
        """Remove and return all messages and replies that are still lost when the replay ends."""
        # The replay is over, so the reads below belong to no log entry.
        self._unrecorded_entry = None
        slots = None  # an unsharded cluster holds every queue
        if machine.shards.number:  # a shard holds only the queues of its own slots
            slots = machine.shards.owned
        lost = self._remove(machine, slots)
        for lost_in_parcel in self.packed.values():  # of parcels that were not delivered
            lost.messages += lost_in_parcel.messages
            lost.replies += lost_in_parcel.replies
        return lost

    def _remove(self, machine: MachineState, slots: int | None) -> Lost:
        """Remove the messages in lost pages and the replies that depend on them, and return both.

        Intact messages that a removed reply had dequeued are enqueued again. `slots` is the bit
        mask of the slots that the machine holds, or None if the store is not sharded.
        """
        executor = machine.executor
        lost = Lost()
        by_queue: dict[bytes, list[int]] = {}
        for name, ids, bodies in walk(executor.queues.by_name):
            for message_id, body in zip(ids, bodies, strict=True):
                if isinstance(body, PagedBody) and body.page.is_lost:
                    by_queue.setdefault(name, []).append(message_id)
                    lost.messages.append((name, message_id))
        dequeued = list(self._remove_replies(machine, lost))
        if not lost:
            return lost

        executor.now_ms = machine.time_ms
        executor.state_version = machine.state_version
        _cancel_waits(machine)
        # Remove the lost messages, and fail their jobs. `cancel` skips leased messages, so remove
        # those first by acknowledging them as failed.
        for name, lost_ids in by_queue.items():
            queue = executor.queues.by_name[name]
            for stored in map(queue.indexed, lost_ids):  # look each message up by its id
                if isinstance(stored, Lease):
                    executor.deliveries.acknowledge(stored, jobs.FAILED, REASON.encode())
            MessageOperations(executor).cancel(name, queue, lost_ids, REASON.encode())

        # Enqueue the messages of the removed replies again, if they are intact and belong here.
        for name, message_id, data in dequeued:
            is_on_other_shard = slots is not None and not (slots >> slot_of(name)) & 1
            if data.startswith(self._mark) or is_on_other_shard:
                lost.messages.append((name, message_id))
                continue
            if slots is None:
                id_and_place = message_id
            else:  # in a sharded store, the old id may be in use again
                id_and_place = executor.deliveries.place()  # allocates a new number
            executor.deliveries.put(
                name,
                executor.queues.make(name),
                Message(
                    id_and_place,  # the place, which orders the message in the queue
                    id_and_place,  # the id
                    data,
                    priority=0,
                    deliveries=0,
                    expires_ms=0,
                    origin=b"",
                    events=(),
                    sent_ms=machine.time_ms,
                ),
            )
        executor.settle_touched()  # among other things, drops the queues that became empty
        return lost

    def _remove_replies(
        self, machine: MachineState, lost: Lost
    ) -> Iterator[tuple[bytes, int, bytes]]:
        """Replace the stored replies that depend on a placeholder by refusals, and count them in
        `lost`. Yields (queue, id, body) of each message that those replies had dequeued, because
        the client may never have received it."""
        sessions = machine.sessions
        for session_id, session in sessions.by_id.items():
            stored_replies = zip(session.firsts, session.replies, strict=True)
            for index, (first_sequence, stored) in enumerate(stored_replies):
                # The request's commands, if they may have read a placeholder.
                suspects = self._suspect_commands.get((session_id, first_sequence), [])
                if stored is None or not (suspects or self._mark in stored):
                    continue
                encoded = stored
                if keptleases.is_kept(stored):
                    # This short form omits the leased messages. Expand it to the full reply.
                    encoded = keptleases.sent_again(
                        stored, machine.executor.leases, machine.time_ms
                    )
                reply = requests.decode_reply(encoded)
                successes = list(_successes(suspects, reply.results or []))
                # A listing can be wrong without containing the mark, because it truncates bodies or
                # filters by their text.
                has_listing = any(command[0] == Operation.LIST_MESSAGES for command, _ in successes)
                if self._mark not in stored and not has_listing:
                    continue

                # This code tells a client that its request was executed, but that the reply is no
                # longer stored. REASON names the disk damage.
                refusal = requests.encode_reply_refused(
                    first_sequence,
                    reply.count,
                    ErrorCode.ALREADY_ACKNOWLEDGED,
                    f"the reply was {REASON}",
                )
                session.replies[index] = refusal
                sessions.kept_bytes += len(refusal) - len(stored)  # of all stored replies
                lost.replies += 1
                for command, payload in successes:
                    if command[0] == Operation.DEQUEUE:
                        name = commands.decode_dequeue(command)[0]
                        for message_id, body in commands.decode_messages(payload):
                            yield name, message_id, body


def _successes(executed: list[bytes], results: list[Result]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each command that succeeded, also within a transaction, with its result."""
    # The lengths may differ: the commands may be unknown, and a refused request has no results.
    for command, (status, payload) in zip(executed, results, strict=False):
        if status == OK and command[0] in LISTS:  # a transaction, which is a list of commands
            _, inner_commands = decode_list(command)
            yield from _successes(inner_commands, commands.decode_execute_result(payload))
        elif status == OK:
            yield command, payload


def _cancel_waits(machine: MachineState) -> None:
    """Cancel all waiting requests. Their clients are gone, so they must not take the messages that
    become ready."""
    for (session, first_sequence), wait in list(machine.executor.waits.pending.items()):
        machine.sessions.complete(
            session,
            first_sequence,
            requests.encode_reply_results(first_sequence, [(CANCELLED, b"")]),
            machine.time_ms,
        )
        machine.executor.end_wait(wait, CANCELLED)
    machine.executor.ended.clear()  # the replies are stored, and nobody is left to send them to
