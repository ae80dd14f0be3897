"""AsyncLink: the connection to the leader that all calls of a client share. It reconnects itself.

Each call in flight holds a *slot* (CallSlot, slots.py), which the code that began the call frees.
The slot's *exchange* (core/exchange.py) produces the frames to send, and takes the replies. For a
write, the exchange is the slot's `session`. Its outcome is `known` if the request was certainly not
executed. The slot's `future` is None if its caller was cancelled. A *streaming* call has many
requests, and stays in flight after each answer.

`search` (core/leadersearch.py) decides which node to dial and when, and its `trouble` has the
recent failures. One task searches for the leader. The link is *ready* once that task has sent the
calls in flight. Further calls are then sent and answered without any task of the library.

One timer serves all calls, and fails the overdue ones. If the node has been quiet for a while, the
timer also sends a STATUS as a *probe*. A node that does not answer it is *silent*, and the link
tries another (core/liveness.py). On a slow network, every deadline is extended by `extra_s`.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable

from raftnet.client.aio.connection import AsyncConnection, ask_node, ask_on, dial, greet_others
from raftnet.client.aio.loopowner import LoopOwner
from raftnet.client.aio.slots import SLOT_MASK, CallSlot, SlotPool
from raftnet.client.aio.turns import Turns
from raftnet.client.core.authentication import Frame, revocation
from raftnet.client.core.bursts import WAIT_SHARE, no_turn_error
from raftnet.client.core.choice import ClusterChoice, needs_choice
from raftnet.client.core.clocks import clock, session_clock
from raftnet.client.core.exchange import Exchange, Read
from raftnet.client.core.leadersearch import FailureState, LeaderSearch, permanent_error
from raftnet.client.core.liveness import PROBE_ID, Liveness
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import this_process
from raftnet.client.core.race import LeaderRace
from raftnet.client.core.session import RETRY_ELSEWHERE, RETRY_HERE, Refusal
from raftnet.client.core.shardsearch import LOCAL_MAP
from raftnet.client.core.timeouts import (
    DIAL_S_MIN,
    LAST_TRY_S,
    QUIET_S_MAX,
    ROUND_TRIPS,
)
from raftnet.config import GatewayConfig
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
_REROUTE_EVERY_S = 1.0
# Further waits for jobs take turns, so that the program's own watches have room too.
JOB_WATCHES_MAX = GatewayConfig().watches_per_client_max * 9 // 10


class AsyncLink(LoopOwner, SlotPool):
    """The shared connection. `on_abandoned` is called when a slot without a future is answered or
    fails. With `half_close`, the connection is shut down for writing after all calls are sent, so
    that the node ends those that wait (protocol.md, Connections)."""

    def __init__(self, nodes: Nodes, half_close: bool = False) -> None:
        LoopOwner.__init__(self)
        SlotPool.__init__(self, nodes)
        self.search = LeaderSearch(nodes)
        self.has_moved_calls = False  # calls sent here have moved to another connection
        self.is_closed = False
        self.watch_turns = asyncio.Semaphore(JOB_WATCHES_MAX)  # limits the open watches of keys
        self.on_abandoned: Callable[[CallSlot, RaftnetError | None], None] | None = None
        self.internal: set[int] = set()  # slot numbers of the library's own commands
        self._half_close = half_close
        # the connection
        self._connection: AsyncConnection | None = None
        self._is_ready = False  # new calls can be sent at once
        self._dialled_address = ""  # the first address of the latest dial
        self._search_task: asyncio.Task[None] | None = None
        self._pause_s = 0.0  # before the next attempt
        self._routed_map: object = None  # the map of shards by which calls were last rerouted
        self._reroute_at = 0.0  # when `_reroute` may apply the same map again
        # True until the first write after incoming frames. That write is not batched.
        self._node_spoke_last = True
        self._outgoing: list[bytes] = []  # sent after the ready tasks have run
        # the timer
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = math.inf  # when the timer fires; inf if it is not set
        self._earliest_deadline = math.inf  # no call times out before this
        self._liveness = Liveness(nodes, clock(), half_close)
        # How long the node may be quiet before it is probed. No node is connected yet.
        self._quiet_s = nodes.timeouts.quiet_s(address="")

    @property
    def is_connected(self) -> bool:
        """Whether the link has a connection that this process may use."""
        return self._connection is not None and self.process == this_process()

    def awaited(self) -> str:
        """Describe what the calls in flight are waiting for."""
        if not self.in_flight:
            return ""
        if self._connection is not None:
            return f"a reply from {self._connection.address}"
        if self._dialled_address:
            return f"a connection to {self._dialled_address}"
        return ""

    # --- calls

    async def wait_for_turn(self, turns: Turns, limit_s: float, weight: int = 1) -> float:
        """Wait until `turns`, which limits the calls in flight, has room for a call of this
        `weight`. Returns the seconds that this took.

        Call this after `turns.take` has failed. Raises NoAnswerError if the wait uses up most
        (WAIT_SHARE) of the call's time limit `limit_s`.
        """
        began = clock()
        wait_s = WAIT_SHARE * (limit_s + self.nodes.timeouts.extra_s)
        has_turn = await turns.wait(weight, wait_s)
        if not has_turn:
            raise no_turn_error(self.search.trouble.problem)
        return clock() - began

    def begin(
        self,
        slot: CallSlot,
        exchange: Exchange,
        limit_s: float,
        waits: bool = False,
        streaming: bool = False,
        now: float | None = None,
    ) -> asyncio.Future[CallSlot]:
        """Start a call, and return a future for the slot that holds its answer.

        The future raises RefusedError, or NoAnswerError after `limit_s`. `waits` means that the
        request may wait at the node. With `streaming`, the call stays in flight after an answer.
        `now` saves reading the `session_clock` again.
        """
        slot.exchange = exchange
        slot.waits = waits
        slot.streaming = streaming
        self.in_flight[slot.number] = slot
        future = self.expect(slot, limit_s)
        if self._is_ready:
            self.send(slot, now)
        else:
            self._start_search()
        return future

    def expect(self, slot: CallSlot, limit_s: float) -> asyncio.Future[CallSlot]:
        """Return a future for the next answer to a call in flight, which times out after
        `limit_s`."""
        future = slot.future = self.loop.create_future()
        now = clock()
        slot.deadline = deadline = now + limit_s
        if deadline < self._earliest_deadline:  # noqa: PLR1730  # hot path: min() is slower
            self._earliest_deadline = deadline
        # Move the timer if it would fire too late to check the node or to end this call.
        if now + self._quiet_s < self._timer_at or deadline < self._timer_at:
            self._schedule_check(now)
        return future

    def resume(
        self,
        slot: CallSlot,
        error: NoAnswerError,
        limit_s: float,
        resumes: Callable[[NoAnswerError, Nodes], bool] | None,
    ) -> asyncio.Future[CallSlot]:
        """Retry a call that has failed with `error`, with a new time limit, and return its new
        future.

        The function `resumes` decides whether to retry. If it is None or returns False, `error` is
        raised instead.
        """
        should_retry = resumes is not None and resumes(error, self.nodes)
        if not should_retry:
            raise error
        slot.session.restart_window()  # lifts the limit on the age of a request that is sent again
        slot.trouble = None
        # `waits` is true if the request may wait for messages at the node.
        return self.begin(slot, slot.session, limit_s, waits=slot.waits)

    def send(self, slot: CallSlot, now: float | None = None) -> None:
        """Send the pending output of the slot's exchange, if the link is ready."""
        if not self._is_ready:
            return
        if now is None:
            now = session_clock()
        data = slot.exchange.output(now)
        if slot.exchange.overdue:  # too old to send again: its session may have expired
            self._out_of_time(slot)
        elif data:
            self.write(data)

    def repeat(self, slot: CallSlot) -> None:
        """Send the slot's request again, unless bytes are still waiting in the write buffer."""
        if self._is_ready and self._connection is not None and not self._connection.unsent_bytes:
            self.forget_sent(slot)
            self.send(slot)

    def write(self, data: bytes) -> None:
        """Send a frame. The first one after an incoming frame is written at once. Later ones are
        collected, and written together after the tasks that are ready have run."""
        if self._node_spoke_last:
            self._node_spoke_last = False
            assert self._connection is not None
            self._connection.write(data)
            return
        if not self._outgoing:
            self.loop.call_soon(self.flush)
        self._outgoing.append(data)

    def batch_writes(self) -> None:
        """Batch the next frame too, even if `write` would send it at once."""
        self._node_spoke_last = False

    def has_written(self, slot: CallSlot) -> bool:
        """Return whether the slot's requests are answered, or written to the socket."""
        if not slot.session.unanswered:
            return True
        if not self._is_ready or self._connection is None or slot.number not in self.in_flight:
            return False
        return not (slot.session.has_unsent or self._outgoing or self._connection.unsent_bytes)

    def flush(self) -> None:
        """Write the batched frames now."""
        outgoing, self._outgoing = self._outgoing, []
        if outgoing and self._connection is not None:
            self._connection.write(b"".join(outgoing))

    def end(self, slot: CallSlot, error: RaftnetError) -> None:
        """Fail the slot's call with this error. If nobody awaits the call, tell `on_abandoned`."""
        self.in_flight.pop(slot.number, None)
        if slot.future is None:
            if self.on_abandoned is not None:
                self.on_abandoned(slot, error)
        elif slot.streaming:
            if slot.future.done():  # an earlier answer used it up; the error needs a new one
                slot.future = self.loop.create_future()
            slot.future.set_exception(error)
            slot.future.exception()  # mark as retrieved: the caller checks it later
        elif not slot.future.done():
            slot.future.set_exception(error)

    def _out_of_time(self, slot: CallSlot) -> None:
        """Fail the slot's call with a timeout that names the latest problem."""
        trouble = slot.trouble or self.search.trouble  # the call's own refusals come first
        if not self._is_ready or self._liveness.is_probing:  # no leader is known to be alive
            # In a sharded store, the cause may be that this shard was removed, or restored from a
            # backup. The flag makes later calls look up their shard again.
            self.nodes.is_suspect = True
        if self._connection is None and self._dialled_address and not trouble.problem:
            trouble.problem = f"{self._dialled_address}: timed out"
        self.end(slot, trouble.out_of_time(slot.exchange))

    # --- incoming frames

    def _on_frames(self, frames: list[Frame]) -> None:
        """Pass each incoming frame to the exchange of its call, and wake the answered calls.

        The low bits of a request id are the number of the call's slot. Refusals are handled
        together after the last frame.
        """
        # The next outgoing frame may be written at once, unless earlier ones are still batched.
        self._node_spoke_last = not self._outgoing
        in_flight = self.in_flight
        search = self.search
        refused: list[tuple[CallSlot, Refusal]] | None = None
        has_frame_for_call = False
        for kind, request_id, body in frames:
            slot = in_flight.get(request_id & SLOT_MASK)
            if slot is None:  # the frame is about the connection, or about a call that has ended
                if request_id == PROBE_ID:
                    # The node also uses this id to report that the client's token was revoked.
                    if token_error := revocation(self.address, (kind, request_id, body)):
                        self._drop()
                        self._refuse_all(token_error)
                        return
                    self._probe_answered(kind, body)
                continue
            has_frame_for_call = True
            try:
                refusal = slot.exchange.receive(kind, request_id, body)
            except MalformedError as error:
                self._on_lost(error)
                return
            if refusal is not None:
                if refused is None:
                    refused = []
                refused.append((slot, refusal))
                continue
            # An ERROR gets here if it has refused nothing, such as one for an earlier request.
            if not search.is_healthy and kind != _ERROR:
                search.answered()  # the outage is over
            if slot.streaming or not slot.exchange.unanswered:
                self._answered(slot)
            elif kind != _ERROR and slot.session.has_unsent:  # the reply has made room to send more
                self.send(slot)
        if has_frame_for_call:
            self._liveness.hurry()  # each answered probe delays the next one; undo that delay
        if refused is not None:
            self._handle_refusals(refused)

    def _answered(self, slot: CallSlot) -> None:
        """Wake the caller of an answered call, or tell `on_abandoned` if nobody awaits it."""
        future = slot.future
        if not slot.streaming:
            del self.in_flight[slot.number]
        if future is None:
            if self.on_abandoned is not None:
                self.on_abandoned(slot, None)
        elif not future.done():  # if it was just cancelled, CancelledCalls finds the answer
            future.set_result(slot)

    def _handle_refusals(self, refused: list[tuple[CallSlot, Refusal]]) -> None:
        """Retry refused requests, or fail them if the refusal is final.

        A code in RETRY_HERE, such as BUSY, is retried at the same node. A code in RETRY_ELSEWHERE,
        such as NOT_LEADER, starts a search for the leader, unless the client follows no redirects.
        """
        if self._connection is None:
            return
        address = self._connection.address
        search = self.search
        follows_redirects = search.redirect
        search_refusal = None  # the last refusal that calls for a new search for the leader
        for slot, refusal in refused:
            code = refusal.code
            # Do not retry a cancelled call, unless it is a dequeue or lease. Such a call keeps its
            # `request`, because its answer may have messages that must be returned.
            if slot.future is None and slot.request is None:
                self.discard(slot)
                continue
            # Retry only this call. A half-closed connection cannot send, and is replaced below.
            if code in RETRY_HERE and not self._half_close:
                self._retry_later(slot, address, refusal)
                continue
            search.refused(address, refusal)
            if code not in RETRY_ELSEWHERE and code not in RETRY_HERE:
                final_error = search.trouble.final(slot.exchange, refusal)
                self.end(slot, final_error)
            elif code == ErrorCode.NOT_LEADER and not follows_redirects:
                leader = refusal.leader or None
                self.end(slot, permanent_error(slot.exchange, code, search.trouble.problem, leader))
            else:
                search_refusal = refusal
        if search_refusal is not None:
            step = search.not_leader(address, search_refusal.leader, clock())
            self._pause_s = step.pause_s
            should_disconnect = step.leaves or self._half_close
            if should_disconnect:
                self._drop()
            self._start_search()

    def _retry_later(self, slot: CallSlot, address: str, refusal: Refusal) -> None:
        """Send a refused call to the same node again after its own back-off, if time remains."""
        if slot.trouble is None:
            slot.trouble = FailureState()
        slot.trouble.note(address, refusal)
        now = clock()
        pause_s = slot.trouble.pause_s(now)
        if self._has_time(slot, now + pause_s):
            self.loop.call_later(pause_s, self._retry, slot, slot.exchange)

    def _has_time(self, slot: CallSlot, now: float) -> bool:
        """Return whether the slot's request is still worth sending at the time `now`.

        A request that is sent just before its deadline times out with an unknown outcome. It is
        better left unsent, so that the error can say that it was not executed. If its outcome is
        unknown already, sending it does no harm.
        """
        assert self._connection is not None
        timeouts = self.nodes.timeouts
        needed_s = max(LAST_TRY_S, 2 * timeouts.round_trip_s(self._connection.address))
        can_be_answered = now + needed_s < slot.deadline + timeouts.extra_s
        return can_be_answered or not slot.exchange.known

    def _retry(self, slot: CallSlot, exchange: Exchange) -> None:
        """Send the exchange again, unless its call has ended meanwhile."""
        if self.in_flight.get(slot.number) is slot and slot.exchange is exchange:
            self.send(slot)

    # --- the connection

    def reconnect(self) -> None:
        """Replace the connection, so that the node cancels the requests that wait for messages.

        All calls are sent again. Such a request then gets CANCELLED or its stored reply, so no
        message is lost. Other calls are simply retried. This does nothing while the link is
        searching for the leader."""
        if self._is_ready:
            self.search.target = self.address  # dial the same node
            self._drop()
            self._start_search()

    def _start_search(self) -> None:
        """Find the leader in a task, then send it all calls in flight."""
        self._is_ready = False
        if self.is_closed:
            self._end_all()
        elif self._search_task is None or self._search_task.done():
            self._search_task = self.start_task(self._find_leader())

    async def _find_leader(self) -> None:
        """Pause and dial until the link has a connection, and then send all calls in flight on it.
        The search ends early if no call is left."""
        try:
            while self.in_flight:
                pause_s, self._pause_s = self._pause_s, 0.0  # set by the last failure or refusal
                if pause_s:
                    await asyncio.sleep(pause_s)
                elif self._connection is None:
                    # In a sharded store, end the calls that belong to another shard by now.
                    await self._ask_other_shard(self.search.outage_s(clock()))
                    if self.in_flight:
                        await self._connect()
                        self._reroute()  # the same again: the node may have sent a newer map
                else:
                    break
        except Exception as error:  # a bug in the library must not leave callers hanging
            for slot in list(self.in_flight.values()):
                self.end(slot, RaftnetError(f"{type(error).__name__}: {error}"))
            raise
        finally:
            self._search_task = None
        if self._connection is not None:
            self._send_all(self._connection)

    def _send_all(self, connection: AsyncConnection) -> None:
        """Mark the link as ready, and send every call in flight that has enough time left for an
        answer."""
        self._is_ready = True
        now = clock()
        for slot in list(self.in_flight.values()):
            if self._has_time(slot, now):
                self.send(slot)
            self._wake_if_streaming(slot)  # so that it can send more
        if self.in_flight:
            self._schedule_check(now)
        if self._half_close:
            self.flush()
            connection.write_end()

    async def _ask_other_shard(self, outage_s: float) -> None:
        """Check whether the calls in flight now belong to another shard, and reroute those that do.

        `outage_s` is how long this link's shard has not answered. If that is long enough, the map
        of shards is first read from a node of another shard.
        """
        shard_search = self.search.shards
        address = shard_search.informant(outage_s, clock())  # a node to ask, or "" if too early
        if address:
            # Allow ROUND_TRIPS network round trips for connecting, and as many for the read.
            limit_s = max(DIAL_S_MIN, 2 * ROUND_TRIPS * self.nodes.timeouts.round_trip_s(address))
            with contextlib.suppress(NoAnswerError, RefusedError, MalformedError):
                endpoint = self.nodes.endpoint.only(address)
                # LOCAL_MAP is the request for the node's own copy of the map.
                reply = await ask_node(endpoint, Kind.READ, LOCAL_MAP, Kind.READ_REPLY, limit_s)
                shard_search.informed(reply)  # merges that copy into the client's map
        self._reroute()

    def _reroute(self) -> None:
        """End the calls that the map of shards assigns to another shard, as if this shard had
        answered MOVED. Their callers then send them to the new owner.

        If this link's shard is gone for good, the calls with an unknown outcome fail too. Thousands
        of calls may be waiting, so the same map is applied only once a second.
        """
        routes = self.nodes.routes
        shard_search = self.search.shards
        now = clock()
        if routes is None or routes.map is None:
            return
        if routes.map is self._routed_map and now < self._reroute_at:
            return
        self._routed_map = routes.map
        self._reroute_at = now + _REROUTE_EVERY_S

        slots_by_exchange = {slot.exchange: slot for slot in self.in_flight.values()}
        for_other_shards = shard_search.leaving(list(slots_by_exchange))
        for exchange in for_other_shards:
            slot = slots_by_exchange[exchange]
            # Most exchanges store MOVED as their answer. A stream's session returns it instead.
            if refusal := exchange.leave(self.nodes.shard):
                # The error is permanent only for this link.
                self.end(slot, permanent_error(exchange, refusal.code, refusal.text, leader=None))
            else:
                self._answered(slot)

        if problem := shard_search.why_gone():
            self.search.trouble.problem = problem
            maybe_executed = [slot for slot in self.in_flight.values() if not slot.exchange.known]
            for slot in maybe_executed:  # no answer can come, so do not wait for the deadline
                self._out_of_time(slot)

    async def _connect(self) -> None:
        """Make one attempt to connect to the next node, racing the others (core/race.py).

        On success, `_connection` is set. A failure may set `_pause_s`, the pause before the next
        attempt. A failure that no retry can fix, such as a wrong secret, fails all calls.
        """
        search = self.search
        race = LeaderRace(search, clock())
        await asyncio.sleep(search.dial_delay_s(clock()))
        search.dialling(clock())
        self._dialled_address = race.first
        dial_limit_s = race.dial_s
        connection = None
        try:
            connection = await dial(self.nodes.endpoint, math.inf, race)  # the race has the limits
            wrong_node_error = None
            if needs_choice(race, connection):
                wrong_node_error = await self._choose_cluster(race, connection)
            if wrong_node_error is None and search.shards.wants_map(connection):  # a shard's node
                read = Read(Kind.READ, LOCAL_MAP, Kind.READ_REPLY, PROBE_ID)
                read_limit_s = max(dial_limit_s, ROUND_TRIPS * connection.round_trip_s)
                await ask_on(connection, read, read_limit_s)
                wrong_node_error = search.shards.take_map(connection, read.answer)
            if wrong_node_error is None:
                # For a node of another cluster, this returns an error or raises RefusedError.
                wrong_node_error = search.stranger(connection)
        except (OSError, FrameError, MalformedError) as error:
            race.retry_first()  # if another address had won the race, dial the first one next
            if credential_error := search.locked_out(race.address, error, dial_limit_s):
                self._refuse_all(credential_error)
                return
            deadlines = [slot.deadline for slot in self.in_flight.values()]
            last_deadline = max(deadlines, default=0.0)
            self._pause_s = search.not_reached(
                race.address, error, dial_limit_s, clock(), last_deadline
            )
            return
        except RefusedError as error:
            if connection is not None:
                connection.close()
            if empty_node_error := search.empty_node(race.address, error):
                self._pause_s = search.failed(race.address, empty_node_error, clock())
                return
            has_other_address_won = race.retry_first()
            if has_other_address_won:  # dial the first address next, without a pause
                return
            # With a connection, the error is from `stranger`: another cluster has this address.
            if connection is not None:
                # Our shard may have been replaced. Ask another shard, as after a long outage, and
                # reroute the calls that can move. Only the remaining ones are refused.
                await self._ask_other_shard(outage_s=math.inf)
            self._refuse_all(error)
            return
        if wrong_node_error is not None:
            connection.close()
            self._pause_s = search.failed(race.address, wrong_node_error, clock())
            return
        self._use_connection(connection)

    async def _choose_cluster(
        self, race: LeaderRace, connection: AsyncConnection
    ) -> FrameError | None:
        """Greet the other addresses, and return the result of `ClusterChoice.decide`."""
        now = clock()
        deadline = min((slot.deadline for slot in self.in_flight.values()), default=math.inf)
        choice = ClusterChoice(race, connection, now, deadline - now)
        try:
            await greet_others(choice, self.nodes.endpoint)
        except BaseException:
            connection.close()
            raise
        return choice.decide()

    def _use_connection(self, connection: AsyncConnection) -> None:
        """Make a newly opened connection the link's own, and start to receive its frames."""
        now = clock()
        self.search.arrived(connection, now)  # records the node's name and round trip
        self._connection = connection
        self._node_spoke_last = True  # so our first frame is written at once, and not batched
        self.nodes.grant = connection.grant  # the rights that the node gave to the token
        self._liveness.connected(connection.address, now)
        if self._liveness.needs_refresh(now):  # the regular probe, which lists the members, is due
            self._probe(now)
        connection.subscribe(self._on_frames, self._on_lost)

    def _refuse_all(self, error: RefusedError) -> None:
        """Fail every call in flight with this permanent refusal."""
        for slot in list(self.in_flight.values()):
            self.end(slot, permanent_error(slot.exchange, error.code, str(error), error.leader))

    def _on_lost(self, error: Exception) -> None:
        """Handle a connection that ended, delivered damaged data or was silent for too long."""
        if self._connection is None:
            return
        address = self._connection.address
        self._drop()
        if self.in_flight:
            # `dialled=False`: an open connection has failed, and not an attempt to connect.
            self._pause_s = self.search.failed(address, error, clock(), dialled=False)
            self._start_search()
        elif not self._half_close:  # after a half-close, the node is expected to disconnect
            self.nodes.left(address, clock())  # the next call tries the other nodes first

    def _drop(self) -> None:
        """Close the connection, and mark the calls in flight to be sent again. The requests that
        were sent on it may or may not have been executed."""
        assert self._connection is not None
        self._connection.close()
        self._connection = None
        self._is_ready = False
        self.has_moved_calls = False  # this flag asks for the connection to be closed, as it now is
        self._outgoing.clear()
        for slot in list(self.in_flight.values()):
            self.forget_sent(slot)
            self._wake_if_streaming(slot)
            # Do not retry a cancelled call, unless it is a dequeue or lease. Such a call keeps its
            # `request`, because its answer may have messages that must be returned.
            if slot.future is None and slot.request is None:
                self.discard(slot)

    @staticmethod
    def _wake_if_streaming(slot: CallSlot) -> None:
        """Wake a streaming caller, which may have to act when the connection is lost or back."""
        if slot.streaming and slot.future is not None and not slot.future.done():
            slot.future.set_result(slot)

    @property
    def address(self) -> str:
        """The address of the connected node, or "" without a connection."""
        if self._connection is None:
            return ""
        return self._connection.address

    def forget_sent(self, slot: CallSlot) -> None:
        """Mark the slot's requests to be sent again."""
        # A request may be sent again only for a limited time, because its session could expire.
        # That cannot happen while the request waits for messages at a live node. So restart that
        # time at the last probe that the node answered.
        if slot.waits:
            last_answered_probe_at = self._liveness.received_until
            slot.session.heard(last_answered_probe_at)
        slot.exchange.connection_lost()
        slot.trouble = None  # forget this call's own refusals, and so reset its back-off

    def close(self) -> None:
        """Close the link now and fail all calls in flight. In a forked child, do nothing."""
        if self.process != this_process():
            return
        self.is_closed = True
        # Fail the calls that are still waiting for their turn: the program's, and the library's.
        self.lanes.close_for_program()
        self.lanes.internal.close()
        if self._search_task is not None:
            self._search_task.cancel()
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        if self._connection is not None:
            self.flush()
            self._connection.close()
            self._connection = None
            self._is_ready = False
        self._end_all()

    async def wait_closed(self) -> None:
        """Wait until a search that `close` has cancelled has closed its sockets."""
        if self.is_closed and self._search_task is not None:
            await asyncio.wait([self._search_task])

    def _end_all(self) -> None:
        """Fail every call in flight, because the client was closed."""
        for slot in list(self.in_flight.values()):
            was_not_executed = slot.exchange.known
            resume_token = slot.exchange.resume  # lets the caller ask for the outcome later
            self.end(slot, NoAnswerError("the client was closed", was_not_executed, resume_token))

    # --- the timer

    def _schedule_check(self, now: float) -> None:
        """Set the timer for the next deadline or the next check of the node, whichever is first.
        This is called when a call begins to wait, and when the link has connected.

        A connection to a shard that has been idle for very long is dropped first, because its node
        may be gone. The new call then dials that node again.
        """
        if self._timer is None:  # the link was idle
            if self._is_ready and self._liveness.is_stale(now):
                self.search.target = self.address
                self._drop()
            self._liveness.heard(now)  # the idle time does not count as the node's silence
        self._liveness.hurry()  # each answered probe delays the next one; undo that delay
        self._set_timer(now, min(self._earliest_deadline, now + self._quiet_s))

    def _set_timer(self, now: float, at: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer_at = at
        self._timer = self.loop.call_later(max(0.0, at - now), self._on_timer)

    def _on_timer(self) -> None:
        """Fail the overdue calls, check that the node is alive, and set the timer again if
        needed."""
        now = clock()
        self._timer = None
        self._timer_at = math.inf
        if now >= self._earliest_deadline:
            self._end_overdue(now)
        if self._is_ready and self._liveness.needs_refresh(now):  # of the list of members
            self._probe(now)
        # Calls may time out before the node counts as silent. So keep checking it as long as
        # something was written after its last frame, even if no call is left.
        is_reply_expected = self._is_ready and not self._node_spoke_last
        if self.in_flight or is_reply_expected:
            check_at = math.inf
            if self._is_ready:
                try:
                    check_at = self._check_node(now)
                except TimeoutError as error:
                    self._on_lost(error)
            self._set_timer(now, min(self._earliest_deadline, check_at, now + QUIET_S_MAX))
        elif self.has_moved_calls and self._connection is not None:
            # Cancelled calls have moved to a second connection, to be ended there (cancelled.py).
            # The node counts them as in flight on this one until it is closed.
            self._drop()

    def _check_node(self, now: float) -> float:
        """Probe the node if it has been quiet for too long, and return when to check again. Raises
        TimeoutError if the node is silent."""
        assert self._connection is not None
        self._quiet_s = self.nodes.timeouts.quiet_s(self._connection.address)
        self._liveness.heard(self._connection.active_at(now))
        if self._liveness.needs_probe(now):
            self._probe(now)
        return self._liveness.check(now)

    def _probe(self, now: float) -> None:
        """Send a probe. Its reply will prove that the node has received all earlier requests, so
        those are flushed first."""
        assert self._connection is not None
        self.flush()
        self._connection.write(self._liveness.probe)
        # `now` is for measuring the round trip. The second time is compared with the send times of
        # requests, which sessions take from `session_clock`.
        self._liveness.probed(now, covers=session_clock())

    def _probe_answered(self, kind: int, body: bytes) -> None:
        """Process the reply to a probe."""
        now = clock()
        # If the timer is overdue, other tasks have held up the event loop. The reply may then have
        # been waiting, and does not show the real round trip.
        if now >= self._timer_at:
            self._liveness.drop_sample()
        self._liveness.replied(kind, body, now)

    def _end_overdue(self, now: float) -> None:
        """Fail the calls whose deadline has passed, and note when the next one is due."""
        extra_s = self.nodes.timeouts.extra_s
        for slot in list(self.in_flight.values()):
            if now >= slot.deadline + extra_s:
                self._out_of_time(slot)
        deadlines = [slot.deadline for slot in self.in_flight.values()]
        self._earliest_deadline = extra_s + min(deadlines, default=math.inf)
