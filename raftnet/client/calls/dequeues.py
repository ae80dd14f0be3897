"""Messages out of a queue, for good: one request for each call, or as many as it needs.

`take` and `pieces` are for leases too (leases.py).
"""

import functools
from collections.abc import Callable

from raftnet.client.calls.queues import size
from raftnet.client.calls.state import CallerState
from raftnet.client.calls.steps import Command, Items, ItemSteps, Steps, in_newest_form
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import COUNT_MAX, check_count
from raftnet.client.values.messages import Message, read_messages
from raftnet.client.values.times import Time, to_seconds
from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.wire import commands
from raftnet.wire.commands import Status

_LIMITS = MachineConfig()
WAIT_PIECE_S = _LIMITS.wait_ms_max / 1000   # longer waits are asked in pieces, each at the end
_PIECE = _LIMITS.dequeue_count_max          # messages that one request may take
# A reply has room for so many more bytes than this; it counts some bytes beside each message.
_FULL_BYTES = WireConfig().result_bytes_max - WireConfig().message_bytes_max
_COUNTED_BYTES = 24

# (count, how long to wait, how many are wanted by this request and those that may follow): the last
# one tells it from others when it is resumed
Take = Callable[[int, Time, int], Steps[list]]
# Names for what `take` gives types to in each call: Command[...] there would be made anew.
_Found = list | None
_Asked = Command[_Found]

_encode = functools.lru_cache(commands.encode_dequeue)       # of calls in a loop, the same


def dequeue(queue: bytes, wait_s: Time) -> Steps[Message | None]:
    """The first message; None where none came."""
    found: _Found = None
    if wait_s == 0:             # what `take` does, without all that waits and counts need
        command = _encode(queue, 1, 0)
        while found is None:
            found = yield Command(command, _read_one, 0.0, command)
    else:
        found = yield from _dequeue(queue, 1, wait_s, 1)
    return found[0] if found else None


def _read_one(status: int, payload: bytes) -> _Found:
    found = read_messages(status, payload)
    if len(found) > 1:
        raise MalformedError(f"{len(found)} messages, and 1 was asked for")
    return None if status == Status.CANCELLED else found


def dequeue_many(queue: bytes, count: int, wait_s: Time) -> Steps[list[Message]]:
    """Up to `count` messages by one request."""
    return _dequeue(queue, check_count(count), wait_s, count)


def dequeue_once(queue: bytes, count: int, wait_s: float) -> Command[list[Message]]:
    """The same, [] whatever ended the wait, which is WAIT_PIECE_S at most."""
    return Command(_encode(queue, count, round(wait_s * 1000)), read_messages, wait_s)


def dequeue_pieces(queue: bytes, count: int | None, wait_s: Time) -> ItemSteps:
    """Up to `count` messages, or all, by as many requests as that needs: Items of lists."""
    return pieces(queue, functools.partial(_dequeue, queue), count, wait_s)


def _dequeue(queue: bytes, count: int, wait_s: Time, wanted: int) -> Steps[list[Message]]:
    return take(functools.partial(_encode, queue, count), _encode(queue, wanted, 0),
                read_messages, count, wait_s)


def take(encode: Callable[[int], bytes], marked: bytes, read_taken: Callable[[int, bytes], list],
         count: int, wait_s: Time, caller: CallerState | None = None) -> Steps[list]:
    """Up to `count` messages by what `encode` makes of a wait in milliseconds. With `caller`, that
    has a newer form. One request for the whole wait keeps the place among those who wait."""
    def read_some(status: int, payload: bytes) -> _Found:
        found = read_taken(status, payload)
        if len(found) > count:
            raise MalformedError(f"{len(found)} messages, and {count} were asked for")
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
            continue        # leased, but the answer came after the lease: no sign of emptiness
        # none: the connection broke for too long, or a piece of the wait is over
        if found or wait_s <= 0:
            return found or []
        left = end - clock()
        if left <= 0:
            return []


def pieces(queue: bytes, take_some: Take, count: int | None, wait_s: Time) -> ItemSteps:
    """Ends where a request shows that the queue is empty; without a `count` also where as many
    were taken as there were first, as more may come for ever."""
    takes_all = count is None
    if count is None:
        left = max((yield size(queue)).messages, _PIECE)
    else:
        left = check_count(count)
    while left:
        asked = min(left, _PIECE)
        found = yield from take_some(asked, wait_s, COUNT_MAX if takes_all else left)
        if found:
            yield Items([found])
        size_found = sum([len(message.data) + _COUNTED_BYTES for message in found])
        if len(found) < asked and size_found < _FULL_BYTES:
            return              # one more would have had room
        left -= len(found)
        wait_s = 0.0
