"""Repeats: recent answers of ReceiveMessage, so that a retry gets the same messages.

Attempts of one call run one after another. Their messages go back to the queue only when every
attempt has ended and no answer has arrived. Answers are kept in this web process only.
"""

import asyncio
import pickle
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.client.calls.receives import Received
from raftnet.client.core.clocks import clock
from raftnet.web.http.limits import KIB, MIB

BYTES_MAX = 32 * MIB
_MESSAGE_BYTES = KIB  # the memory of a kept message, besides its data
_SWEEP_S = 60.0  # between two searches for expired answers
Key = tuple[str, str, str]  # access key id, queue, and the id that the attempts share


@dataclass(slots=True)
class Receive:
    """One call of ReceiveMessage, with all of its attempts."""

    key: Key | None  # None if the client sends no id
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    messages: list[Received] = field(default_factory=list)
    leased_ms: int = 0  # when the messages were leased, by this machine's clock
    attempts: int = 0  # in flight
    has_arrived: bool = False  # an answer with these messages has reached the client's machine


class _Answer(NamedTuple):
    """The answer of a finished call. Its messages are pickled, because a busy process keeps tens of
    thousands, and the garbage collector would spend a quarter of the time on their objects."""

    messages: bytes
    leased_ms: int
    size: int
    expires: float  # by `clock`


class Repeats:
    """The calls that are in flight, and those that have recently returned messages."""

    def __init__(self) -> None:
        self._running: dict[Key, Receive] = {}
        self._kept: OrderedDict[Key, _Answer] = OrderedDict()  # oldest first
        self._bytes = 0
        self._sweep_timer: asyncio.TimerHandle | None = None

    def begin(self, key: Key | None) -> Receive:
        """Start an attempt, and return its call. `end` must follow."""
        if key is None:
            receive = Receive(None)
        else:
            receive = self._running[key] = self._running.get(key) or self._restore(key)
        receive.attempts += 1
        return receive

    def end(self, receive: Receive, arrived: bool, keep_s: float) -> list[Received]:
        """End an attempt. Returns the messages to give back, which no client has received."""
        receive.attempts -= 1
        receive.has_arrived |= arrived
        if receive.attempts:
            return []
        if receive.key is not None:
            del self._running[receive.key]
            if receive.has_arrived and receive.messages:
                self._keep(receive.key, receive, keep_s)
        return [] if receive.has_arrived else receive.messages

    def _keep(self, key: Key, receive: Receive, keep_s: float) -> None:
        size = sum(len(each.message.data) + _MESSAGE_BYTES for each in receive.messages)
        self._kept[key] = _Answer(
            pickle.dumps(receive.messages), receive.leased_ms, size, clock() + keep_s
        )
        self._bytes += size
        while self._bytes > BYTES_MAX:
            self._forget(next(iter(self._kept)))
        if self._sweep_timer is None:
            self._plan_sweep()

    def _restore(self, key: Key) -> Receive:
        """Return the call of a kept answer, or else a new call."""
        if key not in self._kept:
            return Receive(key)
        answer = self._forget(key)
        if answer.expires <= clock():
            return Receive(key)
        return Receive(
            key,
            messages=pickle.loads(answer.messages),
            leased_ms=answer.leased_ms,
            has_arrived=True,
        )

    def _forget(self, key: Key) -> _Answer:
        answer = self._kept.pop(key)
        self._bytes -= answer.size
        return answer

    def _plan_sweep(self) -> None:
        self._sweep_timer = asyncio.get_running_loop().call_later(_SWEEP_S, self._sweep)

    def _sweep(self) -> None:
        """Free the memory of expired answers."""
        self._sweep_timer = None
        now = clock()
        for key in [key for key, answer in self._kept.items() if answer.expires <= now]:
            self._forget(key)
        if self._kept:
            self._plan_sweep()
