"""Repeats: recent answers of ReceiveMessage, so that a retry gets the same messages.

An *attempt* is one HTTP request. The attempts of one *call* share an id. They may overlap in
time, but they lease one after another. Their messages go back to the queue only when every attempt
has ended and no answer has arrived at the client. An answer that has arrived is *kept* for a while,
in this web process only.
"""

import asyncio
import pickle
from collections import OrderedDict
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.client.calls.receives import Received
from raftnet.client.core.clocks import clock
from raftnet.web.http.limits import KIB, MIB

BYTES_MAX = 32 * MIB  # of all kept answers
_MESSAGE_BYTES = KIB  # the memory of a kept message, besides its data
_SWEEP_S = 60.0  # the interval at which expired answers are removed
Key = tuple[str, str, str]  # access key id, queue, and the id that the attempts share


@dataclass(slots=True)
class Receive:
    """One call of ReceiveMessage, with all of its attempts."""

    key: Key | None  # None if the client sends no id
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)  # held by the attempt that leases
    messages: list[Received] = field(default_factory=list)
    leased_ms: int = 0  # when the messages were leased, by this machine's clock
    attempts: int = 0  # how many attempts are in flight
    has_arrived: bool = False  # an answer with these messages has reached the client's machine


class _Answer(NamedTuple):
    """The answer of a finished call.

    Its messages are pickled, because a busy process keeps tens of thousands, and the garbage
    collector would spend a quarter of the time on their objects.
    """

    messages: bytes
    leased_ms: int
    size: int  # the estimated memory, in bytes
    expires: float  # a time of `clock`


class Repeats:
    """The calls that are in flight, and those that have recently returned messages."""

    def __init__(self) -> None:
        self._running: dict[Key, Receive] = {}
        self._kept: OrderedDict[Key, _Answer] = OrderedDict()  # oldest first
        self._bytes = 0  # the total size of the kept answers
        self._sweep_timer: asyncio.TimerHandle | None = None

    def begin(self, key: Key | None) -> Receive:
        """Start an attempt, and return its call. `end` must follow.

        `key` identifies the call. It is None if the client sends no id, and then the call is new.
        """
        if key is None:
            receive = Receive(None)
        else:
            receive = self._running.get(key) or self._restore(key)
            self._running[key] = receive
        receive.attempts += 1
        return receive

    def end(self, receive: Receive, arrived: bool, keep_s: float) -> list[Received]:
        """End one attempt of the call `receive`, and return the messages to give back to the queue.

        `arrived` says whether this attempt's answer reached the client. Nothing goes back while
        another attempt is in flight. After the last one, the messages go back if no answer has
        arrived. Otherwise the answer is kept for `keep_s`, in case the client still retries.
        """
        receive.attempts -= 1
        if arrived:
            receive.has_arrived = True
        if receive.attempts:  # others are still in flight
            return []
        if receive.key is not None:  # without the call's id, no retry can be recognised
            del self._running[receive.key]
            if receive.has_arrived and receive.messages:
                self._keep(receive.key, receive, keep_s)
        if receive.has_arrived:
            return []
        return receive.messages

    def _keep(self, key: Key, receive: Receive, keep_s: float) -> None:
        """Keep the answer of the call `receive`, and drop the oldest answers beyond BYTES_MAX."""
        # An estimate of the memory: each message's data, plus a fixed overhead.
        size = sum(len(received.message.data) + _MESSAGE_BYTES for received in receive.messages)
        self._kept[key] = _Answer(
            pickle.dumps(receive.messages),
            receive.leased_ms,  # the Unix time at which the messages were leased
            size,
            clock() + keep_s,
        )
        self._bytes += size
        while self._bytes > BYTES_MAX:
            oldest_key = next(iter(self._kept))
            self._forget(oldest_key)
        if self._sweep_timer is None:
            self._plan_sweep()

    def _restore(self, key: Key) -> Receive:
        """Return a call that has the answer kept for this key, or a new call if none is valid."""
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
        """Remove a kept answer, and return it."""
        answer = self._kept.pop(key)
        self._bytes -= answer.size
        return answer

    def _plan_sweep(self) -> None:
        self._sweep_timer = asyncio.get_running_loop().call_later(_SWEEP_S, self._sweep)

    def _sweep(self) -> None:
        """Free the memory of expired answers."""
        self._sweep_timer = None
        now = clock()
        expired_keys = [key for key, answer in self._kept.items() if answer.expires <= now]
        for key in expired_keys:
            self._forget(key)
        if self._kept:
            self._plan_sweep()
