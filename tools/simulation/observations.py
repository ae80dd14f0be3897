"""A state machine's actions in one entry and its contents afterwards, for jobinvariants.py."""

from collections.abc import Iterator
from typing import Any, NamedTuple

from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.message import Message
from raftnet.machine.machine import Applied, Machine
from raftnet.raft.entry import Entry
from raftnet.wire import commands, queueresults, requests, transactions
from raftnet.wire.commands import Status
from raftnet.wire.listings import State
from raftnet.wire.operations import LISTS, Operation
from raftnet.wire.requests import INTERNAL_SESSION, NO_SESSION
from tools.simulation.messagepicks import Target

READY, LEASED, DELAYED, BEHIND = "ready", "leased", "delayed", "behind"

Receipts = list[tuple[bytes, int, int]]  # queue, id, delivery


class Executed(NamedTuple):
    """A command and its result. Of a transaction, only the commands of a successful one appear."""

    command: bytes
    status: int
    payload: bytes  # empty for an ENQUEUE whose reply has the short form

    @property
    def name(self) -> bytes:
        """The queue or key that the command starts with."""
        return self.command[2 : 2 + self.command[1]]

    def did(self, *operations: Operation) -> bool:
        """Return whether it is one of these operations, and succeeded."""
        return self.status == Status.OK and self.command[0] in operations

    def delivered(self) -> list[tuple[int, bytes]]:
        """Return the id and body of each message that it gave to a consumer."""
        if self.did(Operation.DEQUEUE):
            return commands.decode_messages(self.payload)
        if self.did(Operation.LEASE):
            return [(one.id, one.message) for one in queueresults.decode_lease_result(self.payload)]
        if self.did(Operation.LEASE_WITH, Operation.RECEIVE):
            _, leased = queueresults.decode_lease_with_result(self.payload)
            return [(one.id, one.message) for one in leased]
        return []

    def receipts(self) -> list[tuple[int, int]]:
        """Return the id and delivery of each message that it leased."""
        if self.did(Operation.LEASE):
            return [
                (one.id, one.delivery) for one in queueresults.decode_lease_result(self.payload)
            ]
        if self.did(Operation.LEASE_WITH, Operation.RECEIVE):
            _, leased = queueresults.decode_lease_with_result(self.payload)
            return [(one.id, one.delivery) for one in leased]
        return []


class Held(NamedTuple):
    """A message, and where it is."""

    queue: bytes
    state: str
    message: Message
    due_ms: int = 0  # the end of its delay or its lease

    @property
    def listed_state(self) -> State:
        """Its state in a listing."""
        if self.state == DELAYED:
            return State.RETRYING if was_delivered(self.message) else State.SCHEDULED
        return State[self.state.upper()]


class Requests:
    """The requests of a log that were executed, without their retries."""

    def __init__(self) -> None:
        self._first_commands: dict[tuple[bytes, int], bytes] = {}  # by session and sequence

    def executed(self, entry: Entry, applied: Applied) -> Iterator[Executed]:
        """Yield the commands of a batch in order, and then the waits that it ended."""
        for body, data in zip(commands.decode_batch(entry.payload), applied.replies, strict=True):
            session, first, _, _ = requests.decode_request_head(body)
            reply = None if data is None else requests.decode_reply(data)
            if reply and reply.refusal or (session, first) in self._first_commands:
                continue
            pieces = commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
            if session not in (NO_SESSION, INTERNAL_SESSION):
                self._first_commands[session, first] = pieces[0]
            if reply is not None:
                yield from _flattened(pieces, reply.results or [(Status.OK, b"")] * len(pieces))
        for session, first, data in applied.completions:
            yield from _flattened(
                [self._first_commands[session, first]], requests.decode_reply(data).results
            )


def _flattened(pieces: list[bytes], results: Any) -> Iterator[Executed]:
    for piece, (status, payload) in zip(pieces, results, strict=True):
        if piece[0] not in LISTS:
            yield Executed(piece, status, payload)
        elif status == Status.OK:
            yield from _flattened(
                transactions.decode_list(piece)[1], commands.decode_execute_result(payload)
            )


def held_by(machine: Machine, new_from: int) -> list[Held]:
    """Return the messages of a machine, from its containers and not its counters. To save time,
    plain ready messages with an id below `new_from` are left out."""
    held: list[Held] = []
    for name, queue in machine.executor.queues.by_name.items():
        held += [
            Held(name, READY, queue.message_of(item))
            for item in queue.items()
            if item[0] >= new_from or isinstance(item[1], Message)
        ]
        held += [Held(name, DELAYED, message, due_ms) for due_ms, _, message in queue.delayed or ()]
        if queue.groups is not None:
            held += [Held(name, BEHIND, message) for _, _, message in queue.groups.behind]
    return held + [
        Held(lease.queue, LEASED, lease.message, lease.deadline_ms)
        for lease in machine.executor.leases.by_delivery.values()
    ]


def receipts_in(machine: Machine) -> tuple[Receipts, Receipts]:
    """Return the receipts of a machine's leases, and its late receipts."""
    return (
        sorted(
            (lease.queue, lease.message.id, delivery)
            for delivery, lease in machine.executor.leases.by_delivery.items()
        ),
        sorted(
            (one.queue, one.message.id, one.message.receipt)
            for one in held_by(machine, 0)
            if one.state == READY and one.message.receipt
        ),
    )


def targets_in(machine: Machine) -> list[Target]:
    """Return all messages of a machine, for commands that name them."""
    return sorted(
        Target(one.queue, one.listed_state, one.message.id) for one in held_by(machine, 0)
    )
