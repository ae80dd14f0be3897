"""Messages on their way to clients that take them.

Rules: until the answer has arrived, they are leased. Then they are acknowledged, and given back
otherwise, so that a client that hangs up loses nothing. While a slow client reads, the lease is
extended.

An acknowledgement costs the nodes as much as the lease did, and hardly more for a hundred messages.
So it waits a moment for others, and no client waits for it. Whatever is asked for next, other than
to take more, finds the messages gone all the same: the acknowledgement is sent first (`send`), and
the leader executes in order what comes on one connection. What only reads a queue is no command,
and waits a moment for the end (`settled`). That includes answers that were just sent: the client
may have read one and be asking on another connection while its TCP still delays the ACK.

Where no node answers, both are sent again until one does. If that takes longer than the lease, a
message that was taken may come again, and the log says so.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Coroutine

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.statuses import STALE_MEANING
from raftnet.config import MachineConfig
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.queueresults import Outcome

LEASE_S = 30.0
_EXTENDS = 3                # how often the lease is extended within that time
_JOIN_S = 0.01              # an acknowledgement waits so long for others
_SETTLED_S = 1.0            # and a reader for it: without a leader there is no end
_TCP_DELAY_S = 0.25         # a client's TCP acknowledges an answer within this time
_AGAIN_S = 1.0              # after a request without an answer
_RECEIPTS_MAX = MachineConfig().receipts_per_command_max
_GONE = "the client hung up before it had the answer"
_LOG = logging.getLogger("raftnet")

Messages = list[AsyncLeasedMessage]


class Delivery:
    """Of the messages of one answer."""

    def __init__(self, acks: "Acks", messages: Messages) -> None:
        self._acks = acks
        self._messages = messages
        self._extending: asyncio.Task[None] | None = None
        loop = asyncio.get_running_loop()
        self._done: asyncio.Future[None] = loop.create_future()
        acks.in_flight[self._done] = loop.time()
        self._wait()

    def _wait(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(LEASE_S / _EXTENDS, self._extend)

    def _extend(self) -> None:
        if self._extending is None or self._extending.done():       # else nobody leads
            self._extending = asyncio.create_task(_settle(
                lambda: self._acks.client.extend(self._messages, LEASE_S), "a slow client may get "
                "a message that others get again"))
        self._wait()

    async def told(self, arrived: bool) -> None:
        """All of them have arrived, or perhaps not."""
        self._timer.cancel()
        del self._acks.in_flight[self._done]
        self._done.set_result(None)
        if arrived:
            self._acks.add(self._messages)
        else:
            await self._acks.give_back(self._messages)


class Acks:
    """Those of a web process."""

    def __init__(self, client: AsyncClient) -> None:
        self.client = client
        self.in_flight: dict[asyncio.Future[None], float] = {}      # answers, and when each began
        self._waiting: Messages = []
        self._timer: asyncio.TimerHandle | None = None      # for these
        self._under_way: set[asyncio.Task[None]] = set()

    def add(self, messages: Messages) -> None:
        """They have arrived."""
        if len(self._waiting) + len(messages) > _RECEIPTS_MAX:
            self._begin()
        self._waiting += messages
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(_JOIN_S, self._begin)

    def _begin(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        waiting, self._waiting = self._waiting, []
        if waiting:
            self._start(_settle(lambda: self.client.ack(waiting),
                                "messages were taken, and may come again"))

    def _start(self, settling: Coroutine[None, None, None]) -> asyncio.Task[None]:
        task = asyncio.create_task(settling)
        self._under_way.add(task)
        task.add_done_callback(self._under_way.discard)
        return task

    async def give_back(self, messages: Messages) -> None:
        """Return messages to their queue. This continues if the caller is cancelled, and a web
        process that stops waits for it."""
        await asyncio.shield(self._start(_settle(
            lambda: self.client.nack(messages, 0.0, _GONE),
            "messages come back only when their leases end", may_be_stale=True)))

    async def send(self) -> None:
        """What is sent from now on comes after them."""
        self._begin()
        if self._under_way:
            await asyncio.sleep(0)      # each has begun then, and its command is on its way

    async def settled(self, limit_s: float = 0.0) -> None:
        """All are gone from their queues, or cannot be; or the time is over."""
        since = asyncio.get_running_loop().time() - _TCP_DELAY_S
        recent = [answer for answer, began in self.in_flight.items() if began > since]
        if recent:
            await asyncio.wait(recent, timeout=_TCP_DELAY_S)
        self._begin()
        if self._under_way:
            await asyncio.wait(self._under_way, timeout=limit_s or _SETTLED_S)


async def _settle(call: Callable[[], Awaitable[list[Outcome]]], otherwise: str,
                  may_be_stale: bool = False) -> None:
    """Nobody is there any more who could be told of an error."""
    why, is_again = "", False
    clock = asyncio.get_running_loop().time
    leased_until = clock() + LEASE_S - LEASE_S / _EXTENDS       # at least
    while True:
        try:
            outcomes = await call()
        except NoAnswerError as error:
            is_again = is_again or not error.known
            await asyncio.sleep(_AGAIN_S)
            continue
        except RaftnetError as error:
            why = str(error)
        else:
            was_done = is_again and clock() < leased_until      # by an earlier try
            if Outcome.STALE in outcomes and not (was_done or may_be_stale):
                why = STALE_MEANING
        break
    if why:
        _LOG.warning("%s: %s", otherwise, why)
