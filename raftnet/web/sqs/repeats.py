"""Repeats: recent answers of ReceiveMessage, so that a retry gets the same messages.

Attempts of one call run one after another. Their messages go back to the queue only when every
attempt has ended and no answer has arrived. Answers are kept in this web process only.
"""

import asyncio
from collections import OrderedDict
from dataclasses import dataclass, field

from raftnet.client.calls.receives import Received
from raftnet.web.http.limits import KIB, MIB

BYTES_MAX = 32 * MIB
_MESSAGE_BYTES = KIB        # the memory of a kept message, besides its data
Key = tuple[str, str, str]      # access key id, queue, and the id that the attempts share


@dataclass(slots=True)
class Receive:
    """One call of ReceiveMessage, with all of its attempts."""

    key: Key | None             # None if the client sends no id
    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    messages: list[Received] = field(default_factory=list)
    leased_ms: int = 0          # when the messages were leased, by this machine's clock
    attempts: int = 0           # in flight
    has_arrived: bool = False   # an answer with these messages has reached the client's machine


class Repeats:
    """The calls that are in flight, and those that have recently returned messages."""

    def __init__(self) -> None:
        self._running: dict[Key, Receive] = {}
        # Oldest first, each with its size and the timer that forgets it.
        self._kept: OrderedDict[Key, tuple[Receive, int, asyncio.TimerHandle]] = OrderedDict()
        self._bytes = 0

    def begin(self, key: Key | None) -> Receive:
        """Start an attempt, and return its call. `end` must follow."""
        if key is None:
            receive = Receive(None)
        else:
            receive = self._running[key] = (
                self._running.get(key) or self._forget(key) or Receive(key))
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
        timer = asyncio.get_running_loop().call_later(keep_s, self._forget, key)
        self._kept[key] = receive, size, timer
        self._bytes += size
        while self._bytes > BYTES_MAX:
            self._forget(next(iter(self._kept)))

    def _forget(self, key: Key) -> Receive | None:
        if key not in self._kept:
            return None
        receive, size, timer = self._kept.pop(key)
        timer.cancel()
        self._bytes -= size
        return receive
