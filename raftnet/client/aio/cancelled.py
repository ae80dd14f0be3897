"""CancelledCalls: keeps cancelled calls from losing messages, and runs the library's internal
commands, such as those that return messages.

A cancelled dequeue or lease stays in flight and is parked for PARK_S. The next call for the same
messages adopts it, so a loop with a timeout around each dequeue keeps its place and sends nothing.
If no such call comes, the wait is ended and any messages go back to their queue.

To end a wait, its request is sent again on a second connection, which is then half-closed. The node
cancels the request or returns the stored reply (protocol.md, Connections). No reply is lost, other
calls continue, and nodes of every version support this.
"""

import asyncio
import contextlib
from collections.abc import Coroutine, Iterable
from typing import Any, NamedTuple

from raftnet.client.aio.link import AsyncLink
from raftnet.client.aio.slots import CallSlot
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls import returns
from raftnet.client.calls.routing import Router
from raftnet.client.calls.state import CallerState, ClientState
from raftnet.client.calls.steps import (
    OPERATION_AT,
    PAUSE,
    Command,
    Question,
    Result,
    Steps,
    follow,
    result_of,
)
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Read
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import RESEND_S
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire import commands
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation

PARK_S = 0.2        # how long a cancelled call can be adopted


class _Parked(NamedTuple):
    slot: CallSlot
    until: float            # by `clock`: when parking ends


class CancelledCalls:
    """The cancelled calls of one link, which it creates. `give_up_s` limits returning messages.
    A client has one for each shard; `home` is that of the cluster which it was given."""

    def __init__(self, client_state: ClientState, nodes: Nodes, give_up_s: float,
                 home: "CancelledCalls | None" = None) -> None:
        self.shards: dict[Nodes, CancelledCalls] = {nodes: self} if home is None else home.shards
        self._client_state = client_state
        self.link = AsyncLink(nodes, self._on_abandoned)
        self._nodes = nodes
        self._give_up_s = give_up_s
        self.parked: dict[int, _Parked] = {}        # by slot number, oldest first
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[Any]] = set()
        self.internal: set[int] = set()        # slot numbers of internal commands
        self._park_s = PARK_S

    def at(self, nodes: Nodes) -> "CancelledCalls":
        """Return the one for that shard, creating it if necessary."""
        found = self.shards.get(nodes)
        if found is None:
            found = self.shards[nodes] = CancelledCalls(self._client_state, nodes, self._give_up_s,
                                                        self)
            found._park_s, found.link.is_closed = self._park_s, self.link.is_closed
        return found

    # --- cancelling a call

    def abandon(self, slot: CallSlot, future: "asyncio.Future[CallSlot]") -> None:
        """Take over the slot of a command whose caller was cancelled."""
        if self.link.loop.is_closed():      # nothing can be sent any more
            return
        if future.done() and not future.cancelled():
            if future.exception() is not None:
                self.link.discard(slot)
                return
            slot = future.result()          # the answer had already arrived
        slot.future = None
        request, session = slot.request, slot.session
        assert request is not None
        if not returns.takes(request.command):
            slot.request = None             # it may still be executed, as documented
        if not session.unanswered:
            self._on_abandoned(slot, None)
        elif session.known:                 # it was never sent, or always refused
            self.link.discard(slot)
        elif slot.request is not None:
            self._park(slot)

    def _park(self, slot: CallSlot) -> None:
        self.parked[slot.number] = _Parked(slot, clock() + self._park_s)
        if self._timer is None:
            self._timer = self.link.loop.call_later(self._park_s, self._on_timer)

    # --- adopting a parked call

    def adopt(self, request: Command,
              limit_s: float) -> "tuple[CallSlot, asyncio.Future[CallSlot]] | None":
        """Return a parked slot whose request suits this one, and a future for its answer. Returns
        None if there is no such slot."""
        if request.marked is None or not returns.takes(request.command):
            return None
        now = clock()
        for slot, _ in self.parked.values():
            earlier = slot.request
            assert earlier is not None
            if not returns.can_adopt(request, earlier):
                continue
            if not slot.session.unanswered:
                future = slot.future = self.link.loop.create_future()
                future.set_result(slot)
            elif slot.waits and slot.deadline <= now + limit_s:
                future = self.link.expect(slot, slot.deadline - now)
            else:
                continue
            del self.parked[slot.number]
            return slot, future
        return None

    # --- answers to abandoned calls

    def _on_abandoned(self, slot: CallSlot, error: RaftnetError | None) -> None:
        if error is not None:
            self.parked.pop(slot.number, None)
            if slot.request is not None and not slot.session.known:
                self._report_unknown([slot], str(error))
            self.link.discard(slot)
        elif not _payload(slot) or slot.request is None:
            self.parked.pop(slot.number, None)
            self.link.give_back(slot)
        elif not self._hand_over(slot):
            self._park(slot)

    def _hand_over(self, slot: CallSlot) -> bool:
        """Pass the messages to a call that waits for the same, and park that call's request."""
        assert slot.request is not None
        for other in self.link.in_flight.values():
            future, request = other.future, other.request
            if (future is None or future.done() or request is None
                    or not returns.can_adopt(request, slot.request)):
                continue
            self.parked.pop(slot.number, None)
            future.set_result(slot)
            other.future = None
            self._park(other)
            return True
        return False

    # --- parked calls that nobody adopted

    def _on_timer(self) -> None:
        self._timer, now = None, clock()
        soon = now + self._park_s / 4   # include calls parked at about the same time
        waiting = []
        for slot, until in list(self.parked.values()):
            if until > soon:
                continue
            if not slot.session.unanswered:
                del self.parked[slot.number]
                self.start(self._put_back(slot))
            elif slot.waits or slot.number not in self.link.in_flight:
                del self.parked[slot.number]
                waiting.append(slot)
            else:                               # its answer is on the way
                self.parked[slot.number] = _Parked(slot, now + PARK_S)
        if waiting:
            self.start(self._end_waits(waiting))
        if self.parked:
            until = min([parked.until for parked in self.parked.values()])
            self._timer = self.link.loop.call_later(max(0.0, until - now), self._on_timer)

    def start(self, work: Coroutine[Any, Any, Result]) -> asyncio.Task[Result]:
        """Start a task that closing the client waits for."""
        task = self.link.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _end_waits(self, slots: list[CallSlot]) -> None:
        """Make the node cancel these waiting requests, or return their results."""
        link = self.link
        other = AsyncLink(self._nodes, half_close=True)
        other.search.target = link.address or None
        link.has_moved_calls = True
        futures = []
        for slot in slots:
            link.in_flight.pop(slot.number, None)
            link.forget_sent(slot)
            futures.append(other.begin(slot, slot.session, RESEND_S, waits=True))
        try:
            errors = await asyncio.gather(*futures, return_exceptions=True)
        except asyncio.CancelledError:
            self._report_unknown([slot for slot in slots if slot.session.unanswered], "timed out")
            raise
        finally:
            other.close()
        for slot, error in zip(slots, errors, strict=True):
            slot.future = None
            self._on_abandoned(slot, error if isinstance(error, RaftnetError) else None)

    async def _put_back(self, slot: CallSlot) -> None:
        """Return the messages in the slot's reply to their queue."""
        request, payload = slot.request, _payload(slot)
        assert request is not None
        self.link.give_back(slot)
        try:
            await follow(returns.give_back(request, payload), self.run_internal)
        except (RaftnetError, asyncio.CancelledError) as error:
            if request.command[OPERATION_AT] == Operation.DEQUEUE:      # a lease expires anyway
                self._report([request], "removed messages that could not all be returned to the "
                             f"queue: {error or 'timed out'}", commands.decode_messages(payload))
            if not isinstance(error, RaftnetError):
                raise

    # --- internal commands

    async def run_internal(self, command: Command, limit_s: float | None = None) -> Any:
        """Run a command at its shard and return its result. `end_calls` does not interrupt it."""
        limit_s = self._give_up_s if limit_s is None else limit_s
        router = Router(CallerState(self._client_state), limit_s, limit_s)
        return await follow(router.send(command), lambda request: self.at(
            request.nodes or self._nodes)._run(request, limit_s + request.wait_s))

    async def _run(self, request: Command | Question, limit_s: float) -> Any:
        """Run one request of an internal command on this link."""
        if isinstance(request, Question) and request.kind == PAUSE:
            return await asyncio.sleep(request.wait_s)
        link = self.link
        slot = link.take()
        self.internal.add(slot.number)
        try:
            if isinstance(request, Question):
                read: Any = Read(request.kind, request.body, request.reply_kind, slot.next_id())
                await link.begin(slot, read, limit_s)
                found = request.read(CallerState(self._client_state), read.answer)
            else:
                slot.session.submit(request.command)
                await link.begin(slot, slot.session, limit_s)
                found = result_of(request, slot.reply())
        except BaseException:
            link.discard(slot)
            raise
        finally:
            self.internal.discard(slot.number)
        link.give_back(slot)
        return found

    def run_in_background(self, operation: Command | Steps) -> asyncio.Task[None]:
        """Run commands in their own task, each for at most END_S, even if the caller is
        cancelled."""
        return self.start(self.run_quietly(operation))

    async def run_quietly(self, operation: Command | Steps) -> None:
        """Run commands, each for at most END_S, and ignore their errors."""
        with contextlib.suppress(RaftnetError):
            await follow(operation, lambda command: self.run_internal(command, END_S))

    # --- reporting lost messages

    def _report_unknown(self, slots: list[CallSlot], why: str) -> None:
        taken = [slot.request for slot in slots if slot.request is not None
                 and slot.request.command[OPERATION_AT] == Operation.DEQUEUE]
        if taken:
            self._report(taken, f"may have removed messages; if so, they are lost: {why}")

    def _report(self, requests: list[Command], text: str,
                messages: Iterable[tuple[int, bytes]] = ()) -> None:
        """Call the event loop's exception handler, which logs the problem by default."""
        queues = ", ".join(sorted({returns.queue_of(request.command) for request in requests}))
        self.link.loop.call_exception_handler({
            "message": f"raftnet: a cancelled dequeue ({queues}) {text}",
            "messages": list(messages)})

    # --- closing

    def end_calls(self) -> None:
        """Fail the program's calls in flight. Dequeues and leases among them are parked."""
        for slot in list(self.link.in_flight.values()):
            future, exchange = slot.future, slot.exchange
            if future is None or future.done() or slot.number in self.internal:
                continue
            if exchange.known:
                error = NoAnswerError("the client was closed during the call", True)
            elif slot.request is not None and returns.takes(slot.request.command):
                error = NoAnswerError("the client was closed during the call", True)
                slot.future = None
                self._park(slot)
            else:
                error = NoAnswerError("the client was closed during the call; the request may have "
                                      "been executed (outcome unknown)", False, exchange.resume)
            future.set_exception(error)
            if slot.streaming:
                future.exception()          # mark as retrieved: the caller checks it later

    async def settle(self) -> None:
        """End all parked calls now, and wait until their messages are returned."""
        self._park_s = 0.0
        await asyncio.sleep(0)          # let ending consumer loops return their messages
        while self.parked or self._tasks:
            self.parked = {slot.number: _Parked(slot, 0.0) for slot, _ in self.parked.values()}
            if self._timer is not None:
                self._timer.cancel()
            self._on_timer()
            if self._tasks:
                await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(0.001)

    def close(self) -> None:
        """Cancel the remaining work of all shards, which reports any messages that may be lost."""
        for each in self.shards.values():
            if each._timer is not None:
                each._timer.cancel()
            for task in each._tasks:
                task.cancel()
            each.link.close()

    async def wait_closed(self) -> None:
        """Wait until the tasks that `close` cancelled have made their reports."""
        if tasks := [task for each in self.shards.values() for task in each._tasks]:
            await asyncio.wait(tasks)


def _payload(slot: CallSlot) -> bytes:
    """Return the encoded messages in the slot's reply, or b"" if it has none."""
    results = slot.reply().results
    if not results:
        return b""
    status, payload = results[0]
    return payload if status == Status.OK else b""
