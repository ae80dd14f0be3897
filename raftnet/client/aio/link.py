"""The connection to the leader that all calls of a client share, made anew as often as needed.

Rules: each call has a Lane while it is under way, and whoever has begun one gives it back. Where to
go, and when again, is decided as for the blocking Link (leadersearch.py). While the connection is
there, a call is written and answered without any task of ours; one task looks for the leader.

One timer is for all calls: it ends those whose time is up, and checks the node (core/liveness.py).
"""

import asyncio
import math
from collections.abc import Callable

from raftnet.client.aio.connection import Frame, Wire, dial
from raftnet.client.aio.loopowner import Place
from raftnet.client.aio.slots import SLOT, Lane, Lanes
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.exchange import Exchange
from raftnet.client.core.leadersearch import LeaderSearch, Trouble, refused_for_good
from raftnet.client.core.liveness import PROBE, PROBE_ID, Liveness
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.session import RETRY_ELSEWHERE, RETRY_HERE, Refusal
from raftnet.client.core.timeouts import LAST_TRY_S, QUIET_S_MAX
from raftnet.errors import (
    ErrorCode,
    FrameError,
    MalformedError,
    NoAnswerError,
    RaftnetError,
    RefusedError,
)
from raftnet.wire.frames import Kind

_ERROR = int(Kind.ERROR)


class Line(Place, Lanes):
    """`forsaken` is told of each lane without a caller whose answer came, or cannot come any more
    (an error). With `ends`, nothing more is sent on a connection once all that was begun has been:
    the node then ends what waits there (protocol.md, Connections)."""

    def __init__(self, nodes: Nodes,
                 forsaken: Callable[[Lane, RaftnetError | None], None] | None = None,
                 ends: bool = False) -> None:
        Place.__init__(self)
        Lanes.__init__(self)
        self.nodes = nodes
        self.search = LeaderSearch(nodes)
        self.under_way: dict[int, Lane] = {}        # by slot
        self.has_moved = False          # what was begun here is answered elsewhere
        self.is_closed = False
        self._forsaken = forsaken
        self._ends = ends
        # the connection
        self._wire: Wire | None = None
        self._is_ready = False          # what is begun may be sent at once
        self._dialled = ""
        self._finding: asyncio.Task[None] | None = None
        self._pause_s = 0.0             # before the next try
        self._is_first = True           # nothing was written since bytes came last
        self._outgoing: list[bytes] = []        # leaves when the tasks have had their turn
        # the timer
        self._timer: asyncio.TimerHandle | None = None
        self._look_at = math.inf        # when it strikes; inf: there is none
        self._due = math.inf            # no call's time is up before this
        self._liveness = Liveness(nodes, clock(), ends)
        self._quiet_s = nodes.timeouts.quiet_s("")      # a new call is checked after this time

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection now."""
        return self._wire is not None

    def awaited(self) -> str:
        """What the calls under way wait for, for people."""
        if not self.under_way:
            return ""
        if self._wire is None:
            return f"a connection to {self._dialled}" if self._dialled else ""
        return f"an answer from {self._wire.address}"

    def discard(self, lane: Lane) -> None:
        """Its call is over, and what is in its session may be answered still."""
        self.under_way.pop(lane.slot, None)
        lane.renew()
        self.give_back(lane)

    # --- calls

    def begin(self, lane: Lane, exchange: Exchange, limit_s: float, waits: bool = False,
              has_many: bool = False) -> "asyncio.Future[Lane]":
        """Have it sent. The future gives the lane that has the answer, or raises RefusedError or
        NoAnswerError."""
        lane.exchange, lane.waits, lane.has_many = exchange, waits, has_many
        self.under_way[lane.slot] = lane
        caller = self.expect(lane, limit_s)
        if self._is_ready:
            self.send(lane)
        else:
            self._find()
        return caller

    def expect(self, lane: Lane, limit_s: float) -> "asyncio.Future[Lane]":
        """The next answer to something that was begun."""
        caller = lane.caller = self.loop.create_future()
        now = clock()
        lane.deadline = deadline = now + limit_s
        if deadline < self._due:        # noqa: PLR1730  # each call comes here: min() takes longer
            self._due = deadline
        if now + self._quiet_s < self._look_at or deadline < self._look_at:
            self._look_soon(now)
        return caller

    def send(self, lane: Lane) -> None:
        """What the exchange has to send, if it may leave now."""
        if not self._is_ready:
            return
        data = lane.exchange.output(session_clock())
        if lane.exchange.overdue:
            self._out_of_time(lane)
        elif data:
            self.write(data)

    def repeat(self, lane: Lane) -> None:
        """Send what it has sent before once more, unless that has yet to leave."""
        if self._is_ready and self._wire is not None and not self._wire.unsent_bytes:
            self.forget_sent(lane)
            self.send(lane)

    def write(self, data: bytes) -> None:
        """Send a frame. Those of many tasks that go on at once leave together."""
        if self._is_first:
            self._is_first = False
            assert self._wire is not None
            self._wire.write(data)
            return
        if not self._outgoing:
            self.loop.call_soon(self._flush)
        self._outgoing.append(data)

    def _flush(self) -> None:
        outgoing, self._outgoing = self._outgoing, []
        if outgoing and self._wire is not None:
            self._wire.write(b"".join(outgoing))

    def end(self, lane: Lane, error: RaftnetError) -> None:
        """Its call gets no answer any more."""
        self.under_way.pop(lane.slot, None)
        if lane.caller is None:
            if self._forsaken is not None:
                self._forsaken(lane, error)
        elif not lane.caller.done():
            lane.caller.set_exception(error)
            if lane.has_many:
                lane.caller.exception()     # it looks for that when it goes on

    def _out_of_time(self, lane: Lane) -> None:
        trouble = lane.trouble or self.search.trouble
        if self._wire is None and self._dialled and not trouble.problem:
            trouble.problem = f"{self._dialled}: no answer in time"
        self.end(lane, trouble.out_of_time(lane.exchange))

    # --- what comes

    def _frames(self, frames: list[Frame]) -> None:
        self._is_first = not self._outgoing
        under_way, search = self.under_way, self.search
        refused: list[tuple[Lane, Refusal]] | None = None
        is_answer = False
        for kind, request_id, body in frames:
            lane = under_way.get(request_id & SLOT)
            if lane is None:
                if request_id == PROBE_ID:
                    self._probe_answered(kind, body)
                continue
            is_answer = True
            try:
                refusal = lane.exchange.receive(kind, request_id, body)
            except MalformedError as error:
                self._lost(error)
                return
            if refusal is not None:
                refused = refused or []
                refused.append((lane, refusal))
                continue
            if not search.is_well and kind != _ERROR:
                search.answered()
            if lane.has_many or not lane.exchange.unanswered:
                self._answered(lane)
        if is_answer:
            self._liveness.hurry()
        if refused is not None:
            self._react(refused)

    def _answered(self, lane: Lane) -> None:
        caller = lane.caller
        if not lane.has_many:
            del self.under_way[lane.slot]
        if caller is None:
            if self._forsaken is not None:
                self._forsaken(lane, None)
        elif not caller.done():             # else it was cancelled, and looks for itself
            caller.set_result(lane)

    def _react(self, refused: list[tuple[Lane, Refusal]]) -> None:
        """Some requests were refused: try these again, here or elsewhere."""
        if self._wire is None:
            return
        address, search, moves = self._wire.address, self.search, None
        for lane, refusal in refused:
            code = refusal.code
            if lane.caller is None and lane.request is None:
                self.discard(lane)          # nobody wants it to happen any more
                continue
            if code in RETRY_HERE and not self._ends:       # the others go on
                trouble = lane.trouble = lane.trouble or Trouble()
                trouble.note(address, refusal)
                now = clock()
                pause_s = trouble.pause_s(now)
                if self._has_time(lane, now + pause_s):
                    self.loop.call_later(pause_s, self._again, lane, lane.exchange)
                continue
            search.refused(address, refusal)
            if code not in RETRY_ELSEWHERE and code not in RETRY_HERE:
                self.end(lane, search.trouble.final(lane.exchange, refusal))
            elif code == ErrorCode.NOT_LEADER and not search.redirect:
                self.end(lane, refused_for_good(lane.exchange, code, search.trouble.problem,
                                                refusal.leader or None))
            else:
                moves = refusal
        if moves is not None:
            leaves, self._pause_s = search.elsewhere(address, moves.leader, clock())
            if leaves or self._ends:
                self._drop()
            self._find()

    def _has_time(self, lane: Lane, now: float) -> bool:
        """Whether an answer can come before its end; and if not, whether it matters."""
        assert self._wire is not None
        timeouts = self.nodes.timeouts
        rest_s = max(LAST_TRY_S, 2 * timeouts.round_trip_s(self._wire.address))
        return now + rest_s < lane.deadline + timeouts.extra_s or not lane.exchange.known

    def _again(self, lane: Lane, exchange: Exchange) -> None:
        if self.under_way.get(lane.slot) is lane and lane.exchange is exchange:
            self.send(lane)

    # --- the connection

    def _find(self) -> None:
        """Have everything under way sent to whoever leads."""
        self._is_ready = False
        if self.is_closed:
            self._end_all()
        elif self._finding is None or self._finding.done():
            self._finding = self.loop.create_task(self._find_leader())

    async def _find_leader(self) -> None:
        try:
            while self.under_way:
                pause_s, self._pause_s = self._pause_s, 0.0
                if pause_s:
                    await asyncio.sleep(pause_s)
                elif self._wire is None:
                    await self._connect()
                else:
                    break
        except Exception as error:          # a fault of ours: nobody may hang for it
            for lane in list(self.under_way.values()):
                self.end(lane, RaftnetError(f"{type(error).__name__}: {error}"))
            raise
        finally:
            self._finding = None
        if self._wire is not None:
            self._send_all(self._wire)

    def _send_all(self, wire: Wire) -> None:
        self._is_ready = True
        now = clock()
        for lane in list(self.under_way.values()):
            if self._has_time(lane, now):
                self.send(lane)
            self._wake(lane)
        if self.under_way:
            self._look_soon(now)
        if self._ends:
            self._flush()
            wire.write_end()

    async def _connect(self) -> None:
        search = self.search
        address = search.next_address()
        await asyncio.sleep(search.dial_delay_s(clock()))
        search.dialling(clock())
        self._dialled = address
        dial_s = self.nodes.timeouts.dial_s(address, self.nodes.only_one)
        wire = None
        try:
            wire = await dial(self.nodes.endpoint.only(address), math.inf, dial_s)
            stranger = search.stranger(wire)
        except (OSError, FrameError, MalformedError) as error:
            latest = max([lane.deadline for lane in self.under_way.values()], default=0.0)
            self._pause_s = search.not_reached(address, error, dial_s, clock(), latest)
            return
        except RefusedError as error:
            if wire is not None:
                wire.close()
            for lane in list(self.under_way.values()):
                self.end(lane, refused_for_good(lane.exchange, error.code, str(error),
                                                error.leader))
            return
        if stranger is not None:
            wire.close()
            self._pause_s = search.failed(address, stranger, clock())
            return
        now = clock()
        search.arrived(wire, now)
        self._wire, self._is_first = wire, True
        self._liveness.connected(address, now)
        if self._liveness.needs_refresh(now):
            self._probe(now)
        wire.tell(self._frames, self._lost)

    def _lost(self, error: Exception) -> None:
        """The connection ended, brought damage, or was silent for too long."""
        if self._wire is None:
            return
        address = self._wire.address
        self._drop()
        if self.under_way:
            self._pause_s = self.search.failed(address, error, clock(), dialled=False)
            self._find()
        elif not self._ends:
            self.nodes.left(address, clock())

    def _drop(self) -> None:
        """Leave the connection: what was sent on it may or may not have been executed."""
        assert self._wire is not None
        self._wire.close()
        self._wire, self._is_ready, self.has_moved = None, False, False
        self._outgoing.clear()
        for lane in list(self.under_way.values()):
            self.forget_sent(lane)
            self._wake(lane)
            if lane.caller is None and lane.request is None:
                self.discard(lane)                  # nobody wants it to happen any more

    @staticmethod
    def _wake(lane: Lane) -> None:
        """A caller that is told of each answer may have something to do when the connection is
        lost, or there again."""
        if lane.has_many and lane.caller is not None and not lane.caller.done():
            lane.caller.set_result(lane)

    def dial_first(self, address: str) -> None:
        """Begin the search for the leader there."""
        self.search.target = address or None

    @property
    def address(self) -> str:
        """Of the node that it is connected to; "" where it is not."""
        return "" if self._wire is None else self._wire.address

    def forget_sent(self, lane: Lane) -> None:
        """What it has sent must be sent again."""
        if lane.waits:
            lane.session.heard(self._liveness.received_until)
        lane.exchange.connection_lost()
        lane.trouble = None

    def close(self) -> None:
        """End it at once."""
        self.is_closed = True
        if self._finding is not None:
            self._finding.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        if self._wire is not None:
            self._flush()
            self._wire.close()
            self._wire, self._is_ready = None, False
        self._end_all()

    def _end_all(self) -> None:
        for lane in list(self.under_way.values()):
            self.end(lane, NoAnswerError("the client was closed", lane.exchange.known,
                                         lane.exchange.resume))

    # --- time

    def _look_soon(self, now: float) -> None:
        """Somebody has begun to wait, or the connection is there."""
        if self._timer is None:
            self._liveness.heard(now)
        self._liveness.hurry()
        self._look_then(now, min(self._due, now + self._quiet_s))

    def _look_then(self, now: float, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._look_at = at
        self._timer = self.loop.call_later(max(0.0, at - now), self._look)

    def _look(self) -> None:
        self._timer, self._look_at, now = None, math.inf, clock()
        if now >= self._due:
            self._end_overdue(now)
        if self._is_ready and self._liveness.needs_refresh(now):
            self._probe(now)
        if self.under_way:
            at = math.inf
            if self._is_ready:
                try:
                    at = self._check_node(now)
                except TimeoutError as error:
                    self._lost(error)
            self._look_then(now, min(self._due, at, now + QUIET_S_MAX))
        elif self.has_moved and self._wire is not None:
            self._drop()        # to the node it would seem to have something under way for ever

    def _check_node(self, now: float) -> float:
        """Return when to check again. Raises TimeoutError if the node is silent."""
        assert self._wire is not None
        self._quiet_s = self.nodes.timeouts.quiet_s(self._wire.address)
        self._liveness.heard(self._wire.active_at(now))
        if self._liveness.needs_probe(now):
            self._probe(now)
        return self._liveness.check(now)

    def _probe(self, now: float) -> None:
        assert self._wire is not None
        self._flush()                   # the probe follows all that was sent
        self._wire.write(PROBE)
        self._liveness.probed(now, session_clock())

    def _probe_answered(self, kind: int, body: bytes) -> None:
        now = clock()
        if now >= self._look_at:        # other tasks have held up the event loop
            self._liveness.drop_sample()
        self._liveness.replied(kind, body, now)

    def _end_overdue(self, now: float) -> None:
        extra_s = self.nodes.timeouts.extra_s
        for lane in list(self.under_way.values()):
            if now >= lane.deadline + extra_s:
                self._out_of_time(lane)
        self._due = extra_s + min([lane.deadline for lane in self.under_way.values()],
                                  default=math.inf)
