"""What goes on without a caller. Calls whose callers were cancelled: no message is lost with them.
Commands of the library's own, such as those that give messages back.

A dequeue or lease goes on without its caller. For a moment the next call that asks for the same may
have it, and what it brings: a loop with a time limit around each dequeue keeps its place that way,
and sends nothing. After that its wait is ended, and messages that came go back to their queue.

To end a wait, its request is sent again on another connection, on which nothing follows: then the
node cancels it, or gives the reply that is kept (protocol.md, Connections). So no reply is lost on
the way, the other calls go on, and each version of a node knows it.
"""

import asyncio
import contextlib
from collections.abc import Coroutine, Iterable
from typing import Any, NamedTuple

from raftnet.client.aio.link import Line
from raftnet.client.aio.slots import Lane
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls import returns
from raftnet.client.calls.steps import OPERATION_AT, Command, result_of
from raftnet.client.core.clocks import clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import RESEND_S
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire import commands
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation

SPARE_S = 0.2           # for the next call to come


class _Spare(NamedTuple):
    lane: Lane
    until: float            # by the clock: then it is ended


class Spares:
    """Those of one line, which it makes. `give_up_s`: for a request that puts something back."""

    def __init__(self, nodes: Nodes, give_up_s: float) -> None:
        self.line = Line(nodes, self._forsaken)
        self._nodes = nodes
        self._give_up_s = give_up_s
        self.lanes: dict[int, _Spare] = {}          # by slot, the oldest first
        self._timer: asyncio.TimerHandle | None = None
        self._tasks: set[asyncio.Task[None]] = set()
        self._own: set[int] = set()         # slots of the library's own commands
        self._spare_s = SPARE_S

    # --- the caller goes

    def leave(self, lane: Lane, caller: "asyncio.Future[Lane]") -> None:
        """The caller of a command was cancelled."""
        if self.line.loop.is_closed():      # and nothing can be done any more
            return
        if caller.done() and not caller.cancelled():
            if caller.exception() is not None:
                self.line.discard(lane)
                return
            lane = caller.result()          # the answer was there
        lane.caller = None
        request, session = lane.request, lane.session
        assert request is not None
        if not returns.takes(request.command):
            lane.request = None             # it may happen still, as the caller must expect
        if not session.unanswered:
            self._forsaken(lane, None)
        elif session.known:                 # it was never sent, or always refused
            self.line.discard(lane)
        elif lane.request is not None:
            self._keep(lane)

    def _keep(self, lane: Lane) -> None:
        self.lanes[lane.slot] = _Spare(lane, clock() + self._spare_s)
        if self._timer is None:
            self._timer = self.line.loop.call_later(self._spare_s, self._look)

    # --- another one comes

    def adopt(self, request: Command,
              limit_s: float) -> "tuple[Lane, asyncio.Future[Lane]] | None":
        """A lane that brings what the call asks for, or has it, and the call's future for that;
        None where there is none."""
        if request.marked is None or not returns.takes(request.command):
            return None
        now = clock()
        for lane, _ in self.lanes.values():
            its = lane.request
            assert its is not None
            if not returns.suits(request, its):
                continue
            if not lane.session.unanswered:
                caller = lane.caller = self.line.loop.create_future()
                caller.set_result(lane)
            elif lane.waits and lane.deadline <= now + limit_s:
                caller = self.line.expect(lane, lane.deadline - now)
            else:
                continue
            del self.lanes[lane.slot]
            return lane, caller
        return None

    # --- an answer comes, and nobody waits for it

    def _forsaken(self, lane: Lane, error: RaftnetError | None) -> None:
        if error is not None:
            self.lanes.pop(lane.slot, None)
            if lane.request is not None and not lane.session.known:
                self._tell_unknown([lane], str(error))
            self.line.discard(lane)
        elif not _payload(lane) or lane.request is None:
            self.lanes.pop(lane.slot, None)
            self.line.give_back(lane)
        elif not self._hand_over(lane):
            self._keep(lane)

    def _hand_over(self, lane: Lane) -> bool:
        """Give what came to a call that waits for the same; its own request takes this place."""
        assert lane.request is not None
        for other in self.line.under_way.values():
            caller, request = other.caller, other.request
            if (caller is None or caller.done() or request is None
                    or not returns.suits(request, lane.request)):
                continue
            self.lanes.pop(lane.slot, None)
            caller.set_result(lane)
            other.caller = None
            self._keep(other)
            return True
        return False

    # --- nobody came

    def _look(self) -> None:
        self._timer, now = None, clock()
        soon = now + self._spare_s / 4      # those that were left at about the same time
        waiting = []
        for lane, until in list(self.lanes.values()):
            if until > soon:
                continue
            if not lane.session.unanswered:
                del self.lanes[lane.slot]
                self._start(self._put_back(lane))
            elif lane.waits or lane.slot not in self.line.under_way:
                del self.lanes[lane.slot]
                waiting.append(lane)
            else:                               # its answer is on its way
                self.lanes[lane.slot] = _Spare(lane, now + SPARE_S)
        if waiting:
            self._start(self._end_waits(waiting))
        if self.lanes:
            until = min([spare.until for spare in self.lanes.values()])
            self._timer = self.line.loop.call_later(max(0.0, until - now), self._look)

    def _start(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self.line.loop.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    async def _end_waits(self, lanes: list[Lane]) -> None:
        """Have the node cancel them, or tell what came."""
        line = self.line
        other = Line(self._nodes, ends=True)
        other.dial_first(line.address)
        line.has_moved = True
        callers = []
        for lane in lanes:
            line.under_way.pop(lane.slot, None)
            line.forget_sent(lane)
            callers.append(other.begin(lane, lane.session, RESEND_S, waits=True))
        try:
            errors = await asyncio.gather(*callers, return_exceptions=True)
        except asyncio.CancelledError:
            self._tell_unknown([lane for lane in lanes if lane.session.unanswered], "no answer in "
                               "time")
            raise
        finally:
            other.close()
        for lane, error in zip(lanes, errors, strict=True):
            lane.caller = None
            self._forsaken(lane, error if isinstance(error, RaftnetError) else None)

    async def _put_back(self, lane: Lane) -> None:
        """Its messages, into their queue."""
        request, payload = lane.request, _payload(lane)
        assert request is not None
        self.line.give_back(lane)
        try:
            for command in returns.give_back(request, payload):
                await self.perform(command)
        except (RaftnetError, asyncio.CancelledError) as error:
            if request.command[OPERATION_AT] == Operation.DEQUEUE:      # a lease ends by itself
                self._tell([request], "took messages that could not all be put back: "
                           f"{error or 'no answer in time'}", commands.decode_messages(payload))
            if not isinstance(error, RaftnetError):
                raise

    # --- commands of the library's own

    async def perform(self, command: Command, limit_s: float | None = None) -> Any:
        """What it gives. It goes on while the client is being closed."""
        line = self.line
        lane = line.take()
        self._own.add(lane.slot)
        try:
            lane.session.submit(command.command)
            await line.begin(lane, lane.session, self._give_up_s if limit_s is None else limit_s)
            found = result_of(command, lane.reply())
        except BaseException:
            line.discard(lane)
            raise
        finally:
            self._own.discard(lane.slot)
        line.give_back(lane)
        return found

    def finish(self, command: Command) -> asyncio.Task[None]:
        """Have it done, whatever becomes of the caller, if that takes no longer than END_S."""
        return self._start(self._finish(command))

    async def _finish(self, command: Command) -> None:
        with contextlib.suppress(RaftnetError):
            await self.perform(command, END_S)

    # --- what is told

    def _tell_unknown(self, lanes: list[Lane], why: str) -> None:
        taken = [lane.request for lane in lanes if lane.request is not None
                 and lane.request.command[OPERATION_AT] == Operation.DEQUEUE]
        if taken:
            self._tell(taken, f"may have taken messages, which are lost then: {why}")

    def _tell(self, requests: list[Command], text: str,
              messages: Iterable[tuple[int, bytes]] = ()) -> None:
        """The program's handler for such things; without one it is logged."""
        queues = ", ".join(sorted({returns.queue_of(request.command) for request in requests}))
        self.line.loop.call_exception_handler({
            "message": f"raftnet: a cancelled dequeue ({queues}) {text}",
            "messages": list(messages)})

    # --- the end

    def end_calls(self) -> None:
        """All that are under way end now. What dequeues and leases bring is put back."""
        for lane in list(self.line.under_way.values()):
            caller, exchange = lane.caller, lane.exchange
            if caller is None or caller.done() or lane.slot in self._own:
                continue
            if exchange.known:
                error = NoAnswerError("the client was closed meanwhile", True)
            elif lane.request is not None and returns.takes(lane.request.command):
                error = NoAnswerError("the client was closed meanwhile", True)
                lane.caller = None
                self._keep(lane)
            else:
                error = NoAnswerError("the client was closed meanwhile; it is unknown whether it "
                                      "was executed", False, exchange.resume)
            caller.set_exception(error)
            if lane.has_many:
                caller.exception()          # it looks for that when it goes on

    async def settle(self) -> None:
        """Nobody comes any more: have all of them ended, and everything put back."""
        self._spare_s = 0.0
        await asyncio.sleep(0)          # loops over messages that end now give theirs back
        while self.lanes or self._tasks:
            self.lanes = {slot: _Spare(spare.lane, 0.0) for slot, spare in self.lanes.items()}
            if self._timer is not None:
                self._timer.cancel()
            self._look()
            if self._tasks:
                await asyncio.wait(self._tasks, return_when=asyncio.FIRST_COMPLETED)
            else:
                await asyncio.sleep(0.001)

    def close(self) -> None:
        """End what is left, and tell what that may lose."""
        if self._timer is not None:
            self._timer.cancel()
        for task in self._tasks:
            task.cancel()
        self.line.close()

    async def told(self) -> None:
        """What `close` ended has said what it may lose."""
        if self._tasks:
            await asyncio.wait(self._tasks)


def _payload(lane: Lane) -> bytes:
    """The messages that its answer has; b"": none."""
    results = lane.reply().results
    if not results:
        return b""
    status, payload = results[0]
    return payload if status == Status.OK else b""
