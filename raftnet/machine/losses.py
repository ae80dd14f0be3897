"""Losses: replays a log although some pages of its snapshot are lost.

A body in a lost page reads as a placeholder of the same length. Commands depend only on the lengths
of bodies, so the queues end up right. The digest and the replies do not, so such a machine must
never serve beside other members.

A placeholder is never copied to a page, a parcel or a snapshot. `remove` takes the lost messages
and the stored replies with placeholders out of the machine.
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
        replies = f" and the stored replies to {self.replies:,} request(s)"
        return f"{len(self.messages):,} message(s){replies if self.replies else ''}"


class Losses:
    """Set this as `Pager.losses` before the snapshot is loaded. Placeholders start with `mark`,
    which must not occur in real data."""

    def __init__(self, mark: bytes) -> None:
        self.packed: dict[int, Lost] = {}  # left out of undelivered parcels, by their entry
        self._mark = mark
        self._applying: tuple[MachineState, Entry] | None = None
        # The commands that may have read a placeholder, by session and first sequence.
        self._readers: dict[tuple[bytes, int], list[bytes]] = {}

    def lose(self, page: Page) -> None:
        """Make a page of the snapshot read as placeholders."""
        page.is_lost = page.is_prefetched = True
        page.read_body, page.load = self._read_body, self._read_page

    def before_apply(self, machine: MachineState, entry: Entry) -> None:
        """Call this for each entry, if `remove` will follow."""
        self._applying = machine, entry

    def _read_page(self, page: Page) -> bytes:
        return b"".join(self._read_body(page, number) for number in range(len(page.ends) - 1))

    def _read_body(self, page: Page, number: int) -> bytes:
        if self._applying is not None:
            self._note_readers(*self._applying)
            self._applying = None
        size = page.ends[number + 1] - page.ends[number]
        return self._mark[:size].ljust(size)

    def _note_readers(self, machine: MachineState, entry: Entry) -> None:
        for key, wait in machine.executor.waits.pending.items():
            if not wait.lease_ms:
                self._readers[key] = commands.split_commands(
                    commands.encode_dequeue(wait.queue, wait.count), 0
                )
        for request in commands.decode_batch(entry.payload):
            with suppress(MalformedError):
                if pieces := commands.split_commands(request, requests.REQUEST_HEAD_BYTES):
                    self._readers.setdefault(requests.REQUEST.unpack_from(request)[:2], pieces)

    def pack(self, scratch: MachineState, slots: int) -> None:
        """Remove what is lost from the contents of a parcel."""
        if lost := self._remove(scratch, slots):
            self.packed[scratch.applied_index] = lost

    def remove(self, machine: MachineState) -> Lost:
        """Remove and return all that is still lost at the end of the replay."""
        self._applying = None
        lost = self._remove(machine, machine.shards.owned if machine.shards.number else None)
        for packed in self.packed.values():
            lost.messages += packed.messages
            lost.replies += packed.replies
        return lost

    def _remove(self, machine: MachineState, slots: int | None) -> Lost:
        executor, lost = machine.executor, Lost()
        by_queue: dict[bytes, list[int]] = {}
        for name, ids, bodies in walk(executor.queues.by_name):
            for message_id, body in zip(ids, bodies, strict=True):
                if isinstance(body, PagedBody) and body.page.is_lost:
                    by_queue.setdefault(name, []).append(message_id)
                    lost.messages.append((name, message_id))
        dequeued = list(self._remove_replies(machine, lost))
        if not lost:
            return lost
        executor.now_ms, executor.state_version = machine.time_ms, machine.state_version
        _cancel_waits(machine)
        for name, lost_ids in by_queue.items():
            queue = executor.queues.by_name[name]
            for entry in map(queue.indexed, lost_ids):
                if isinstance(entry, Lease):
                    executor.deliveries.acknowledge(entry, jobs.FAILED, REASON.encode())
            MessageOperations(executor).cancel(name, queue, lost_ids, REASON.encode())
        for name, message_id, data in dequeued:
            if data.startswith(self._mark) or slots is not None and not slots >> slot_of(name) & 1:
                lost.messages.append((name, message_id))
                continue
            # In a sharded store, the old id may be in use again.
            place = executor.deliveries.place() if slots is not None else message_id
            executor.deliveries.put(
                name,
                executor.queues.make(name),
                Message(place, place, data, 0, 0, 0, b"", (), machine.time_ms),
            )
        executor.settle_touched()
        return lost

    def _remove_replies(
        self, machine: MachineState, lost: Lost
    ) -> Iterator[tuple[bytes, int, bytes]]:
        """Replace the replies that depend on a placeholder by refusals. Yields the queue, id and
        body of each message that they had dequeued: the client may never have got it."""
        sessions = machine.sessions
        for session_id, session in sessions.by_id.items():
            for at, (first, kept) in enumerate(zip(session.firsts, session.replies, strict=True)):
                pieces = self._readers.get((session_id, first), [])
                if kept is None or not (pieces or self._mark in kept):
                    continue
                reply = requests.decode_reply(
                    keptleases.sent_again(kept, machine.executor.leases, machine.time_ms)
                    if keptleases.is_kept(kept)
                    else kept
                )
                results = list(_successes(pieces, reply.results or []))
                # A listing may cut the mark off, or search the bodies.
                if self._mark not in kept and all(
                    command[0] != Operation.LIST_MESSAGES for command, _ in results
                ):
                    continue
                session.replies[at] = refusal = requests.encode_reply_refused(
                    first, reply.count, ErrorCode.ALREADY_ACKNOWLEDGED, f"the reply was {REASON}"
                )
                sessions.kept_bytes += len(refusal) - len(kept)
                lost.replies += 1
                for command, payload in results:
                    if command[0] == Operation.DEQUEUE:
                        name = commands.decode_dequeue(command)[0]
                        yield from ((name, *each) for each in commands.decode_messages(payload))


def _successes(pieces: list[bytes], results: list[Result]) -> Iterator[tuple[bytes, bytes]]:
    """Yield each command that succeeded, also within a transaction, with its result."""
    for command, (status, payload) in zip(pieces, results, strict=False):
        if status == OK and command[0] in LISTS:
            yield from _successes(decode_list(command)[1], commands.decode_execute_result(payload))
        elif status == OK:
            yield command, payload


def _cancel_waits(machine: MachineState) -> None:
    """The clients are gone, so their waits must not take the messages that become ready."""
    for (session, first), wait in list(machine.executor.waits.pending.items()):
        machine.sessions.complete(
            session,
            first,
            requests.encode_reply_results(first, [(CANCELLED, b"")]),
            machine.time_ms,
        )
        machine.executor.end_wait(wait, CANCELLED)
    machine.executor.ended.clear()
