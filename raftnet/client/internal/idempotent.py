"""Idempotent commands: each runs alone in a named session, so that any process can send it again.

Several processes may send the command at once, with the same session id. The cluster executes it
once, and keeps the reply until the session expires, because no sender acknowledges it. So all get
the same reply. The leader answers only the latest sender, so each sender repeats the command every
REPEAT_S until it is answered. Each also sends a *digest* of its request. If the session has another
one, the command is refused with DIFFERENT_REQUEST.

On a sharded store, every name belongs to a *slot*, and the *map* says which shard owns each slot.
Other shards answer MOVED. The command runs in a *slot session*, which moves between shards with its
slot. But a process that has not noticed the sharding yet still uses the *plain session*, at shard
1, so the command could run once in each session.

To prevent that, for TRANSITION_S after the sharding, a sender first sends a dummy command in the
plain session. If the real command was executed there, the sender gets its stored reply. Otherwise
the dummy takes its sequence number, so that it can never be executed there. If shard 1 is down,
commands for the names of other shards skip this step.
"""

import asyncio
import functools
import itertools
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, NamedTuple, NoReturn

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.links import Links
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls import dequeues, leases
from raftnet.client.calls.acks import is_moved
from raftnet.client.calls.operation import OPERATION_AT, Command, Question
from raftnet.client.calls.prefixes import explained
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import ClientSession
from raftnet.client.values.checks import check_count
from raftnet.client.values.messages import Message
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.statuses import TOO_OLD_MEANING
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire.commands import Status
from raftnet.wire.requests import Reply
from raftnet.wire.slots import (
    DUMMY_COMMAND,
    FIRST_SHARD,
    HOME_BYTES,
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
_DUMMY_COMMAND = Command(DUMMY_COMMAND, lambda *_: None)


class Identity(NamedTuple):
    """Two requests are the same if both their sessions and their digests are equal."""

    session: bytes
    digest: int  # of the request's contents (wire/digests.py)


class _NamedSession(ClientSession):
    """A session whose only command other processes may have sent too.

    So even if this process has sent nothing, the command may have been executed. Only a final
    refusal proves that it was not, because a node looks for a stored reply before it refuses.
    """

    @property
    def known(self) -> bool:
        """Whether the command was certainly not executed for any sender."""
        return self.dead  # set by a final refusal

    @property
    def resume(self) -> str | None:  # type: ignore[override]
        """The token with which a caller can ask for the command's outcome later. It is None if this
        process has not sent the command, or was always refused."""
        was_not_executed_for_this_process = super().known
        if was_not_executed_for_this_process:
            return None
        return super().resume


class FirstShard:
    """Limits the wait for shard 1, when a command for another shard looks for an earlier reply
    there.

    Once a request has waited for shard 1 in vain, no other request waits for it until it has
    answered again.
    """

    def __init__(self) -> None:
        self._is_down = False
        self._asking: set[asyncio.Task[Reply]] = set()

    async def reply(self, send: Callable[[], Coroutine[Any, Any, Reply]]) -> Reply | None:
        """Return the reply that `send` gets from shard 1, or None if that is down.

        While shard 1 is down, one request at a time runs in the background, to notice when it is
        back. Raises RefusedError.
        """
        if self._is_down and self._asking:  # a request is running in the background already
            return None
        task = asyncio.create_task(send())
        self._asking.add(task)
        task.add_done_callback(self._ended)
        if not self._is_down:
            await asyncio.wait([task], timeout=FIRST_SHARD_S)
            self._is_down = not task.done() or _is_unanswered(task)
        if self._is_down:
            return None
        return task.result()

    def _ended(self, task: asyncio.Task[Reply]) -> None:
        """Forget a finished request. If shard 1 has answered it, that shard is up again."""
        self._asking.discard(task)
        if not _is_unanswered(task):
            self._is_down = False


def _is_unanswered(task: asyncio.Task[Reply]) -> bool:
    """Return whether a finished request has failed to get a reply from the shard. That is so if it
    was cancelled or timed out, if the client's credential was refused, or if another cluster has
    replaced the shard."""
    if task.cancelled():
        return True
    error = task.exception()
    return isinstance(error, NoAnswerError) or is_shut_out(error)


async def send_idempotent(
    client: AsyncClient,
    identity: Identity,
    command: Command[Any],
    only_asks: bool,
    first_shard: FirstShard | None = None,
) -> Reply:
    """Send the only command of a named session, and return the reply.

    `only_asks` requires that the cluster already knows the session. If it does not, nothing is
    executed, and RefusedError SESSION_EXPIRED is raised. `first_shard` is an optional helper that
    stops waiting for shard 1 while that is down. It is used only for the commands of other shards.

    Raises RefusedError if the command was not executed, and NoAnswerError if the outcome is
    unknown. That error has no resume token (`resume`) if this call sent nothing.
    """
    routes = client._routes
    subjects = subjects_of(command.command[OPERATION_AT:])  # the names that decide its shard
    if routes.map is None and clock() >= routes.unsharded_until:
        await _read_map(client)
    if routes.map is None:
        reply = await _send(client, routes.home, identity, command, only_asks)
        if not is_moved(reply):
            return reply
        await _read_map(client)  # the cluster has just become a shard

    slot = FIRST_SHARD  # a number after the real slots, for commands that the first shard serves
    if subjects:
        slot = slot_of(subjects[0])
    if slot >= SLOTS:  # the command has no real slot, so it stays in the plain session
        return await _send(client, routes.owner_of(FIRST_SHARD), identity, command, only_asks)

    # Soon after the sharding, the plain session at shard 1 may have an earlier reply.
    if routes.map and clock() < routes.sharded_at + TRANSITION_S and 1 not in routes.map.lost:
        ask_shard_1 = functools.partial(
            _send, client, routes.nodes_of(1), identity, _DUMMY_COMMAND, only_asks, command.wait_s
        )
        earlier: Reply | None  # None if shard 1 is down
        try:
            if first_shard is None or routes.map.owner_of(slot) == 1:
                earlier = await ask_shard_1()
            else:
                earlier = await first_shard.reply(ask_shard_1)
            if earlier is not None and not is_moved(earlier):  # the dummy's own reply is MOVED
                return earlier
        except RefusedError as error:
            # If shard 1 does not know the plain session, it has no earlier reply: continue below.
            if error.code != ErrorCode.SESSION_EXPIRED:
                raise

    # The slot session's id is the plain one, with its first bytes replaced to name the slot.
    in_slot = identity._replace(session=slot_session(slot, identity.session[HOME_BYTES:]))
    return await _send_to_owner(client, in_slot, command, only_asks, subjects)


async def _read_map(client: AsyncClient) -> None:
    """Read the map of shards into the client's routes. If there is none, the client assumes for the
    next LOOK_S that the cluster is unsharded."""
    routes = client._routes
    asked_at = clock()
    try:
        await client._route(client._router().find_map())
    except NoAnswerError as error:
        # The caller's idempotent command fails with this error. That command's outcome is unknown,
        # because another process may have sent it.
        raise NoAnswerError(str(error), known=False, problem=error.problem) from None
    routes.unsharded_until = asked_at + LOOK_S  # ignored if there is a map


async def _send_to_owner(
    client: AsyncClient,
    identity: Identity,
    command: Command[Any],
    only_asks: bool,
    subjects: list[Subject],
) -> Reply:
    """Send the command to the shard that owns its first subject (a name or slot), and follow MOVED
    to any new owner. With `only_asks`, the shard must already know the session, or it refuses the
    command."""
    router = client._router()
    # The router's methods return the requests that find a shard, and `client._route` runs them.
    nodes = await client._route(router.owner(slot_of(subjects[0])))
    while True:
        try:
            return await _send(client, nodes, identity, command, only_asks)
        except RaftnetError as error:
            if not client._routes.should_follow(error):
                raise
        try:
            nodes = await client._route(router.follow(subjects, nodes))
        except NoAnswerError as error:
            # This process got MOVED, but another one may have had the command executed.
            raise NoAnswerError(
                f"the request timed out (outcome unknown): {error.problem}",
                known=False,
                resume=f"{identity.session.hex()}:1",  # the session's only command has the number 1
                problem=error.problem,
            ) from None


async def _send(
    client: AsyncClient,
    nodes: Nodes,
    identity: Identity,
    command: Command[Any],
    only_asks: bool,
    earlier_wait_s: float = 0.0,
) -> Reply:
    """Send the command to the shard `nodes`, repeat it every REPEAT_S, and return the reply.

    With `only_asks`, the shard must already know the session, or it refuses the command.

    Another process may have sent a command in this session that waits for messages.
    `earlier_wait_s` is the length of that wait, and extends the time limit.
    """
    link = client._for_this_loop.at(nodes)
    wait_s = max(command.wait_s, earlier_wait_s)
    # Borrow a CallSlot, the state of one call on the connection, and put the named session into it.
    # The CallSlot's usual session is restored below, or the next call would have to open a new one.
    call_slot = link.take()
    own_session = call_slot.session
    # `late` forbids the command to open the session, which must therefore exist at the shard.
    call_slot.session = _NamedSession(
        identity.session, request_ids=call_slot.ids, late=only_asks, digest=identity.digest
    )
    call_slot.session.submit(command.command)
    future = link.begin(call_slot, call_slot.session, wait_s + client.timeout_s, waits=wait_s > 0)
    try:
        while True:
            done, _ = await asyncio.wait([future], timeout=REPEAT_S)
            if done:
                break
            link.repeat(call_slot)
        await future  # raises the call's error, if any
        return call_slot.reply()
    except RefusedError as error:
        # A cluster that knows no digests takes every request with one for a late request.
        if error.code == ErrorCode.SESSION_EXPIRED and not only_asks:
            raise RefusedError(ErrorCode.UNKNOWN_KIND, TOO_OLD_MEANING) from error
        raise
    finally:
        call_slot.session = own_session
        link.give_back(call_slot)


class IdempotentClient(AsyncClient):
    """A client that sends at most one command, by passing it to the function `perform`.

    It has the methods of an AsyncClient, and passes reads on to `client`. A call that needs several
    commands, or a connection of its own, raises MalformedError before anything is done.
    """

    def __init__(
        self, client: AsyncClient, perform: Callable[[Command[Any]], Awaitable[Any]]
    ) -> None:
        # No super().__init__: this client owns nothing that must be closed. So the attributes that
        # the inherited methods need are set here, mostly to those of `client`.
        self._client = client
        self._perform_once = perform
        self._command_counter = itertools.count()  # lets `_send` refuse a second command
        self.servers = client.servers
        self._nodes = client._nodes
        self._timeout_s = client.timeout_s
        self._links = None  # this client has no connections of its own
        self._client_state = ClientState(client._nodes)
        self._routes = client._routes
        self._client_state.routes = client._routes
        # A state's `client` later acknowledges the leased messages. Use the same one as `client`
        # does, because this IdempotentClient sends only one command.
        self._client_state.client = client._client_state.client
        self._caller_state = CallerState(self._client_state)

    def queue(self, name: str = "default") -> IdempotentQueue:
        """Return the queue of that name."""
        return IdempotentQueue(self, name)

    @property
    def _caller(self) -> CallerState:  # type: ignore[override]
        """The state of the calling task. This client has only one caller."""
        return self._caller_state

    @property
    def _for_this_loop(self) -> Links:
        """Raise MalformedError. In an AsyncClient, this returns the connections. Only calls that
        take several requests, such as streams, use them directly."""
        raise _refusal("this operation")

    async def _ask(self, question: Question[Any]) -> Any:
        return await self._client._ask(question)

    async def _send(self, request: Command[Any]) -> Any:
        """Run the client's only command. Raises RaftnetError for a second one."""
        commands_sent = next(self._command_counter)
        if commands_sent > 0:
            raise RaftnetError(
                "bug in raftnet: two commands were sent with one idempotency key; "
                "only the first was executed"
            )
        try:
            return await self._perform_once(request)
        except RefusedError as error:
            if error.status != Status.FORBIDDEN:
                raise
            raise explained(error, request, self._nodes) from None


def _refusal(operation: str) -> MalformedError:
    return MalformedError(
        f"{operation} takes several requests, but an idempotency key covers only one: omit the key"
    )


def _refused(operation: str) -> Any:
    """Return a property that raises MalformedError. It replaces a method that would send several
    requests, because an idempotency key covers only one. `operation` names the method in the
    error."""

    def refuse(_: object) -> NoReturn:
        raise _refusal(operation)

    return property(refuse)


class IdempotentQueue(AsyncQueue):
    """A queue of an IdempotentClient.

    A wait for messages must be a single command here. So it ends after at most
    dequeues.WAIT_PIECE_S, or earlier if the process that last sent the command exits.
    """

    async def dequeue(  # type: ignore[override]
        self, wait_s: Time = 0.0, lease_s: Time | None = None
    ) -> Message | AsyncLeasedMessage | None:
        """Take one message, like Queue.dequeue."""
        messages: list[Message] | list[AsyncLeasedMessage]
        if lease_s is None:
            messages = await self.dequeue_many(1, wait_s)
        else:
            messages = await self.lease(lease_s, 1, wait_s)
        if not messages:
            return None
        return messages[0]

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
        """Lease messages, like Queue.lease. A repeated request omits the messages whose lease has
        ended since. Raises MalformedError for `batch_groups`."""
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
    """Return `wait_s` in seconds, limited to the longest wait of a single command."""
    return min(to_seconds(wait_s, "wait_s"), dequeues.WAIT_PIECE_S)
