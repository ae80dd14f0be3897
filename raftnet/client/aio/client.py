"""`AsyncClient`, the asyncio face of the client library; its queues are in queue.py.

Rules: what the calls ask and give is defined in calls/, without I/O; here it is performed, over the
line that all of them share. A call has a lane of it until it is answered. A call that is cancelled
leaves its lane to the spares.
"""

import asyncio
import contextlib
import time
import weakref
from collections.abc import AsyncIterator, Awaitable, Callable
from typing import TYPE_CHECKING, Any, Self

from raftnet.client import client
from raftnet.client.aio.cancelled import CancelledCalls
from raftnet.client.aio.connection import IdleConnections, ask_node
from raftnet.client.aio.link import AsyncLink
from raftnet.client.aio.locks import AsyncLeadership, AsyncLock
from raftnet.client.aio.methods import absent, awaited, in_thread, iterated
from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.aio.slots import CallSlot
from raftnet.client.aio.watching import AsyncWatching
from raftnet.client.base import ClientBase
from raftnet.client.calls.state import Known, Shared
from raftnet.client.calls.steps import (
    Command,
    Given,
    Items,
    Operation,
    Question,
    result_of,
)
from raftnet.client.client import Client
from raftnet.client.core import forks
from raftnet.client.core.clocks import session_clock
from raftnet.client.core.endpoint import Endpoint, endpoint_of
from raftnet.client.core.exchange import Read
from raftnet.client.core.nodes import NO_SERVER, Nodes
from raftnet.client.core.resume import Resume, Resumed
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.times import Time
from raftnet.client.watching import named
from raftnet.errors import MalformedError, NoAnswerError, RaftnetError
from raftnet.wire import commands
from raftnet.wire.requests import MemberStatus


class _TaskState(Known):
    """What each task has for itself."""

    def __init__(self, shared: Shared) -> None:
        super().__init__(shared)
        # What was begun and comes before the next call: streams, messages that are given back.
        self.unsettled: list[Callable[[], Awaitable[object]]] = []


class AsyncClient(ClientBase):
    """A client of one cluster for asyncio, and an asynchronous context manager:

        async with AsyncClient(["10.0.0.1:5001", "10.0.0.2:5001"]) as client:
            await client.queue("jobs").enqueue("hello")

    messages            queue (see AsyncQueue), queues; ack, nack, extend for leased ones
    keys                kv_get, kv_put, kv_cas, kv_delete, kv_list; watch
    one at a time       lock, leadership
    all or nothing      execute
    the cluster         members, leader_status, status, statistics, log
    to operate it       add, remove, transfer, set_members, snapshot, backup
    after no answer     resume_token, keep_replies, forget_token

    It has the methods, arguments and guarantees of Client, which help(Client) explains. What
    returns an Awaitable is awaited, and what returns an AsyncIterator is for `async for`. All calls
    share a connection, also those that wait. What is said of a thread holds for a task here. Only a
    blocking client has keys as a dict (`kv`) and pools of processes (`work`): blocking() gives one.

    A call that is cancelled, as by asyncio.timeout, ends at once. What it was to change may happen
    still; `resume_token` asks. A message that a cancelled dequeue or lease was given goes to this
    client's next call for the same, or back: to its old place after a lease, else in front of the
    queue, under a new id. Where not even that can be done, the event loop's exception handler is
    told, which logs it.

    A client belongs to the event loop that uses it first, until that is closed. The child of a fork
    may use it in an event loop of its own.
    """

    _leased_type = AsyncLeasedMessage

    def __init__(self, servers: list[str] | str | Endpoint | None = None,
                 timeout_s: Time | None = None, redirect: bool = True, resume: Resume | None = None,
                 nobody: Callable[[str], None] | None = None,
                 redirected: Callable[[str], None] | None = None) -> None:
        super().__init__(Nodes(endpoint_of(servers, redirect), nobody, redirected), timeout_s,
                         resume)
        if not self.servers:
            raise MalformedError(NO_SERVER)
        self._cancelled: CancelledCalls | None = None
        self._idle_connections: IdleConnections | None = None       # for questions to one node
        self._taskless_state = _TaskState(self._shared)       # what is known where no task runs
        self._task_states: weakref.WeakKeyDictionary[asyncio.Task[Any], _TaskState] = (
            weakref.WeakKeyDictionary())
        self._newest_task: Callable[[], asyncio.Task[Any] | None] = lambda: None
        self._newest_state = self._taskless_state

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    def __del__(self) -> None:
        cancelled = self.__dict__.get("_cancelled")
        if cancelled is not None and cancelled.link.forks == forks.count:
            with contextlib.suppress(RuntimeError):     # the loop is closed
                cancelled.link.loop.call_soon_threadsafe(cancelled.close)

    async def close(self) -> None:
        """End all calls that are under way, put back what cancelled ones have taken, and end the
        sessions and the connection, in bounded time."""
        if self._idle_connections is not None:
            self._idle_connections.close()
        if self._cancelled is None:
            return
        cancelled, self._cancelled = self._for_this_loop, None
        cancelled.end_calls()
        with contextlib.suppress(TimeoutError):
            try:
                async with asyncio.timeout(min(client.CLOSE_S, self._timeout_s)):
                    await cancelled.settle()
                    await _end_sessions(cancelled.link)
            finally:
                cancelled.close()
                await cancelled.wait_closed()

    def keep_replies(self) -> None:
        """Let the cluster keep the replies until the sessions expire, 10 minutes: whoever lost the
        newest one can ask again (`resume_token`)."""
        if self._cancelled is not None:
            self._cancelled.link.leave_sessions()

    def keep_connections(self) -> None:
        """Keep the connections of questions to single nodes open, for a program that asks often."""
        self._idle_connections = self._idle_connections or IdleConnections()

    def blocking(self) -> Client:
        """A blocking client of the same cluster, to be closed by the caller."""
        endpoint = self.endpoint
        return Client(endpoint.at(self.known_nodes) if endpoint.redirect else endpoint,
                      None if self._nodes.timeouts.follows else self._timeout_s)

    # --- the methods of Client

    def queue(self, name: str = "default") -> AsyncQueue:
        """The queue of that name (1 to 255 bytes); it exists while it holds messages."""
        return AsyncQueue(self, name)

    queues = awaited(Client.queues)
    queues_page = awaited(Client.queues_page)
    execute = awaited(Client.execute)

    ack = awaited(Client.ack)
    nack = awaited(Client.nack)
    extend = awaited(Client.extend)

    kv_get = awaited(Client.kv_get)
    kv_put = awaited(Client.kv_put)
    kv_cas = awaited(Client.kv_cas)
    kv_delete = awaited(Client.kv_delete)
    kv_list = iterated(Client.kv_list)
    kv_page = awaited(Client.kv_page)
    kv_time_left_ms = awaited(Client.kv_time_left_ms)

    def watch(self, key: str | bytes | None = None, *, prefix: str | bytes | None = None,
              queue: str | None = None, from_index: int = 0, local: str | None = None,
              say: Callable[[str], None] | None = None) -> AsyncWatching:
        """What changes, as it happens, for a loop without an end:

            async with client.watch("colour") as events:
                async for event in events:
                    print(event.type, event.text)       # put blue

        Of a key (first as it is), of all keys with a `prefix`, or the size of a `queue`. With
        `from_index`, the index of an earlier event, what followed that comes first. `say` gets a
        line when the watch is interrupted, and when it goes on."""
        what, name = named(key, prefix, queue)
        return AsyncWatching(self, what, name, from_index, local, say or _say_nothing)

    if not TYPE_CHECKING:
        kv = absent("only a blocking client has keys as a dict, as kv[key] can't be awaited: "
                    "use `await client.kv_get(key)`, kv_put, kv_delete, kv_list")

    # --- one at a time

    def lock(self, name: str | bytes, ttl_s: Time = 10.0,
             wait_s: Time | None = None) -> AsyncLock:
        """A lock for an `async with`, of which one program, and one task in it, has one at a time:

            async with client.lock("report") as lock:
                await write_report(lock.number)

        It is the key of that name, and the same lock as that of a blocking client. The next one
        gets it at the end of the block, or `ttl_s` after the program died. `wait_s`: wait no
        longer, and raise LockError. So does the end of the block where the lock was lost before,
        because the event loop or the network stood still for `ttl_s`. What must not be harmed even
        then checks `lock.number`, or `lock.condition`: help("raftnet.client.aio.locks")."""
        return AsyncLock(self, name, ttl_s, wait_s)

    def leadership(self, key: str | bytes, ttl_s: Time = 10.0,
                   wait_s: Time | None = None) -> AsyncLeadership:
        """The same for long: the program that leads, of several, until it ends, or `lost` is set,
        which is an asyncio.Event.

            async with client.leadership("scheduler") as leader:    # the others wait here
                while not leader.lost.is_set():
                    ...
        """
        return AsyncLeadership(self, key, ttl_s, wait_s)

    # --- the cluster

    log = iterated(Client.log)
    status = awaited(Client.status)
    leader_status = awaited(Client.leader_status)
    statistics = awaited(Client.statistics)

    async def members(self) -> list[MemberStatus]:
        """All members as the leader sees them."""
        return (await self.leader_status()).members

    add = in_thread(Client.add)
    remove = in_thread(Client.remove)
    transfer = in_thread(Client.transfer)
    set_members = in_thread(Client.set_members)
    snapshot = in_thread(Client.snapshot)
    backup = in_thread(Client.backup)

    # --- where a call is made

    @property
    def _for_this_loop(self) -> CancelledCalls:
        """With the line of this event loop."""
        cancelled = self._cancelled
        if (cancelled is None or cancelled.link.loop is not asyncio.get_running_loop()
                or cancelled.link.forks != forks.count):
            return self._move_to_this_loop(cancelled)
        return cancelled

    def _move_to_this_loop(self, old: CancelledCalls | None) -> CancelledCalls:
        if old is not None and old.link.belongs_to_other_loop:
            raise MalformedError("this AsyncClient is used by another event loop: make one for "
                                 "each loop, or close that loop first")
        cancelled = self._cancelled = CancelledCalls(self._nodes, self._timeout_s)
        self._nodes.awaited = cancelled.link.awaited
        return cancelled

    @property
    def _known(self) -> _TaskState:        # type: ignore[override]
        try:
            task = asyncio.current_task()
        except RuntimeError:
            return self._taskless_state
        if task is None:
            return self._taskless_state
        if self._newest_task() is not task:
            known = self._task_states.get(task)
            if known is None:
                known = self._task_states[task] = _TaskState(self._shared)
            self._newest_task, self._newest_state = weakref.ref(task), known
        return self._newest_state

    async def _settle(self) -> None:
        """What this task has begun comes before what it asks for now."""
        for settle in list(self._known.unsettled):
            await settle()

    # --- performing operations (calls/)

    def _perform(self, operation: Operation) -> Any:
        """What gives the operation's result, when it is awaited."""
        kind = type(operation)
        if kind is Command:
            return self._send(operation)        # type: ignore[arg-type]
        if kind is Question:
            return self._ask(operation)         # type: ignore[arg-type]
        return self._follow(operation)

    async def _follow(self, operation: Any) -> Any:
        try:
            request = next(operation)
            while True:
                try:
                    found = await (self._send if type(request) is Command else self._ask)(request)
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(found)
        except StopIteration as end:
            return end.value

    async def _iterate(self, operation: Given) -> AsyncIterator[Any]:
        """What the operation gives, as it comes."""
        try:
            request = next(operation)
            while True:
                if type(request) is Items:
                    for item in request.items:
                        yield item
                    request = next(operation)
                    continue
                try:
                    found = await self._perform(request)        # type: ignore[arg-type]
                except RaftnetError as error:
                    request = operation.throw(error)
                else:
                    request = operation.send(found)
        except StopIteration:
            return

    async def _send(self, request: Command) -> Any:
        """What a command gives, under the session of a lane."""
        cancelled, known, shared = self._for_this_loop, self._known, self._shared
        if known.unsettled:
            await self._settle()
        command, _, wait_s, marked = request
        if marked is None:
            marked = command
        limit_s = wait_s + self._timeout_s
        link, resumed, sent = cancelled.link, None, time.time()
        adopted = (cancelled.adopt(request, limit_s) if cancelled.parked and not shared.resumed
                   else None)
        if adopted is not None:
            slot, caller = adopted
            session = slot.session
            known.newest = session.session, session.next_sequence - 1, marked, sent
        else:
            slot = link.take()
            if shared.resumed:
                resumed = self._resume(link, slot, marked)
                sent = sent if resumed is None else resumed.sent
            session = slot.session
            known.newest = session.session, session.next_sequence, marked, sent
            session.submit(command)
            caller = link.begin(slot, session, limit_s, wait_s > 0)
        slot.request = request
        try:
            slot = await caller             # a spare may have brought it
            found = result_of(request, slot.reply())
        except MalformedError as error:
            # the session is not used again: the next request would acknowledge that reply
            link.discard(slot)
            if resumed is None:
                raise
            raise shared.keep_resumed(resumed, error) from error
        except RaftnetError:
            if slot.caller is not caller:   # the client was closed, and takes care of it
                pass
            elif slot.session.unanswered:
                link.discard(slot)
            else:                           # the command was answered so: all is well
                link.give_back(slot)
            raise
        except BaseException:
            cancelled.abandon(slot, caller)
            raise
        slot.used = session_clock()
        link.give_back(slot)
        return found

    def _resume(self, link: AsyncLink, slot: CallSlot, marked: bytes) -> Resumed | None:
        """Give the lane the session of the earlier request, if no other call took that."""
        try:
            taken = self._shared.take_resumed(marked, slot.ids)
        except MalformedError:
            link.give_back(slot)
            raise
        if taken is None:
            return None
        resumed, slot.session = taken
        return resumed

    async def _ask(self, question: Question) -> Any:
        """What a question gives."""
        kind, body, reply_kind, read, address, of_leader, wait_s = question
        known, limit_s = self._known, wait_s + self._timeout_s
        if address is None:
            link = self._for_this_loop.link
            if known.unsettled:
                await self._settle()
            slot = link.take()
            exchange = Read(kind, body, reply_kind, slot.next_id(), of_leader)
            try:
                await link.begin(slot, exchange, limit_s)
            finally:
                link.in_flight.pop(slot.number, None)
                link.give_back(slot)
            return read(known, exchange.answer)         # type: ignore[arg-type]
        nodes = self._nodes
        way = nodes.way_to(address)
        try:
            reply = await ask_node(nodes.endpoint.only(way), kind, body, reply_kind, limit_s,
                                   self._idle_connections)
        except NoAnswerError as error:
            nodes.not_reached(way, str(error))
            if nodes.way_to(address) == way:
                raise
            reply = await ask_node(nodes.endpoint.only(nodes.way_to(address)), kind, body,
                                   reply_kind, limit_s, self._idle_connections)
        return read(known, reply)


def _say_nothing(_: str) -> None:
    """For whoever wants no texts."""


async def _end_sessions(link: AsyncLink) -> None:
    """Tell the leader that they are done, where a connection is there."""
    callers = []
    if not link.is_connected:
        return
    for slot in link.used_sessions():
        slot.session.submit(commands.encode_close())
        callers.append(link.begin(slot, slot.session, client.CLOSE_S))
    # a session that is not closed expires by itself
    await asyncio.gather(*callers, return_exceptions=True)
