"""The requests that an operation passes to the client that runs it, without I/O.

An *operation* is a Command, a Question, or a generator of several of them (Steps). A generator
yields one request at a time, is sent its result or thrown its error, and returns its own result. A
request's `read` function decodes the reply, and raises MalformedError if the reply does not fit.

- A *partial* READ is a listing on one shard. Its reply begins with the set of slots (hash buckets
  of names) that the shard has listed, as one bit for each slot.
"""

from collections.abc import Awaitable, Callable, Generator, Iterable
from typing import Any, NamedTuple

from raftnet.client.calls.state import CallerState
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.values.arguments import checked_address
from raftnet.client.values.statuses import check_status
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.wire import commands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation as Code
from raftnet.wire.requests import READ_LOCAL, READ_PARTIAL, Reply
from raftnet.wire.shards import SET_BYTES
from raftnet.wire.slots import Subject

OPERATION_AT = 4  # the offset of the operation's number in a command, after the length
READ_AT = 1 + OPERATION_AT  # that offset in the body of a READ, which begins with its mode
PAUSE = 0  # the kind of a Question that sends nothing

# Decides whether a request to this shard continues after an error, with a new time limit.
Resumes = Callable[[NoAnswerError, Nodes], bool]


class Command[Result](NamedTuple):
    """A command that is sent in a session, and executed exactly once."""

    command: bytes
    # Decodes the reply's (status, payload). For an ENQUEUE, the payload is the first message's id.
    read: Callable[[int, bytes], Result]
    wait_s: float = 0.0  # how long it may wait at the node, added to the time limit
    # A later call can resume this one, to learn its outcome. `marked` is the version of the command
    # by which the two calls are matched. It has no values that vary, such as the time left to wait.
    marked: bytes | None = None  # None: match by `command` itself
    nodes: Nodes | None = None  # the shard to send it to; None: routing.py decides
    resumes: Resumes | None = None  # only for commands that are harmless if executed twice


class Question[Result](NamedTuple):
    """A request that changes nothing, for the leader or for the node at `address`.

    A WATCH waits for a key's next value, and `read` gets the event with that value. Its `wait_s`
    replaces the time limit. If no such event arrives in that time, the result is None.

    A LINE_UP waits for a turn at a lock. Its first reply has the usual time limit, and then it
    waits until `wait_s` is over, also through outages. `read` gets the newest TURN, or b"".
    """

    kind: int
    body: bytes
    reply_kind: int
    read: Callable[[CallerState, bytes], Result]  # takes the reply's body
    address: str | None = None
    of_leader: bool = False  # a STATUS that only the leader's answer satisfies
    wait_s: float = 0.0  # added to the time limit
    nodes: Nodes | None = None  # as for a Command
    about: Subject = b""  # a name or slot that selects the shard, if the read itself has none
    while_value: bytes | None = None  # a WATCH continues while its key has this value


class Items(NamedTuple):
    """Results that the user receives while the operation is still running."""

    items: Iterable[Any]


class OwnPart(str):
    """The address of a shard's node. If it is passed as `local`, a listing returns only the names
    on that shard."""


Request = Command[Any] | Question[Any]
type Steps[Result] = Generator[Request, Any, Result]
type Operation[Result] = Command[Result] | Question[Result] | Steps[Result]
ItemSteps = Generator[Request | Items, Any]


def read[Result](
    command: bytes, result: Callable[[int, bytes], Result], local: str | None = None
) -> Question[Result]:
    """Return the Question for a read command. `result` decodes the status and payload.

    The read is linearizable, unless `local` is the address of a node that should answer it. If that
    address has the type OwnPart, a subclass of str, the node lists only the names on its own shard.
    """
    if local is not None and type(checked_address(local, "local")) is OwnPart:
        # Build the ordinary Question first; `str` turns the OwnPart into a plain address. Then make
        # it a partial READ. Its decoder (the field `read`) skips the reply's set of slots.
        plain = read(command, result, str(local))
        return plain._replace(
            body=requests.encode_read(READ_LOCAL | READ_PARTIAL, command),
            read=lambda caller, body: plain.read(caller, split_part(body)[1]),
        )

    def read_reply(caller: CallerState, body: bytes) -> Result:
        caller.read_index, status, payload = requests.decode_read_reply(body)
        check_status(status, payload)
        return result(status, payload)

    return Question(
        Kind.READ,
        requests.encode_read(local is not None, command),  # True is the flag READ_LOCAL
        Kind.READ_REPLY,
        read_reply,
        local,
    )


def split_part(body: bytes) -> tuple[int, bytes]:
    """Split the reply to a partial READ. Return the set of slots that the shard has listed, and the
    reply as a plain READ would have got it. The set is 0 if the status is not OK."""
    index, status, payload = requests.decode_read_reply(body)
    if status != Status.OK:
        return 0, body
    return (
        int.from_bytes(payload[:SET_BYTES]),
        requests.encode_read_reply(index, status, payload[SET_BYTES:]),
    )


def pause(seconds: float) -> Question[None]:
    """Return a request that sends nothing, and makes the client sleep for this time."""
    return Question(PAUSE, b"", 0, lambda *_: None, wait_s=seconds)


def shortened[Result](command: Command[Result], began: float) -> Command[Result]:
    """Return the command with its time limit reduced by the time since `began` (by `clock`). A
    command that waits at the node keeps its limit."""
    if command.wait_s > 0:
        return command
    # `wait_s` is added to the time limit, so a negative value shortens it.
    return command._replace(wait_s=min(began - clock(), 0.0))


def steps_of[Result](operation: Operation[Result]) -> Steps[Result]:
    """Return an operation as a generator, so that another one can `yield from` it."""
    if isinstance(operation, Command | Question):
        return (yield operation)
    return (yield from operation)


def read_id(_: int, payload: bytes) -> int:
    """Return the message id from the result of an ENQUEUE of one message."""
    return commands.decode_enqueue_result(payload)


def result_of[Result](command: Command[Result], reply: Reply) -> Result:
    """Return a command's result from a reply to that command alone. Raises RefusedError, or
    MalformedError if the reply belongs to another command.

    A successful ENQUEUE may have a short reply, with only `first_message_id`. Other replies have
    `results`, a list of (status, payload).
    """
    if command.read is read_id and reply.first_message_id is not None:
        return reply.first_message_id  # type: ignore[return-value]  # a fast path for read_id
    operation = command.command[OPERATION_AT]
    if reply.first_message_id is not None:
        if operation != Code.ENQUEUE:
            raise MalformedError("unexpected reply: a message id, but nothing was enqueued")
        return command.read(Status.OK, commands.encode_enqueue_result(reply.first_message_id))
    assert reply.results is not None  # the session handles refusals
    status, payload = reply.results[0]
    if status:  # anything but OK
        check_status(status, payload, operation)
    return command.read(status, payload)


async def follow(operation: Any, perform: Callable[[Any], Awaitable[Any]]) -> Any:
    """Await `perform` for each request of an operation, and return the operation's result."""
    if type(operation) in (Command, Question):
        return await perform(operation)
    try:
        request = next(operation)
        while True:
            try:
                result = await perform(request)
            except RaftnetError as error:
                request = operation.throw(error)
            else:
                request = operation.send(result)
    except StopIteration as end:
        return end.value
