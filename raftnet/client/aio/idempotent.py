"""Idempotent commands: each runs alone in a named session, so that any process can send it again.

Several processes may send the command at once. It is executed once and all get the same reply,
because the reply is never acknowledged and the cluster keeps it until the session expires. The
leader answers only the latest sender, so each sender repeats it every REPEAT_S until it is
answered.

On a sharded store, the session moves with the command's slot. A process that has not noticed the
sharding yet still uses the plain session, at shard 1. So for a while the others first put a command
into that session which only gets MOVED: then either the earlier reply is found, or no process can
execute the command there any more. If shard 1 is down, the names of other shards do without that.

Rules: a repeated command must be decoded like the first one, so IdempotentClient always uses the
oldest form of a command, whichever forms the nodes support.
"""

import asyncio
import functools
import itertools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NoReturn

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.links import Links
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.acks import is_moved
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.calls.steps import OPERATION_AT, Command, Question
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import ClientSession
from raftnet.client.values.checks import check_count
from raftnet.client.values.messages import Message
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.statuses import is_too_old
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire import queuecommands
from raftnet.wire.requests import Reply
from raftnet.wire.slots import (
    FIRST_SHARD,
    HOME_BYTES,
    MOVED_DELIVERY,
    SLOTS,
    Subject,
    slot_of,
    slot_session,
    subjects_of,
)

REPEAT_S = 2.0
LOOK_S = 60.0  # how long a process may assume that its cluster is still unsharded
TRANSITION_S = 600.0 + 2 * LOOK_S  # after that, no plain session has a reply any more
FIRST_SHARD_S = 2.0  # shard 1 counts as down after this time, longer than a usual failover
_ONLY_MOVED = Command(queuecommands.encode_ack([(0, MOVED_DELIVERY)]), lambda *_: None)


class _NamedSession(ClientSession):
    """A session whose only command other processes may have sent, so a missing answer never proves
    that it was not executed. A final refusal does, as nodes look for a stored reply first."""

    @property
    def known(self) -> bool:
        """Whether the command was certainly not executed for any sender."""
        return self.dead

    @property
    def resume(self) -> str | None:  # type: ignore[override]
        """The resume token, or None if this process has not sent the command."""
        return None if super().known else super().resume


class FirstShard:
    """Looks for earlier replies at shard 1, for names that other shards own. Once a request has
    waited for it in vain, no other waits until it has answered again."""

    def __init__(self) -> None:
        self._is_down = False
        self._asking: set[asyncio.Task[Reply]] = set()

    async def reply(self, send: Callable[[], Coroutine[Any, Any, Reply]]) -> Reply | None:
        """Return the reply that `send` gets, or None if shard 1 is down. Raises RefusedError."""
        if self._is_down and self._asking:
            return None
        task = asyncio.create_task(send())
        self._asking.add(task)
        task.add_done_callback(self._ended)
        if not self._is_down:
            await asyncio.wait([task], timeout=FIRST_SHARD_S)
            self._is_down = not task.done() or _is_unanswered(task)
        return None if self._is_down else task.result()

    def _ended(self, task: asyncio.Task[Reply]) -> None:
        self._asking.discard(task)
        if not _is_unanswered(task):
            self._is_down = False


def _is_unanswered(task: asyncio.Task[Reply]) -> bool:
    if task.cancelled():
        return True
    error = task.exception()
    return isinstance(error, NoAnswerError) or is_shut_out(error)


async def send_idempotent(
    client: AsyncClient,
    session: bytes,
    command: Command[Any],
    only_asks: bool,
    first_shard: FirstShard | None = None,
) -> Reply:
    """Send the session's only command over the client's link and return the reply. With
    `only_asks`, an unknown session does not execute it: RefusedError SESSION_EXPIRED.

    Raises RefusedError if the command was not executed, and NoAnswerError if the outcome is
    unknown. That error's `resume` is None if this call sent nothing."""
    routes, subjects = client._routes, subjects_of(command.command[OPERATION_AT:])
    if routes.map is None and clock() >= routes.unsharded_until:
        await _read_map(client)
    if routes.map is None:
        reply = await _send(client, routes.home, session, command, only_asks)
        if not is_moved(reply):
            return reply
        await _read_map(client)
    slot = slot_of(subjects[0]) if subjects else SLOTS
    if slot >= SLOTS:
        return await _send(client, routes.owner_of(FIRST_SHARD), session, command, only_asks)
    if routes.map and clock() < routes.sharded_at + TRANSITION_S and 1 not in routes.map.lost:
        send = functools.partial(
            _send, client, routes.nodes_of(1), session, _ONLY_MOVED, only_asks, command.wait_s
        )
        try:
            earlier = await (
                send()
                if first_shard is None or routes.map.owner_of(slot) == 1
                else first_shard.reply(send)
            )
            if earlier is not None and not is_moved(earlier):
                return earlier
        except RefusedError as error:
            if error.code != ErrorCode.SESSION_EXPIRED:
                raise
    return await _send_to_owner(
        client, slot_session(slot, session[HOME_BYTES:]), command, only_asks, subjects
    )


async def _read_map(client: AsyncClient) -> None:
    routes, asked = client._routes, clock()
    try:
        await client._route(client._router().find_map())
    except NoAnswerError as error:  # another process may have sent the command
        raise NoAnswerError(str(error), False, problem=error.problem) from None
    except RefusedError as error:
        if not is_too_old(error):
            raise
    routes.unsharded_until = asked + LOOK_S


async def _send_to_owner(
    client: AsyncClient,
    session: bytes,
    command: Command[Any],
    only_asks: bool,
    subjects: list[Subject],
) -> Reply:
    router = client._router()
    nodes = await client._route(router.owner(slot_of(subjects[0])))
    while True:
        try:
            return await _send(client, nodes, session, command, only_asks)
        except RaftnetError as error:
            if not client._routes.should_follow(error):
                raise
        try:
            nodes = await client._route(router.follow(subjects, nodes))
        except NoAnswerError as error:
            raise NoAnswerError(
                f"the request timed out (outcome unknown): {error.problem}",
                False,
                f"{session.hex()}:1",
                error.problem,
            ) from None


async def _send(
    client: AsyncClient,
    nodes: Nodes,
    session: bytes,
    command: Command[Any],
    only_asks: bool,
    earlier_wait_s: float = 0.0,
) -> Reply:
    """Send the command to one shard. An earlier command of the session may still be waiting."""
    link, wait_s = client._for_this_loop.at(nodes), max(command.wait_s, earlier_wait_s)
    slot = link.take()
    own = slot.session  # restored below, or the next call would open a new session
    slot.session = _NamedSession(session, 1, slot.ids, late=only_asks)
    slot.session.submit(command.command)
    future = link.begin(slot, slot.session, wait_s + client.timeout_s, wait_s > 0)
    try:
        while not (await asyncio.wait([future], timeout=REPEAT_S))[0]:
            link.repeat(slot)
        await future
        return slot.reply()
    finally:
        slot.session = own
        link.give_back(slot)


class _OldestForms(ClientState):
    """A ClientState that never uses the newest form of a command."""

    @property
    def takes_newest(self) -> bool:
        """Always False."""
        return False


class IdempotentClient(AsyncClient):
    """A client that runs one command, through `perform`. It has the methods of `client` and reads
    through it. A call that needs several commands, or a connection, raises MalformedError before
    anything is done."""

    def __init__(
        self, client: AsyncClient, perform: Callable[[Command[Any]], Awaitable[Any]]
    ) -> None:
        # No super().__init__: this client owns nothing that must be closed.
        self._client = client
        self._perform_once = perform
        self._commands = itertools.count()
        self.servers, self._nodes = client.servers, client._nodes
        self._timeout_s = client.timeout_s
        self._links = None
        self._client_state = _OldestForms(client._nodes)
        self._routes = self._client_state.routes = client._routes
        self._client_state.client = client._client_state.client  # acknowledges the messages
        self._own = CallerState(self._client_state)

    def queue(self, name: str = "default") -> "IdempotentQueue":
        """Return the queue of that name."""
        return IdempotentQueue(self, name)

    @property
    def _caller(self) -> CallerState:  # type: ignore[override]
        return self._own

    @property
    def _for_this_loop(self) -> Links:
        raise _refusal("this operation")

    async def _ask(self, question: Question[Any]) -> Any:
        return await self._client._ask(question)

    async def _send(self, request: Command[Any]) -> Any:
        if next(self._commands):
            raise RaftnetError(
                "bug in raftnet: two commands were sent with one idempotency key; "
                "only the first was executed"
            )
        return await self._perform_once(request)


def _refusal(what: str) -> MalformedError:
    return MalformedError(
        f"{what} takes several requests, but an idempotency key covers only one: omit the key"
    )


def _refused(what: str) -> Any:
    def refuse(_: object) -> NoReturn:
        raise _refusal(what)

    return property(refuse)


class IdempotentQueue(AsyncQueue):
    """A queue of an IdempotentClient. A wait is a single command: it ends after at most
    dequeues.WAIT_PIECE_S, or when the process that sent it last exits."""

    async def dequeue(  # type: ignore[override]
        self, wait_s: Time = 0.0, lease_s: Time | None = None
    ) -> Message | AsyncLeasedMessage | None:
        """Take one message, like Queue.dequeue."""
        found = (
            await self.dequeue_many(1, wait_s)
            if lease_s is None
            else await self.lease(lease_s, 1, wait_s)
        )
        return found[0] if found else None

    async def dequeue_many(self, count: int, wait_s: Time = 0.0) -> list[Message]:
        """Take up to `count` messages, like Queue.dequeue_many."""
        return await self._perform(
            dequeues.dequeue_once(self._name, check_count(count), _one_wait(wait_s))
        )

    async def lease(
        self,
        lease_s: Time,
        count: int = 1,
        wait_s: Time = 0.0,
        consumer: str | None = None,
        *,
        batch_groups: bool = False,
    ) -> list[AsyncLeasedMessage]:
        """Lease messages, like Queue.lease. A repeat omits those whose lease has ended since."""
        if batch_groups:
            raise MalformedError("batch_groups cannot be used with an idempotency key: omit it")
        return await self._perform(
            leases.lease_once(
                self._caller,
                self._name,
                to_seconds(lease_s, "lease_s"),
                check_count(count),
                _one_wait(wait_s),
                consumer,
            )
        )

    dequeue_pieces = lease_pieces = _refused("dequeuing or leasing in batches")
    enqueue_many = enqueue_stream = _refused("a stream of messages")
    consume = _refused("a consume loop")
    purge = _refused("a purge")
    redrive = _refused("a redrive")


def _one_wait(wait_s: Time) -> float:
    return min(to_seconds(wait_s, "wait_s"), dequeues.WAIT_PIECE_S)
