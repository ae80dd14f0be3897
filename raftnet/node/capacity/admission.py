"""Admission: the leader accepts a request that adds data only if it fits on every voter.

The *gateway* collects clients' requests and proposes them to Raft. It has a *waiter* for each
request, which holds the client, the session and the request's memory estimate in bytes (`growth`).

A request fits if three amounts together stay below the *line*, a percentage of the memory limit:
the last measurement, the *pending* bytes (the estimates of all requests that were not applied at
that measurement), and the request's own estimate (memorygrowth.py). If only pending requests are in
its way, it waits until they are applied and measured. A new leader has applied all inherited
entries before it serves, and measures then. Requests that add no data are counted too, but not
refused. Before they can fill the memory, they turn on the *throttle*, which limits the deliveries
of each queue (allowances.py).

If there is plenty of room, Admission grants the gateway some *spare* memory, from which the gateway
subtracts the estimate of each request. While some is left, the gateway estimates a small request
from its size alone, assuming the worst, and does not call Admission.

A *link* is a new subscription or queue configuration. Until it is applied, any enqueue may need
more memory than the current state suggests, so all estimates are higher.

A *parcel* is the data that a PACK command collects for a move to another shard. Only a scan of all
names could tell its size. So a PACK is never refused: the leader lowers the PACK's size limit to
what fits, and the state machine compares the parcel with that limit when it applies the PACK.

Time zone data differs between machines, so a schedule's zone is checked here too, and not when the
command is applied.
"""

from collections import deque
from collections.abc import Collection

from raftnet.errors import ErrorCode
from raftnet.machine.contents.itemmemory import SESSION_BYTES, WAIT_BYTES
from raftnet.node.capacity.allowances import Allowances
from raftnet.node.capacity.memory import Memory
from raftnet.node.capacity.memorygrowth import Growth
from raftnet.node.serving.gateway import Gateway, Waiter
from raftnet.node.state import NodeState
from raftnet.wire import moves
from raftnet.wire.operations import RELIEVING
from raftnet.wire.requests import NO_SESSION, REQUEST, REQUEST_HEAD_BYTES
from raftnet.wire.text.describevalues import describe_name

_MEASURE_MS = 10  # the shortest time between two measurements that requests cause
_WAIT_MS_MAX = 2_000  # a request that waits this long without progress is refused with BUSY
_SPARE_DIVISOR = 4  # the gateway's spare memory is this fraction of the free memory
_REMEASURE_DIVISOR = 2 * _SPARE_DIVISOR  # this fraction of the room below the line may be pending
_CLIENTS_DIVISOR = 10  # at the memory limit, sessions and waits may use this fraction of it
_CLOSED_SESSION_BYTES = 46
_UNACKNOWLEDGED_MAX = 100  # at the memory limit, the most stored replies of one session
_LENGTH_BYTES = 4  # of the length field before each command
_OPERATION_AT = REQUEST_HEAD_BYTES + _LENGTH_BYTES  # the offset of a request's first command
_SESSIONS_TEXT = (
    "memory is full, and sessions use much of it: reuse one client per program, "
    "close it on exit and acknowledge its replies; an idle session expires after 10 "
    "minutes"
)

_Refusal = tuple[ErrorCode, str]
_Request = tuple[object, int, bytes]  # client, request id, body
# The request should be deferred. It gets this refusal only if it cannot wait any longer.
_BUSY_REFUSAL = (ErrorCode.BUSY, "earlier requests may need the memory that is left: retry later")


class Admission:
    """Accounts for the memory that requests need, while this node is the leader."""

    def __init__(self, state: NodeState, gateway: Gateway, memory: Memory) -> None:
        config = state.config.memory
        self._state = state
        self._gateway = gateway
        self._memory = memory
        self._config = config
        self._allowances = Allowances(state, gateway, memory)  # controls the throttle
        # The line leaves room above it for the whole reserve for small writes (memoryreserve.py).
        # By default that reserve has 5 % and must end by 98 %, so the line is at 93 %.
        self._line_percent = config.reserve_end_percent_max - config.reserve_percent
        # The usage from which an excess is counted: 100 %, or the lowest usage of this term if that
        # is higher. It is 0 until the term's first measurement.
        self._baseline_percent = 0
        self._granted_bytes = 0  # the spare memory as granted, before any estimate was subtracted
        # The requests in flight that add links, each with the number that it adds.
        self._link_requests: list[tuple[Waiter, int]] = []
        self._link_count = 0  # the sum of those numbers
        self._remeasure_bytes = 0  # if more than this is pending, a new measurement is useful
        # The time of the last measurement. If it is None, the next request causes a measurement.
        self._measured_ms: int | None = None
        self._waiting_bytes = 0  # the total size of the waiting requests
        # The three dicts are keyed by `_order_key`, which is usually the session.
        self._waiting: dict[object, deque[_Request]] = {}  # the deferred requests, oldest first
        self._waiting_since_ms: dict[object, int] = {}  # when the first request began to wait
        # Requests whose estimate takes several loop turns: the body, and the estimate so far.
        self._partial_estimates: dict[object, tuple[bytes, Growth]] = {}
        # The gateway calls `admits`, `holds` and `drop` on its `gate`. It gets no spare memory
        # until the first measurement, and loses it whenever Memory has new figures.
        gateway.gate = self
        gateway.spare_bytes = 0
        memory.on_change = self._forget_measurement

    # --- the account

    @property
    def _pending_bytes(self) -> int:
        """The estimates of all requests that were not applied at the last measurement."""
        return self._granted_bytes - self._gateway.spare_bytes

    def _grant(self, spare_bytes: int, pending_bytes: int) -> None:
        """Grant the gateway `spare_bytes`, of which `pending_bytes` are already spent."""
        self._granted_bytes = spare_bytes
        self._gateway.spare_bytes = spare_bytes - pending_bytes

    def _forget_measurement(self) -> None:
        """Take back the gateway's spare memory, so that the next request causes a measurement."""
        self._measured_ms = None
        self._grant(0, self._pending_bytes)

    def _measure(self) -> None:
        """Measure the memory, recount the requests in flight, and renew the spare memory."""
        memory = self._memory
        memory.measure()
        admitted = self._gateway.admitted()  # the waiters of the requests that are not applied yet
        if self._link_requests:  # forget the links that have been applied
            in_flight = set(admitted)
            self._link_requests = [
                (waiter, links) for waiter, links in self._link_requests if waiter in in_flight
            ]
            self._link_count = sum([links for _, links in self._link_requests])
        self._measured_ms = self._state.now_ms
        # Other methods count an excess of usage from the baseline. That is the limit (100 %), or
        # the lowest usage of this term if the usage has been above the limit all the time.
        percent = max(memory.percent, 100)
        is_first_in_term = not self._baseline_percent
        if is_first_in_term or percent < self._baseline_percent:
            self._baseline_percent = percent

        has_memory_warning = self._state.memory_note
        if memory.refusal or self._waiting or has_memory_warning:
            room = 0  # without spare memory, the gateway passes every request to `admits`
        else:
            room = memory.left_bytes(memory.full_percent)  # until memory counts as full
        # Measure again once this much is pending.
        self._remeasure_bytes = memory.left_bytes(self._line_percent) // _REMEASURE_DIVISOR
        pending_bytes = sum([waiter.growth for waiter in admitted])
        self._grant(room // _SPARE_DIVISOR, pending_bytes)

    def _new_estimate(self) -> Growth:
        """Return an empty estimate, after a new measurement if much is pending."""
        state = self._state
        if self._measured_ms is None or (
            # The gateway subtracts each pending request from the granted memory, so the difference
            # is the pending bytes. The property `_pending_bytes` is not called, for speed.
            self._granted_bytes - self._gateway.spare_bytes > self._remeasure_bytes
            and state.now_ms >= self._measured_ms + _MEASURE_MS
        ):
            self._measure()
        return Growth(state.machine.executor, self._link_count)

    # --- for the gateway

    def admits(self, waiter: Waiter, body: bytes) -> int | None:
        """Admit a request, and return the bytes that it needs for replies, leases and sessions.

        The request's whole estimate is stored in `waiter.growth`. Return None if the request is not
        admitted: it was refused, has to wait, or was replaced by a PACK with a lower limit.
        """
        # If an earlier request of the same session is deferred, `holds` defers this one behind it.
        if self._waiting and self.holds(waiter, body):
            return None
        growth = self._new_estimate()
        # A large request takes several loop turns to estimate. Resume it where the last turn ended.
        if self._partial_estimates and _order_key(waiter) in self._partial_estimates:
            begun_body, begun_growth = self._partial_estimates.pop(_order_key(waiter))
            if begun_body is body:
                growth = begun_growth
        if not growth.add_request(body):  # the estimate continues in the next turn
            self._partial_estimates[_order_key(waiter)] = body, growth
            self._waiting_since_ms.setdefault(_order_key(waiter), self._state.now_ms)
            self._defer(waiter, body)
            return None

        if growth.zones:
            text = self._why_unknown_zone(growth.zones, body)
            if text:
                self._gateway.refuse(waiter.client, waiter.request_id, ErrorCode.BAD_REQUEST, text)
                return None
        if growth.parcel_limit:  # the request is a PACK
            lowered = self._with_lower_limit(body)
            if lowered != body:  # submit the new body instead; the gateway calls `admits` again
                self._gateway.request(waiter.client, waiter.request_id, lowered)
                return None

        waiter.growth = growth.bytes + growth.others
        if waiter.growth >= self._gateway.spare_bytes:
            is_admitted = self._admit_beyond_spare(waiter, body, growth)
            if not is_admitted:
                return None
        if growth.changes_links:
            # `growth.links` includes the links in flight. A configuration may not have raised it,
            # but counts as a link too.
            added_links = max(growth.links - self._link_count, 1)
            self._link_requests.append((waiter, added_links))
            self._link_count += added_links
        return growth.others

    def _why_unknown_zone(self, zones: list[bytes], body: bytes) -> str:
        """Return the error for the first time zone that this node lacks, or "" if it has them all.

        Also return "" if another shard owns the request, because that shard's leader decides.
        """
        find_zone = self._state.calendar.zone
        missing_zones = (zone for zone in zones if not find_zone(zone.decode(errors="replace")))
        unknown = next(missing_zones, None)
        if unknown is None or self._belongs_to_other_shard(body):
            return ""
        problem = f"the leader does not know the time zone {describe_name(unknown)}: "
        if find_zone("Europe/London"):  # any well-known zone shows that there is zone data
            return problem + (
                "use a name from the IANA database, such as America/New_York, or update tzdata on "
                "every node"
            )
        return problem + "it has no time zone data; install tzdata on every node, or use UTC"

    def _belongs_to_other_shard(self, body: bytes) -> bool:
        shards = self._state.machine.shards
        return bool(shards.number and shards.moved_reply(body))

    def _with_lower_limit(self, body: bytes) -> bytes:
        """Return a PACK request with its limit lowered, so that the parcel fits on every voter."""
        if self._measured_ms != self._state.now_ms:
            self._measure()
        parcel_bytes = self._memory.parcel_bytes(self._pending_bytes)
        return body[:REQUEST_HEAD_BYTES] + moves.limited(body[REQUEST_HEAD_BYTES:], parcel_bytes)

    def _admit_beyond_spare(self, waiter: Waiter, body: bytes, growth: Growth) -> bool:
        """Admit, refuse or defer a request that does not fit into the spare memory.

        Return True if it is admitted. That may turn the throttle on.
        """
        memory = self._memory
        refusal = None
        if growth.brought:  # the request adds data
            refusal = self._refusal_of_data(growth)
        if refusal is None and memory.percent >= 100:  # at the memory limit, sessions are limited
            refusal = self._refusal_of_session(body)

        # A request for another shard is not refused, because it may fit there.
        if refusal is None or self._belongs_to_other_shard(body):
            # Compare its bytes for leases and replies with its bytes for new data.
            if growth.others > growth.bytes:
                estimate_bytes = waiter.growth
                bytes_until_full = memory.left_bytes(memory.full_percent)
                if self._pending_bytes + estimate_bytes > bytes_until_full:
                    self._allowances.start(self._pending_bytes)  # turn the throttle on
            return True

        # Defer a request that may fit later. It is refused below only if it has waited too long.
        if refusal is _BUSY_REFUSAL:
            now_ms = self._state.now_ms
            since_ms = self._waiting_since_ms.setdefault(_order_key(waiter), now_ms)
            if now_ms < since_ms + _WAIT_MS_MAX:
                self._defer(waiter, body)
                return False
        self._gateway.refuse(waiter.client, waiter.request_id, *refusal)
        return False

    def _defer(self, waiter: Waiter, body: bytes) -> None:
        """Defer a request: start a queue for its session, and append the request to that queue."""
        self._waiting[_order_key(waiter)] = deque()
        # The session's later requests must not overtake it. So take back the spare memory. The
        # gateway must then ask Admission about every request. The pending bytes do not change.
        self._grant(spare_bytes=0, pending_bytes=self._pending_bytes)
        self._state.due_ms = 0  # make the next loop turn schedule the retry
        self.holds(waiter, body)  # appends the request; the result is always True here

    def holds(self, waiter: Waiter, body: bytes) -> bool:
        """Keep a request from overtaking the deferred requests of its session.

        Return False if the session has none. Otherwise queue the request behind them, or refuse it
        if too many bytes are queued, and return True.
        """
        requests = self._waiting.get(_order_key(waiter))  # the key is the session, or the client
        if requests is None:
            return False
        if self._waiting_bytes > self._state.config.gateway.waiting_bytes_max:
            self._gateway.refuse(waiter.client, waiter.request_id, *_BUSY_REFUSAL)
        else:
            requests.append((waiter.client, waiter.request_id, body))
            self._waiting_bytes += len(body)
        return True

    def drop(self, clients: Collection[object]) -> None:
        """Forget the waiting requests of clients whose tokens were revoked or have expired."""
        for key, requests in self._waiting.items():
            kept: deque[_Request] = deque()
            for client, request_id, body in requests:
                if client in clients:
                    self._waiting_bytes -= len(body)
                else:
                    kept.append((client, request_id, body))
            self._waiting[key] = kept

    def _refusal_of_data(self, growth: Growth) -> _Refusal | None:
        """Return the refusal of a request that adds data, or None if the request fits.

        The result is _BUSY_REFUSAL if the request may fit once the pending requests are applied.
        """
        memory = self._memory
        needed = growth.bytes
        if growth.is_exchange():  # the request removes about as much data as it adds
            # It may even exceed the memory limit by `exchange_percent`. The baseline is 100 %,
            # unless the usage has been higher throughout this term.
            needed = growth.net_bytes
            left = memory.left_bytes(self._baseline_percent + self._config.exchange_percent)
        elif memory.refusal:  # memory or a disk is full
            if memory.reserve.admit(growth):  # a small write may use the reserve
                return None
            left = 0
        else:
            left = memory.left_bytes(self._line_percent)
        if needed <= max(left - self._pending_bytes, 0):
            return None
        if needed <= left or self._link_count:  # the estimate is smaller once the links are applied
            return _BUSY_REFUSAL
        return memory.why_not_fitting(needed, self._line_percent)

    def _refusal_of_session(self, body: bytes) -> _Refusal | None:
        """Return the refusal of a request that would make the sessions grow, or None.

        This is called at the memory limit. A session stores each reply until its client has
        acknowledged it, so a session with too many stored replies is refused. A new session is
        refused if sessions already use much of the memory.
        """
        machine = self._state.machine
        sessions = machine.sessions
        session_id, _, acknowledged, _ = REQUEST.unpack_from(body)
        session = sessions.by_id.get(session_id)
        first_operation = body[_OPERATION_AT : _OPERATION_AT + 1]  # empty if there is no command
        if session_id == NO_SESSION:
            return None
        if first_operation and first_operation[0] in RELIEVING:
            return None  # such an operation, for example a purge, can end an overload
        if session is not None:
            # `firsts` has the first sequence number of each stored reply.
            if len(session.firsts) < _UNACKNOWLEDGED_MAX:
                return None
            # Refuse the request unless it frees the oldest reply by acknowledging it. A reply that
            # is None does not exist yet, and cannot be freed.
            frees_oldest = acknowledged >= session.firsts[0] and session.replies[0] is not None
            is_refused = not frees_oldest
        else:
            used_bytes = (
                SESSION_BYTES * len(sessions.by_id)
                + _CLOSED_SESSION_BYTES * len(sessions.closed)
                + WAIT_BYTES * len(machine.executor.waits.pending)
            )
            is_refused = used_bytes > self._memory.smallest_limit // _CLIENTS_DIVISOR
        if is_refused:
            return ErrorCode.SESSION_LIMIT, _SESSIONS_TEXT
        return None

    # --- for the leader

    def admit_tick(self, command: bytes) -> int | None:
        """Admit a TICK, the command that enqueues a schedule's message.

        Count it as pending and return its estimate in bytes, or return None if it does not fit.
        """
        growth = self._new_estimate()
        growth.add(command[_LENGTH_BYTES:])
        # `brought` is the size of the message, and `bytes` the memory that the message needs.
        if growth.brought:
            left_bytes = self._memory.left_bytes(self._line_percent) - self._pending_bytes
            if growth.bytes > left_bytes:
                return None
        self._gateway.spare_bytes -= growth.bytes  # this raises `_pending_bytes` by as much
        return growth.bytes

    @property
    def due_ms(self) -> int | None:
        """When `tick` must be called for the waiting requests, or None if none waits."""
        if not self._waiting:
            return None
        if self._partial_estimates:  # a large request is partly estimated, so continue at once
            return self._state.now_ms
        return self._state.now_ms + _MEASURE_MS

    @property
    def is_busy(self) -> bool:
        """Whether `tick` has anything to do."""
        return bool(self._waiting_since_ms) or self._allowances.is_due

    def tick(self) -> None:
        """Keep the throttle up to date, and try the waiting requests again.

        The node must be serving, and no other thread may be using the state machine.
        """
        if self._allowances.is_due:  # the throttle may need to be turned on, off or renewed
            if self._measured_ms is None:
                self._measure()
            # The baseline is 100 %, unless the usage has been higher throughout this term.
            excess_percent = max(0, self._memory.percent - self._baseline_percent)
            self._allowances.update(self._pending_bytes, excess_percent)
        if self._waiting and self._state.now_ms >= (self._measured_ms or 0) + _MEASURE_MS:
            self._measure()
            longest_waiting_first = sorted(self._waiting, key=self._waiting_since_ms.__getitem__)
            for session in longest_waiting_first:
                self._try_again(session)
        else:
            # A large request takes several turns to estimate. That needs no new measurement.
            partly_estimated = [
                session for session in self._waiting if session in self._partial_estimates
            ]
            for session in partly_estimated:
                self._try_again(session)
        if not self._waiting:
            self._waiting_since_ms.clear()
            self._partial_estimates.clear()

    def _try_again(self, session: object) -> None:
        """Resubmit the waiting requests of one session in order, until one has to wait again.

        `session` is a result of `_order_key`.
        """
        requests = self._waiting.pop(session)
        while requests:
            client, request_id, body = requests.popleft()
            self._waiting_bytes -= len(body)
            if not self._gateway.request(client, request_id, body):
                # The gateway did nothing, because it must hear from a quorum first.
                self._gateway.refuse(client, request_id, *_BUSY_REFUSAL)
            # The gateway calls back into `admits`, which may have deferred the request again.
            if session in self._waiting:
                self._waiting[session] += requests  # the others stay behind it
                return
            self._waiting_since_ms.pop(session, None)

    def close(self, leader: str) -> None:
        """End the term. Refuse the waiting requests, which were not executed, and name `leader`."""
        for requests in self._waiting.values():
            for client, request_id, _ in requests:
                self._gateway.refuse(
                    client,
                    request_id,
                    ErrorCode.NOT_LEADER,
                    "this node is no longer the leader",
                    leader,
                )
        self._waiting = {}
        self._waiting_since_ms = {}
        self._partial_estimates = {}
        self._link_requests = []
        self._waiting_bytes = 0
        self._baseline_percent = 0
        self._link_count = 0
        self._allowances.close()
        self._forget_measurement()


def _order_key(waiter: Waiter) -> object:
    """Return the key shared by requests that must keep their order: the session, or the client."""
    if waiter.session == NO_SESSION:
        return waiter.client
    return waiter.session
