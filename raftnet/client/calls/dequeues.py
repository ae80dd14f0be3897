"""Dequeues, which remove messages permanently, in one request or in as many as needed.

leases.py also uses `take` and `pieces`.
"""

import functools
from collections.abc import Callable

from raftnet.client.calls.queues import describe, size
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import (
    Command,
    Items,
    ItemSteps,
    Steps,
    in_newest_form,
    pause,
)
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import COUNT_MAX, check_count
from raftnet.client.values.messages import Message, read_messages
from raftnet.client.values.times import Time, to_seconds
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.wire import commands
from raftnet.wire.commands import Status

_LIMITS = MachineConfig()
WAIT_PIECE_S = _LIMITS.wait_ms_max / 1000  # longer waits are split; each piece queues up last
_PIECE = _LIMITS.dequeue_count_max  # messages that one request may take
# A reply of this size may have no room for another message. Each message adds _COUNTED_BYTES.
_FULL_BYTES = WireConfig().result_bytes_max - WireConfig().message_bytes_max
_COUNTED_BYTES = 24

# Arguments: count, wait, and the total wanted by this and later requests. The total identifies
# the request when it is resumed.
Take = Callable[[int, Time, int], Steps[list]]
# Aliases for annotations inside `take`, where Command[...] would be evaluated in every call.
_Found = list | None
_Asked = Command[_Found]

_encode = functools.lru_cache(commands.encode_dequeue)  # calls in a loop repeat the command


def dequeue(queue: bytes, wait_s: Time) -> Steps[Message | None]:
    """Dequeue the first message, or return None if none arrives."""
    found: _Found = None
    if wait_s == 0:  # a fast path of `take`, without waits and counts
        command = _encode(queue, 1, 0)
        while found is None:
            found = yield Command(command, _read_one, 0.0, command)
    else:
        found = yield from _dequeue(queue, 1, wait_s, 1)
    return found[0] if found else None


def _read_one(status: int, payload: bytes) -> _Found:
    found = read_messages(status, payload)
    if len(found) > 1:
        raise MalformedError(f"the reply has {len(found)} messages, but only 1 was requested")
    return None if status == Status.CANCELLED else found


def dequeue_many(queue: bytes, count: int, wait_s: Time) -> Steps[list[Message]]:
    """Dequeue up to `count` messages in one request."""
    return _dequeue(queue, check_count(count), wait_s, count)


def dequeue_once(queue: bytes, count: int, wait_s: float) -> Command[list[Message]]:
    """Dequeue with one wait of at most WAIT_PIECE_S. Returns [] if that ends without a message."""
    return Command(_encode(queue, count, round(wait_s * 1000)), read_messages, wait_s)


def dequeue_pieces(caller: CallerState, queue: bytes, count: int | None, wait_s: Time) -> ItemSteps:
    """Dequeue up to `count` messages, or all, and yield Items with one list per request."""
    return pieces(caller, queue, functools.partial(_dequeue, queue), count, wait_s)


def _dequeue(queue: bytes, count: int, wait_s: Time, wanted: int) -> Steps[list[Message]]:
    return take(
        functools.partial(_encode, queue, count),
        _encode(queue, wanted, 0),
        read_messages,
        count,
        wait_s,
    )


def take(
    encode: Callable[[int], bytes],
    marked: bytes,
    read_taken: Callable[[int, bytes], list],
    count: int,
    wait_s: Time,
    caller: CallerState | None = None,
    pause_s: float = 0.0,
) -> Steps[list]:
    """Take up to `count` messages with the command `encode(wait_ms)`, in its newest form if
    `caller` is given. One request covers the whole wait, to keep its position among the waiters.
    If the node ends it early, the next request follows after `pause_s`."""

    def read_some(status: int, payload: bytes) -> _Found:
        found = read_taken(status, payload)
        if len(found) > count:
            raise MalformedError(
                f"the reply has {len(found)} messages, but the request was for {count}"
            )
        return None if status == Status.CANCELLED else found

    def ask(form: bytes) -> _Asked:
        return Command(form, read_some, piece, marked)

    wait_s = to_seconds(wait_s, "wait_s")
    end = clock() + wait_s
    left = float(wait_s)
    while True:
        piece = min(max(left, 0.0), WAIT_PIECE_S) if left else 0.0
        command = encode(round(piece * 1000))
        if caller is None:
            found = yield Command(command, read_some, piece, marked)
        else:
            found = yield from in_newest_form(caller, command, ask)
        if found is None and not piece:
            continue  # the lease ended before the reply came: the queue may not be empty
        # no messages: the connection was down for too long, or one piece of the wait is over
        if found or wait_s <= 0:
            return found or []
        left = end - clock()
        if left <= 0:
            return []
        if pause_s:
            yield pause(min(pause_s, left))
            left -= pause_s


def pieces(
    caller: CallerState, queue: bytes, take_some: Take, count: int | None, wait_s: Time
) -> ItemSteps:
    """Yield batches until the queue gives no more or `count` is reached. Without `count`, stop
    after as many messages as the queue held, because more may keep arriving."""
    takes_all = may_have_groups = count is None
    expected = 0
    if count is None:
        expected = (yield size(queue)).messages
        left = max(expected, _PIECE)
    else:
        left = check_count(count)
    while left:
        asked = min(left, _PIECE)
        found = yield from take_some(asked, wait_s, COUNT_MAX if takes_all else left)
        if found:
            yield Items([found])
        size_found = sum([len(message.data) + _COUNTED_BYTES for message in found])
        expected -= len(found)
        # A short reply usually ends the queue. But replies are smaller while memory is full, and
        # the next message of a group is ready once the caller has acknowledged.
        if not found or (
            len(found) < asked
            and size_found < _FULL_BYTES
            and expected <= 0
            and not any(message.group for message in found)
        ):
            return
        left -= len(found)
        wait_s = 0.0
        if not left and may_have_groups:  # the size has counted only the ready messages
            rest, may_have_groups = (yield from describe(caller, queue, None)), False
            left = rest.ready + rest.behind if rest.groups else 0
