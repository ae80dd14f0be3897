"""What memory the nodes have left, and what follows from it.

Each node looks at its own. The leader also asks the voters, which hold the same queues and keys.
Where one of them is nearly full, a request that would make these grow is refused before it is
proposed; all others go on, so that somebody can make room. Requests come in again only when clearly
less is in use: else the limit would come and go with every message. Meanwhile small writes can
use a reserve (memoryreserve.py).

A voter that is behind, or is not heard, must have room for what the leader has: that is compared
with its limit too, as it was last told. A node that installs a snapshot holds two states for a
moment, and says what it said before.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import NamedTuple

from raftnet.errors import ErrorCode, MalformedError
from raftnet.node.actionlog import INFO, WARNING
from raftnet.node.memorygrowth import grows
from raftnet.node.memoryreserve import Reserve
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.watches import Watches
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.wire.frames import Kind
from raftnet.wire.memory import (
    MemoryUse,
    decode_memory,
    decode_memory_reply,
    encode_memory_reply,
)

_MB = 1_000_000
# While memory is full, the recent changes of keys and the cached log entries may each take this
# fraction of the limit. A small entry needs several times the memory of its data.
_CHANGES_DIVISOR, _ENTRIES_DIVISOR = 200, 800
_ADVICE = "consume or delete messages or keys, or restart the nodes with a higher --memory"

# Gives the bytes that this process has in use. Where these are at least so many as it is given, it
# looks closely, and returns to the system what is free.
Measure = Callable[[int], int]


class _Level(IntEnum):
    """How much is in use."""

    ROOM = 0
    SHORT = 1       # people are warned
    FULL = 2        # requests are refused


class _Use(NamedTuple):
    """What a node uses of what it, or another one, may use."""

    used: int           # bytes
    limit: int          # bytes, above 0
    address: str        # whose limit it is

    @property
    def percent(self) -> int:
        return 100 * self.used // self.limit

    @property
    def text(self) -> str:
        return f"{self.used // _MB} MB in use, limit {self.limit // _MB} MB on {self.address}"


class Memory:
    """One node's. `measure` None: nobody can tell what is in use, and nothing is refused."""

    def __init__(self, state: NodeState, gateway: Gateway, watches: Watches, snapshots: Snapshots,
                 measure: Measure | None):
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self._snapshots = snapshots
        self._config = state.config.memory
        self._measure = measure if self._config.limit_bytes else None
        self._used = 0                              # bytes, as seen last
        self._told: dict[str, MemoryUse] = {}       # by other voters; by the address asked
        self._older: set[str] = set()               # those that do not know the question
        self._asked_term = 0                        # in which the voters were last asked
        self._level = _Level.ROOM
        self._refusal = ""                          # what is said to clients
        self._reserve = Reserve()
        self._reserve_end_percent = 0               # of the limit; set when memory becomes full

    # --- looking

    @property
    def is_new_leader(self) -> bool:
        """Whether `look` is due at once, because a follower may be full."""
        return self._state.serving_term not in (0, self._asked_term) and self._measure is not None

    def look(self) -> int:
        """See what is in use, and ask the voters; the next look is to follow in so many ms."""
        config = self._config
        if self._measure is None:
            return config.look_ms
        if self._state.serving_term:
            self._ask()
        else:
            self._told.clear()
        if self._level == _Level.FULL:
            self._trim_caches()
        self._see()
        self._reserve.measured()
        worst = self._judge()
        left_bytes = worst.limit * config.full_percent // 100 - worst.used
        if left_bytes <= 0:
            return config.look_ms
        return min(max(left_bytes // config.growth_bytes_per_ms, config.look_ms_min),
                   config.look_ms)

    @property
    def _smallest_limit(self) -> int:
        return min([self._config.limit_bytes, *(use.limit for use in self._told.values())])

    def _trim_caches(self) -> None:
        """Shrink the caches that grow with every request, or they would use up the reserve."""
        self._watches.trim(self._smallest_limit // _CHANGES_DIVISOR)
        if self._state.raft is not None:
            self._state.raft.log.trim_memory(self._smallest_limit // _ENTRIES_DIVISOR)

    def _see(self) -> None:
        if self._measure is None or self._used and self._snapshots.is_busy:
            return
        self._used = self._measure(self._smallest_limit * self._config.warn_percent // 100)

    def _ask(self) -> None:
        """Ask the reachable voters, or all at the start of a term. The last answers of the others
        still count."""
        state = self._state
        raft = state.raft
        assert raft is not None, "it leads"
        others = {state.address_of(node_id): node_id for node_id in raft.membership.voters
                  if node_id != state.node_id}
        for address in [each for each in self._told if each not in others]:
            del self._told[address]
        for address, node_id in others.items():
            is_heard = raft.progress[node_id].heard_within(raft.timeout_of(node_id), raft.now_ms)
            if address not in self._older and (is_heard or self.is_new_leader):
                state.links.send_frame(address, Kind.MEMORY, b"")
        self._asked_term = state.serving_term

    # --- questions and answers

    def asked(self, client: object, request_id: int, body: bytes) -> None:
        """A MEMORY, of the leader or of a client."""
        state = self._state
        try:
            decode_memory(body)
        except MalformedError as error:
            state.refuse(client, request_id, ErrorCode.BAD_REQUEST, str(error))
            return
        self._see()
        state.answer(client, request_id, Kind.MEMORY_REPLY, encode_memory_reply(self.use))

    @property
    def use(self) -> MemoryUse:
        """What this node says of itself, as it saw it last."""
        limit = self._config.limit_bytes if self._measure is not None else 0
        is_full = bool(self._state.serving_term) and self._level == _Level.FULL
        return MemoryUse(self._used, limit, is_full)

    def told(self, address: str, body: bytes) -> None:
        """The answer of a voter. Raises MalformedError."""
        use = decode_memory_reply(body)
        if use.limit and self._state.serving_term:
            self._told[address] = use
            self._judge()

    def not_known(self, address: str) -> None:
        """The program there is older than the question."""
        self._older.add(address)

    def connected(self, address: str) -> None:
        """Another program may run there now."""
        self._older.discard(address)

    # --- what follows

    def _judge(self) -> _Use:
        """Refuse what grows, or let it in again. Gives the limit that is nearest."""
        state, config = self._state, self._config
        uses = [_Use(self._used, config.limit_bytes, state.address)]
        uses += [_Use(max(use.used, self._used), use.limit, address)
                 for address, use in self._told.items()]
        worst = max(uses, key=lambda use: use.percent)
        before, self._level = self._level, self._level_at(worst.percent)
        if before != _Level.FULL or not state.serving_term:
            # The reserve starts at the usage that this leader found, because a fast producer
            # overshoots full_percent of a small limit between two measurements.
            self._reserve_end_percent = min(worst.percent + config.reserve_percent,
                                            config.reserve_end_percent_max)
        self._reserve.free_bytes = min(use.limit * self._reserve_end_percent // 100 - use.used
                                       for use in uses)
        self._reserve.keys_only_bytes = worst.limit * config.keys_only_percent // 100
        again_percent = config.full_percent - config.margin_percent
        self._refusal = (f"memory is full ({worst.text}), and usage must fall below "
                         f"{again_percent} %: {_ADVICE}")
        state.memory_note = {
            _Level.ROOM: "",
            _Level.SHORT: f"memory is nearly full ({worst.text}), so enqueues and puts will soon "
                          f"be refused: {_ADVICE}",
            _Level.FULL: f"memory is full ({worst.text}), so enqueues and puts are refused: "
                         f"{_ADVICE}"}[self._level]
        if self._level != before:
            self._gateway.refuse_growth(self._why_refused if self._level == _Level.FULL else None)
            state.actions.say("memory", "%s", state.memory_note or "memory usage is back to normal "
                              f"({worst.text})", level=WARNING if self._level > before else INFO)
        return worst

    def _level_at(self, percent: int) -> _Level:
        """A level that was reached is left only clearly below where it begins."""
        config, level = self._config, self._level
        if percent >= config.full_percent - config.margin_percent * (level == _Level.FULL):
            return _Level.FULL
        if percent >= config.warn_percent - config.margin_percent * (level != _Level.ROOM):
            return _Level.SHORT
        return _Level.ROOM

    def _why_refused(self, body: bytes) -> str:
        """For the gateway: "" where that request may come in."""
        machine = self._state.machine
        is_refused = grows(body, machine) and not self._reserve.admit(body, machine)
        return self._refusal if is_refused else ""
