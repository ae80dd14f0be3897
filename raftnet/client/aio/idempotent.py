"""One command under a session whose name is known to whoever may have to send it again, and a
client for it.

Any process may send such a command, also several at once: it happens once, and all of them get the
same reply. For that, nothing ever acknowledges the reply, so that the cluster keeps it until the
session expires. The leader answers only the one that sent last. So each sends again every REPEAT_S,
until it has the reply.

Rules: a command that is sent again must be read as it was first: the client gives commands in the
oldest form alone, whatever the nodes know meanwhile.
"""

import asyncio
import itertools
from collections.abc import Awaitable, Callable
from typing import Any, NoReturn

from raftnet.client.aio.cancelled import CancelledCalls
from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.calls.steps import Command, Question
from raftnet.client.core.session import ClientSession
from raftnet.client.values.checks import check_count
from raftnet.client.values.messages import Message
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import MalformedError, RaftnetError
from raftnet.wire.requests import Reply

REPEAT_S = 2.0


class _NamedSession(ClientSession):
    """Other processes may have sent its only command, so that silence never means that it was not
    executed. A refusal for good does: nodes look for the reply first."""

    @property
    def known(self) -> bool:
        """Whether the command was not executed, by anybody."""
        return self.dead

    @property
    def resume(self) -> str | None:     # type: ignore[override]
        """None where this process has not sent it."""
        return None if super().known else super().resume


async def send_idempotent(client: AsyncClient, session: bytes, command: Command[Any],
                          only_asks: bool) -> Reply:
    """The reply to the only command of that session, over the connection of the client. With
    `only_asks` it is not executed where the session is unknown: RefusedError SESSION_EXPIRED.

    Raises RefusedError where it was not executed, and NoAnswerError where nobody knows; `resume` is
    None there if this call has sent nothing."""
    link = client._for_this_loop.link
    slot = link.take()
    own = slot.session          # of calls without a name, which would else begin another one
    slot.session = _NamedSession(session, 1, slot.ids, late=only_asks)
    slot.session.submit(command.command)
    future = link.begin(slot, slot.session, command.wait_s + client.timeout_s, command.wait_s > 0)
    try:
        while not (await asyncio.wait([future], timeout=REPEAT_S))[0]:
            link.repeat(slot)
        await future
        return slot.reply()
    finally:
        slot.session = own
        link.give_back(slot)


class _OldestForms(ClientState):
    """Of a client that must not follow what the nodes know."""

    @property
    def takes_newest(self) -> bool:
        """Never."""
        return False


class IdempotentClient(AsyncClient):
    """A client for one command, which `perform` performs. It has the methods of the AsyncClient
    that it is made of, reads by means of that, and refuses what needs more than one command, or a
    connection: MalformedError, before anything is done."""

    def __init__(self, client: AsyncClient,
                 perform: Callable[[Command[Any]], Awaitable[Any]]) -> None:
        # It has nothing of its own that must be closed, unlike the one that __init__ makes.
        self._client = client
        self._perform_once = perform
        self._commands = itertools.count()
        self.servers, self._nodes = client.servers, client._nodes
        self._timeout_s = client.timeout_s
        self._cancelled = None
        self._client_state = _OldestForms(client._nodes)
        self._client_state.client = client._client_state.client     # acknowledges the messages
        self._own = CallerState(self._client_state)

    def queue(self, name: str = "default") -> "IdempotentQueue":
        """The queue of that name."""
        return IdempotentQueue(self, name)

    @property
    def _caller(self) -> CallerState:          # type: ignore[override]
        return self._own

    @property
    def _for_this_loop(self) -> CancelledCalls:
        raise _refusal("this")

    async def _ask(self, question: Question[Any]) -> Any:
        return await self._client._ask(question)

    async def _send(self, request: Command[Any]) -> Any:
        if next(self._commands):
            raise RaftnetError("a second command under one key: a fault of this program, which "
                               "executed the first one")
        return await self._perform_once(request)


def _refusal(what: str) -> MalformedError:
    return MalformedError(f"{what} takes more than one step, and a key is for one: leave out the "
                          "key")


def _refused(what: str) -> Any:
    def refuse(_: object) -> NoReturn:
        raise _refusal(what)

    return property(refuse)


class IdempotentQueue(AsyncQueue):
    """A queue of an IdempotentClient. One wait is one command: it ends after dequeues.WAIT_PIECE_S
    at most, or when the process ends that asked for it last."""

    async def dequeue(self, wait_s: Time = 0.0,        # type: ignore[override]
                      lease_s: Time | None = None) -> Message | AsyncLeasedMessage | None:
        """As Queue.dequeue."""
        found = (await self.dequeue_many(1, wait_s) if lease_s is None
                 else await self.lease(lease_s, 1, wait_s))
        return found[0] if found else None

    async def dequeue_many(self, count: int, wait_s: Time = 0.0) -> list[Message]:
        """As Queue.dequeue_many."""
        return await self._perform(dequeues.dequeue_once(
            self._name, check_count(count), _one_wait(wait_s)))

    async def lease(self, lease_s: Time, count: int = 1, wait_s: Time = 0.0,
                    consumer: str | None = None) -> list[AsyncLeasedMessage]:
        """As Queue.lease. Of messages whose lease has ended since, none is given again."""
        return await self._perform(leases.lease_once(
            self._caller, self._name, to_seconds(lease_s, "lease"), check_count(count),
            _one_wait(wait_s), consumer))

    dequeue_pieces = lease_pieces = _refused("taking in pieces")
    enqueue_many = enqueue_stream = _refused("a stream of messages")
    consume = _refused("a loop")
    purge = _refused("a purge")
    redrive = _refused("a redrive")


def _one_wait(wait_s: Time) -> float:
    return min(to_seconds(wait_s, "wait_s"), dequeues.WAIT_PIECE_S)
