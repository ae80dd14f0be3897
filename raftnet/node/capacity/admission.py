"""Admission: the leader accepts a request that adds data only if it fits on every voter.

A request fits if the last measurement, the estimates of all requests that were not applied then,
and its own estimate (memorygrowth.py) stay below a line. If only the others are in its way, it
waits until they are applied and measured. A new leader has applied all inherited entries before it
serves, and measures then. Requests that add no data are counted too, but not refused: they turn the
throttle on before they can fill the memory (allowances.py).

With plenty of room, the gateway counts a small request by its size alone, as the worst request of
that size, and asks nobody (`Gateway.spare_bytes`).

Only a scan of all names could tell the size of a parcel. So a PACK is never refused: the leader
lowers its limit to what fits, and applying it compares the size with that.

Zone data differs between machines, so a schedule's zone is checked here too, and not when applying.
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

_MEASURE_MS = 10  # between two measurements for requests
_WAIT_MS_MAX = 2_000  # without progress; then BUSY
_SPARE_DIVISOR = 4  # of the room, for requests that are counted by their size
_CLIENTS_DIVISOR = 10  # of the limit, for sessions and waits, once it is reached
_CLOSED_BYTES = 46
_UNACKNOWLEDGED_MAX = 100  # replies of one session, once the limit is reached
_OPERATION_AT = REQUEST_HEAD_BYTES + 4
_SESSIONS_TEXT = (
    "memory is full, and sessions use much of it: reuse one client per program, "
    "close it on exit and acknowledge its replies; an idle session expires after 10 "
    "minutes"
)

_Refusal = tuple[ErrorCode, str]
_Request = tuple[object, int, bytes]  # client, request id, body
_WAIT = (ErrorCode.BUSY, "earlier requests may need the memory that is left: retry later")


class Admission:
    """The account of one node while it is the leader."""

    def __init__(self, state: NodeState, gateway: Gateway, memory: Memory) -> None:
        self._state = state
        self._gateway = gateway
        self._memory = memory
        self._config = config = state.config.memory
        self._allowances = Allowances(state, gateway, memory)
        # A request may pass full_percent, but must leave the whole reserve.
        self._line_percent = config.reserve_end_percent_max - config.reserve_percent
        self._lowest_percent = 0  # of this term's usage, but at least 100; 0: not known
        self._granted_bytes = 0  # `gateway.spare_bytes`, were nothing pending
        self._linking: list[tuple[Waiter, int]] = []  # requests in flight, with `Growth.links`
        self._links = 0  # their sum
        self._much_bytes = 0  # pending, from which a new measurement is useful
        self._measured_ms: int | None = None  # None: measure before the next request
        # Requests that wait, by session, and when the first of each began to.
        self._waiting: dict[object, deque[_Request]] = {}
        self._waiting_bytes = 0
        self._since_ms: dict[object, int] = {}
        self._unfinished: dict[object, tuple[bytes, Growth]] = {}  # estimates that take turns
        gateway.gate, gateway.spare_bytes = self, 0
        memory.on_change = self._forget_measurement

    # --- the account

    @property
    def _pending_bytes(self) -> int:
        """The estimates of all requests that were not applied at the last measurement."""
        return self._granted_bytes - self._gateway.spare_bytes

    def _grant(self, spare_bytes: int, pending_bytes: int) -> None:
        self._granted_bytes, self._gateway.spare_bytes = spare_bytes, spare_bytes - pending_bytes

    def _forget_measurement(self) -> None:
        self._measured_ms = None
        self._grant(0, self._pending_bytes)

    def _measure(self) -> None:
        memory = self._memory
        memory.measure()
        admitted = self._gateway.admitted()
        if self._linking:
            in_flight = set(admitted)
            self._linking = [each for each in self._linking if each[0] in in_flight]
            self._links = sum([links for _, links in self._linking])
        self._measured_ms = self._state.now_ms
        percent = max(memory.percent, 100)
        self._lowest_percent = min(self._lowest_percent or percent, percent)
        has_plenty = not (memory.refusal or self._waiting or self._state.memory_note)
        room = memory.left_bytes(memory.full_percent) if has_plenty else 0
        self._much_bytes = memory.left_bytes(self._line_percent) // (2 * _SPARE_DIVISOR)
        self._grant(room // _SPARE_DIVISOR, sum([waiter.growth for waiter in admitted]))

    def _estimate(self) -> Growth:
        """Return an empty estimate, after a new measurement if much is pending."""
        state = self._state
        if self._measured_ms is None or (
            self._granted_bytes - self._gateway.spare_bytes > self._much_bytes
            and state.now_ms >= self._measured_ms + _MEASURE_MS
        ):
            self._measure()
        return Growth(state.machine.executor, self._links)

    # --- for the gateway

    def admits(self, waiter: Waiter, body: bytes) -> int | None:
        """Count the next request of a session, and return the memory for its reply and leases. Or
        else refuse it or let it wait, and return None."""
        if self._waiting and self.holds(waiter, body):
            return None
        growth = self._estimate()
        if self._unfinished and (begun := self._unfinished.pop(_key_of(waiter), None)):
            growth = begun[1] if begun[0] is body else growth
        if not growth.add_request(body):
            self._unfinished[_key_of(waiter)] = body, growth
            self._since_ms.setdefault(_key_of(waiter), self._state.now_ms)
            self._let_wait(waiter, body)
            return None
        if growth.zones and (text := self._why_unknown_zone(growth.zones, body)):
            self._gateway.refuse(waiter.client, waiter.request_id, ErrorCode.BAD_REQUEST, text)
            return None
        if growth.parcel_limit and (lowered := self._with_lower_limit(body)) != body:
            self._gateway.request(waiter.client, waiter.request_id, lowered)
            return None
        waiter.growth = growth.bytes + growth.others
        if waiter.growth >= self._gateway.spare_bytes and not self._has_room(waiter, body, growth):
            return None
        if growth.changes_links:
            self._linking.append((waiter, max(growth.links - self._links, 1)))
            self._links += self._linking[-1][1]
        return growth.others

    def _why_unknown_zone(self, zones: list[bytes], body: bytes) -> str:
        """Return the error for the first zone that this node lacks, or "". If another shard owns
        the request, its leader decides."""
        find, shards = self._state.calendar.zone, self._state.machine.shards
        unknown = next((zone for zone in zones if not find(zone.decode(errors="replace"))), None)
        if unknown is None or shards.number and shards.moved_reply(body):
            return ""
        return f"the leader does not know the time zone {describe_name(unknown)}: " + (
            "use a name from the IANA database, such as America/New_York, or update tzdata on "
            "every node"
            if find("Europe/London")
            else "it has no time zone data; install tzdata on every node, or use UTC"
        )

    def _with_lower_limit(self, body: bytes) -> bytes:
        """Return a request with a PACK whose parcel fits on every voter."""
        if self._measured_ms != self._state.now_ms:
            self._measure()
        return body[:REQUEST_HEAD_BYTES] + moves.limited(
            body[REQUEST_HEAD_BYTES:], self._memory.parcel_bytes(self._pending_bytes)
        )

    def _has_room(self, waiter: Waiter, body: bytes, growth: Growth) -> bool:
        """Decide about a request that does not fit into the spare memory."""
        state, memory, shards = self._state, self._memory, self._state.machine.shards
        refusal = self._why_not(growth) if growth.brought else None
        if refusal is None and memory.percent >= 100:
            refusal = self._why_no_session(body)
        if refusal is None or shards.number and shards.moved_reply(body):  # its owner may fit it
            if growth.others > growth.bytes and (
                self._pending_bytes + waiter.growth > memory.left_bytes(memory.full_percent)
            ):
                self._allowances.start(self._pending_bytes)
            return True
        if refusal is _WAIT and state.now_ms < _WAIT_MS_MAX + self._since_ms.setdefault(
            _key_of(waiter), state.now_ms
        ):
            self._let_wait(waiter, body)
        else:
            self._gateway.refuse(waiter.client, waiter.request_id, *refusal)
        return False

    def _let_wait(self, waiter: Waiter, body: bytes) -> None:
        self._waiting[_key_of(waiter)] = deque()
        self._grant(0, self._pending_bytes)
        self._state.due_ms = 0
        self.holds(waiter, body)

    def holds(self, waiter: Waiter, body: bytes) -> bool:
        """Let a request wait if an earlier one of its session does, and return whether it does."""
        requests = self._waiting.get(_key_of(waiter))
        if requests is None:
            return False
        if self._waiting_bytes > self._state.config.gateway.waiting_bytes_max:
            self._gateway.refuse(waiter.client, waiter.request_id, *_WAIT)
        else:
            requests.append((waiter.client, waiter.request_id, body))
            self._waiting_bytes += len(body)
        return True

    def drop(self, clients: Collection[object]) -> None:
        """Forget the waiting requests of clients that have lost their rights."""
        for key, requests in self._waiting.items():
            self._waiting_bytes -= sum([len(each[2]) for each in requests if each[0] in clients])
            self._waiting[key] = deque(each for each in requests if each[0] not in clients)

    def _why_not(self, growth: Growth) -> _Refusal | None:
        """Return the refusal of a request that brings data, or None if it fits."""
        memory, needed = self._memory, growth.bytes
        if growth.is_exchange():
            needed = growth.net_bytes
            left = memory.left_bytes(self._lowest_percent + self._config.exchange_percent)
        elif memory.refusal:
            if memory.reserve.admit(growth):
                return None
            left = 0
        else:
            left = memory.left_bytes(self._line_percent)
        if needed <= max(left - self._pending_bytes, 0):
            return None
        if needed <= left or self._links:  # the estimate is smaller once these are applied
            return _WAIT
        return memory.why_not_fitting(needed, self._line_percent)

    def _why_no_session(self, body: bytes) -> _Refusal | None:
        """Stop the growth of sessions, if they have a part in reaching the limit."""
        machine = self._state.machine
        sessions = machine.sessions
        session_id, _, acknowledged, _ = REQUEST.unpack_from(body)
        session = sessions.by_id.get(session_id)
        if session_id == NO_SESSION or not RELIEVING.isdisjoint(
            body[_OPERATION_AT : _OPERATION_AT + 1]
        ):
            return None
        if session is not None:
            is_refused = len(session.firsts) >= _UNACKNOWLEDGED_MAX and (
                acknowledged < session.firsts[0] or session.replies[0] is None
            )
        else:
            is_refused = (
                SESSION_BYTES * len(sessions.by_id)
                + _CLOSED_BYTES * len(sessions.closed)
                + WAIT_BYTES * len(machine.executor.waits.pending)
                > self._memory.smallest_limit // _CLIENTS_DIVISOR
            )
        return (ErrorCode.SESSION_LIMIT, _SESSIONS_TEXT) if is_refused else None

    # --- for the leader

    def admit_tick(self, command: bytes) -> int | None:
        """Count a TICK with its length and return its estimate, or None if it does not fit."""
        growth = self._estimate()
        growth.add(command[_OPERATION_AT - REQUEST_HEAD_BYTES :])
        if growth.brought and growth.bytes > (
            self._memory.left_bytes(self._line_percent) - self._pending_bytes
        ):
            return None
        self._gateway.spare_bytes -= growth.bytes
        return growth.bytes

    @property
    def due_ms(self) -> int | None:
        """When `tick` must be called for the requests that wait."""
        if not self._waiting:
            return None
        return self._state.now_ms + (0 if self._unfinished else _MEASURE_MS)

    @property
    def is_busy(self) -> bool:
        """Whether `tick` has anything to do."""
        return bool(self._since_ms) or self._allowances.is_due

    def tick(self) -> None:
        """Keep the throttle up to date, and try the waiting requests again. The node must be
        serving, and the machine not lent."""
        if self._allowances.is_due:
            if self._measured_ms is None:
                self._measure()
            self._allowances.update(
                self._pending_bytes, max(0, self._memory.percent - self._lowest_percent)
            )
        if self._waiting and self._state.now_ms >= (self._measured_ms or 0) + _MEASURE_MS:
            self._measure()
            for key in sorted(self._waiting, key=self._since_ms.__getitem__):
                self._try_again(key)
        else:
            for key in [key for key in self._waiting if key in self._unfinished]:
                self._try_again(key)
        if not self._waiting:
            self._since_ms.clear()
            self._unfinished.clear()

    def _try_again(self, key: object) -> None:
        requests = self._waiting.pop(key)
        while requests:
            client, request_id, body = requests.popleft()
            self._waiting_bytes -= len(body)
            if not self._gateway.request(client, request_id, body):
                self._gateway.refuse(client, request_id, *_WAIT)
            if key in self._waiting:
                self._waiting[key] += requests
                return
            self._since_ms.pop(key, None)

    def close(self, leader: str) -> None:
        """End the term: the requests that wait were not executed."""
        for requests in self._waiting.values():
            for client, request_id, _ in requests:
                self._gateway.refuse(
                    client,
                    request_id,
                    ErrorCode.NOT_LEADER,
                    "this node is no longer the leader",
                    leader,
                )
        self._waiting, self._since_ms, self._unfinished, self._linking = {}, {}, {}, []
        self._waiting_bytes = self._lowest_percent = self._links = 0
        self._allowances.close()
        self._forget_measurement()


def _key_of(waiter: Waiter) -> object:
    """Return the name of the requests that must keep their order."""
    return waiter.client if waiter.session == NO_SESSION else waiter.session
