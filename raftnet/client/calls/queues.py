"""Operations on whole queues: listing, inspection, settings, purge and redrive."""

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import Self

from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import (
    Command,
    Question,
    Result,
    Steps,
    in_newest_form,
    read,
)
from raftnet.client.values.checks import check_count, check_ids, queue_name, short_text
from raftnet.client.values.messages import Message, QueueSize, read_messages
from raftnet.client.values.settings import Settings, setting_value, setting_values
from raftnet.client.values.statuses import TOO_OLD_MEANING
from raftnet.config import MachineConfig
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RefusedError,
    StateRefusedError,
)
from raftnet.wire import commands, queuecommands, queueresults
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.queueresults import (
    Description,
    DescriptionWith,
    Inspected,
    LeaseUnderWay,
)

QUEUES_PAGE = 1_000
Names = list[tuple[bytes, int]]  # (name, ready messages)
_LIMITS = MachineConfig()
_LOOKED_AT_PER_MOVED = 10  # for a REDRIVE (protocol.md); at most purge_count_max in total


class Moved(int):
    """How many messages were moved or removed. `left`: how many are in the queue now; `in_vain`: so
    many of them, the first, were looked at and stay, and no more were looked at."""

    left: int
    in_vain: int

    def __new__(cls, moved: int, left: int = 0, in_vain: int = 0) -> Self:
        """All three numbers."""
        made = super().__new__(cls, moved)
        made.left, made.in_vain = left, in_vain
        return made


# --- listing


def names(caller: CallerState, local: str | None) -> Steps[list[tuple[str, int]]]:
    """Return (name, ready messages) for each queue with messages or settings, sorted by name."""
    found: Names = []
    last = b""
    while True:
        some, last = yield from page(caller, last, QUEUES_PAGE, local)
        if not last:
            return [(name.decode("utf-8", "surrogateescape"), size) for name, size in found]
        found += some


def page(
    caller: CallerState, after: str | bytes, limit: int, local: str | None
) -> Steps[tuple[Names, bytes]]:
    """Return up to `limit` queues after the name `after`, possibly none, and the `after` of the
    next page, which is empty at the end."""
    command = commands.encode_queues(short_text(after, "after"), check_count(limit, "limit"))
    _, found = yield read(command, _read_names, local)
    if not found:  # a page may end early, so only an empty one is the last
        return [], b""
    last = found[-1][0]
    # A single queue without ready messages may only be a marker for where to continue.
    if found == [(last, 0)] and not _is_listed((yield from describe(caller, last, local))):
        found = []
    return found, last


def _read_names(status: int, payload: bytes) -> tuple[bool, Names]:
    """Return whether more may follow, and the rows, like the other listings."""
    found = commands.decode_queue_list(payload) if status == Status.OK else []
    return bool(found), found


def _is_listed(found: Description) -> bool:
    return bool(
        found.configured or found.ready or found.leased or found.delayed or found.subscribers
    )


# --- inspection


def peek(queue: bytes, count: int, local: str | None) -> Question[list[Message]]:
    """Read the first messages without removing them."""
    return read(commands.encode_peek(queue, check_count(count)), read_messages, local)


def size(queue: bytes, local: str | None = None) -> Question[QueueSize]:
    """Read the number of ready messages and their bytes."""
    return read(commands.encode_size(queue), _read_size, local)


def _read_size(status: int, payload: bytes) -> QueueSize:
    if status == Status.EMPTY:
        return QueueSize(0, 0)
    return QueueSize(*commands.decode_size_result(payload))


def describe(caller: CallerState, queue: bytes, local: str | None) -> Steps[Description]:
    """Read the counts of ready, delayed and leased messages, and all settings."""
    command = queuecommands.encode_describe(queue)

    def ask(form: bytes) -> Question[Description]:
        decode = (
            queueresults.decode_describe_result
            if form == command
            else queueresults.decode_describe_with_result
        )
        return read(form, lambda _, payload: _with_names(decode(payload)), local)

    return in_newest_form(caller, command, ask)


def _with_names(found: Description) -> Description:
    named = found._replace(settings=Settings(found.settings))
    if isinstance(found, DescriptionWith):
        return DescriptionWith.of(named, *found.added())
    return named


def leases(
    caller: CallerState, queue: bytes, limit: int, local: str | None
) -> Steps[tuple[int, list[LeaseUnderWay]]]:
    """Return the replicated time in ms and the oldest active leases."""
    return _read_with_time(
        caller, queuecommands.encode_leases(queue, check_count(limit, "limit")), _read_leases, local
    )


def _read_leases(status: int, payload: bytes) -> tuple[int, list[LeaseUnderWay]]:
    return queueresults.decode_leases_result(payload) if status == Status.OK else (0, [])


def inspect(
    caller: CallerState, queue: bytes, limit: int, local: str | None
) -> Steps[tuple[int, list[Inspected]]]:
    """Return the replicated time in ms and the first messages with their details."""
    return _read_with_time(
        caller,
        queuecommands.encode_inspect(queue, check_count(limit, "limit")),
        _read_inspected,
        local,
    )


def _read_inspected(status: int, payload: bytes) -> tuple[int, Sequence[Inspected]]:
    if status != Status.OK:
        return 0, []
    try:
        return queueresults.decode_inspect_with_result(payload)
    except MalformedError:  # the older form
        return queueresults.decode_inspect_result(payload)


def _read_with_time(
    caller: CallerState, command: bytes, result: Callable[[int, bytes], tuple], local: str | None
) -> Steps[tuple]:
    """Run a read command whose result includes the time. Unless `local` is given it is sent as a
    log entry, because a READ only sees the time of the last entry. A read token may send only the
    READ."""
    nodes = caller.client_state.nodes
    if local is None and nodes.grant.role != Role.READ:
        try:
            return (yield from in_newest_form(caller, command, lambda form: Command(form, result)))
        except NoAnswerError as error:  # executed or not, it changed nothing
            caller.newest = None
            raise NoAnswerError(
                f"{error}; this request only reads, so it is safe to retry", True
            ) from error
        except RefusedError as error:  # the role is not known before the first connection
            if error.code != ErrorCode.FORBIDDEN or nodes.grant.role != Role.READ:
                raise
    return (yield from in_newest_form(caller, command, lambda form: read(form, result, local)))


# --- settings


def configure(queue: bytes, settings: dict[str, int | float | str]) -> Steps[None]:
    """Change the given settings."""
    values = setting_values(settings)
    yield from naming_newer_settings(
        Command(queuecommands.encode_configure(queue, values), read_changed), settings
    )


def naming_newer_settings(
    operation: Command[Result] | Steps[Result], settings: Mapping[str, object]
) -> Steps[Result]:
    """Run an operation that changes these settings. If a node is too old for some of them, the
    error names them."""
    try:
        if isinstance(operation, Command):
            result: Result = yield operation
            return result
        return (yield from operation)
    except StateRefusedError:
        raise
    except RefusedError as error:
        newer = [
            name
            for name in settings
            if queuecommands.SETTING_SINCE.get(setting_value(name, settings[name])[0])
        ]
        if error.code != ErrorCode.BAD_REQUEST or not newer:
            raise
        # a node reports an unknown setting as malformed
        raise RefusedError(
            ErrorCode.UNKNOWN_KIND, f"{', '.join(newer)}: {TOO_OLD_MEANING}"
        ) from error


def delete(queue: bytes) -> Command[bool]:
    """Delete an empty queue's settings, and return whether the queue existed."""
    return Command(queuecommands.encode_delete_queue(queue), read_changed)


def read_changed(status: int, payload: bytes) -> bool:
    """Return whether a command without a result changed anything."""
    if payload:
        raise MalformedError("the reply has an unexpected result")
    return status == Status.OK


# --- purge and redrive, in as many requests as they need


def purge(caller: CallerState, queue: bytes, leased: bool) -> Steps[Moved]:
    """Remove all messages that are not leased, and with `leased` the leased ones too."""

    def encode(limit: int) -> bytes:
        return (
            queuecommands.encode_purge_with(queue, limit, True)
            if leased
            else queuecommands.encode_purge(queue, limit)
        )

    return _in_pieces(caller, encode, _LIMITS.purge_count_max, None)


def redrive(
    caller: CallerState, queue: bytes, to: str, limit: int | None, ids: Iterable[int] | None
) -> Steps[Moved]:
    """Move dead letters to the queue `to`, or each back to its original queue."""
    target = queue_name(to) if to else b""
    if ids is not None:
        return (yield from _redrive_chosen(caller, queue, target, check_ids(ids)))
    moved = yield from _in_pieces(
        caller,
        lambda limit: queuecommands.encode_redrive(queue, target, limit),
        _LIMITS.redrive_count_max,
        limit,
        queue if to else b"",
    )
    if not moved.in_vain or moved.in_vain == moved.left:
        return moved
    # Too many other messages are in front of those that are left.
    most = moved + moved.left if limit is None else limit
    try:
        return (yield from _continue_redrive(caller, queue, b"", (), most, moved))
    except RefusedError as error:
        if error.code != ErrorCode.UNKNOWN_KIND:
            raise
        return moved  # some node is too old


def _redrive_chosen(caller: CallerState, queue: bytes, to: bytes, ids: list[int]) -> Steps[Moved]:
    moved = Moved(0)
    for at in range(0, len(ids), _LIMITS.redrive_count_max):
        some = ids[at : at + _LIMITS.redrive_count_max]
        moved = yield from _continue_redrive(caller, queue, to, some, moved + len(some), moved)
    return moved


def _continue_redrive(
    caller: CallerState, queue: bytes, to: bytes, ids: Sequence[int], most: int, before: int
) -> Steps[Moved]:
    """Redrive the messages in `ids`, or all dead letters, until `most` are moved or all were
    examined."""
    done, left, after = int(before), 0, b""
    while done < most:
        rest = len(ids) or min(most - done, _LIMITS.redrive_count_max)
        command = queuecommands.encode_redrive_with(queue, to, rest, after, ids)
        moved, left, after = yield from send_piece(
            caller, command, _read_continued, done, bool(done or after)
        )
        done += moved
        if not after:
            break
    return Moved(done, left, left)


def _in_pieces(
    caller: CallerState,
    encode: Callable[[int], bytes],
    piece: int,
    limit: int | None,
    grouped: bytes = b"",
) -> Steps[Moved]:
    """Repeat a command until `limit` messages, or as many as the queue first held, are handled.
    `grouped` names the queue if the command's result does not count its messages behind.
    Only the first request can be resumed, because later ones depend on its result."""
    done = left = in_vain = 0
    while limit is None or done < limit:
        rest = piece if limit is None else min(piece, limit - done)
        moved, left = yield from send_piece(caller, encode(rest), _read_moved, done, done > 0)
        if not done:  # messages that arrive meanwhile must not keep the loop running
            held = moved + left
            if grouped and moved and left and moved != limit:
                with contextlib.suppress(NoAnswerError):  # `left` then tells of the rest
                    held += (yield from describe(caller, grouped, None)).behind
            limit = held if limit is None else min(limit, held)
        done += moved
        if not moved:
            in_vain = min(left, rest * _LOOKED_AT_PER_MOVED, _LIMITS.purge_count_max)
            break
    return Moved(done, left, in_vain)


def send_piece(
    caller: CallerState,
    command: bytes,
    result: Callable[[int, bytes], Result],
    done: int,
    is_continuation: bool,
) -> Steps[Result]:
    """Send one request of several; `is_continuation` is false for the first."""
    try:
        found = yield Command(command, result)
    except NoAnswerError as error:
        if not is_continuation:
            raise
        raise NoAnswerError(f"stopped after {done} messages: {error}", error.known) from error
    if is_continuation:
        caller.newest = None
    return found


def _read_moved(status: int, payload: bytes) -> tuple[int, int]:
    return queueresults.decode_moved_result(payload) if status == Status.OK else (0, 0)


def _read_continued(status: int, payload: bytes) -> tuple[int, int, bytes]:
    return queueresults.decode_redrive_with_result(payload) if status == Status.OK else (0, 0, b"")
