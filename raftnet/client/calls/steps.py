"""What an operation asks of the client that performs it: requests, one after the other.

Rules: no I/O. A reader is called with what came back, and raises MalformedError where that does not
fit. Errors of a request are thrown into the generator that yielded it.
"""

from collections.abc import Callable, Generator, Iterable
from typing import Any, Generic, NamedTuple, TypeVar

from raftnet.client.calls.state import CallerState
from raftnet.client.values.statuses import check_status
from raftnet.errors import ErrorCode, MalformedError, RefusedError
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation as Code
from raftnet.wire.requests import Reply

OPERATION_AT = 4            # in a command, behind its length

Result = TypeVar("Result")


class Command(NamedTuple, Generic[Result]):
    """One command for a session."""

    command: bytes
    read: Callable[[int, bytes], Result]    # (status, payload); an ENQUEUE's: its first id
    wait_s: float = 0.0             # how long it may wait at the node, besides the time limit
    marked: bytes | None = None     # without what may be another when it is resumed; None: as it is


class Question(NamedTuple, Generic[Result]):
    """One frame that changes nothing, for whoever leads, or for the node at `address` alone."""

    kind: int
    body: bytes
    reply_kind: int
    read: Callable[[CallerState, bytes], Result]  # the reply's body
    address: str | None = None
    of_leader: bool = False         # a STATUS that only the leader's answer satisfies
    wait_s: float = 0.0             # added to the time limit


class Items(NamedTuple):
    """Results for the user, in the midst of an operation."""

    items: Iterable[Any]


Request = Command[Any] | Question[Any]
Steps = Generator[Request, Any, Result]
Operation = Command[Result] | Question[Result] | Steps[Result]
ItemSteps = Generator[Request | Items, Any, None]


def read(command: bytes, result: Callable[[int, bytes], Result],
         local: str | None = None) -> Question[Result]:
    """A reading command: linearizable, or what the node at the address `local` has applied.
    `result` makes it of status and payload."""
    def read_reply(caller: CallerState, body: bytes) -> Result:
        caller.read_index, status, payload = requests.decode_read_reply(body)
        check_status(status, payload)
        return result(status, payload)

    return Question(Kind.READ, requests.encode_read(local is not None, command), Kind.READ_REPLY,
                    read_reply, local)


def read_id(_: int, payload: bytes) -> int:
    """The reader of an ENQUEUE of one message."""
    return commands.decode_enqueue_result(payload)


def result_of(command: Command[Result], reply: Reply) -> Result:
    """What a Command gives, from the reply to it alone. Raises RefusedError, or MalformedError
    where that is a reply to something else."""
    if command.read is read_id and reply.first_message_id is not None:
        return reply.first_message_id       # type: ignore[return-value]  # what read_id gives
    operation = command.command[OPERATION_AT]
    if reply.first_message_id is not None:
        if operation != Code.ENQUEUE:
            raise MalformedError("the reply to an enqueue")
        return command.read(Status.OK, commands.encode_enqueue_result(reply.first_message_id))
    assert reply.results is not None        # a session keeps refusals to itself
    status, payload = reply.results[0]
    if status:
        check_status(status, payload, operation)
    return command.read(status, payload)


def in_newest_form(caller: CallerState, command: bytes, ask: Callable[[bytes], Request],
                   newest: bytes | None = None) -> Steps[Any]:
    """What `ask` gives for the newest form of a command; while some node of the cluster does not
    know that, for the command itself."""
    if newest is None:
        newest = queuecommands.newest_form(command)
    if newest != command and caller.client_state.takes_newest:
        try:
            return (yield ask(newest))
        except RefusedError as error:
            if error.code != ErrorCode.UNKNOWN_KIND:
                raise
        caller.client_state.newest_refused()
    return (yield ask(command))
