"""The memory and disk space that the nodes have left, and the refusal of growth.

Each node measures its own. The leader also asks the voters, which hold the same queues and keys.
If one of them is nearly full, a request that would make these grow is refused before it is
proposed (admission.py); all others continue, so that consumers can make room. Requests are accepted
again only when clearly less is in use, or the limit would come and go with every message. Meanwhile
small writes can use a reserve (memoryreserve.py).

A voter that is behind or unreachable must have memory for the leader's state, so that is compared
with the limit that the voter last reported. A node that installs a snapshot holds two states for a
moment, and repeats its previous report. A leader never does, because it goes on admitting requests.

A disk counts as full when it has just enough room for the next snapshot of each voter on it
(snapshots/footprint.py). A voter that is unreachable, or cannot write at all, does not count: the
cluster continues without it, and its operator must free space in any case.
"""

from collections.abc import Callable
from enum import IntEnum
from typing import NamedTuple

from raftnet.config import MIB, MemoryConfig
from raftnet.errors import ErrorCode, MalformedError
from raftnet.node.capacity.memoryreserve import Reserve
from raftnet.node.logs.actionlog import INFO, WARNING
from raftnet.node.serving.gateway import UNLIMITED_BYTES
from raftnet.node.serving.watches import Watches
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.wire.frames import Kind
from raftnet.wire.memory import (
    DiskUse,
    MemoryUse,
    decode_disk_use,
    decode_memory,
    decode_memory_reply,
    encode_memory_reply,
)
from raftnet.wire.moves import Room
from raftnet.wire.statistics import NOT_KNOWN, Table
from raftnet.wire.text.limits import (
    SHORT_DISK,
    SHORT_DISK_ADVICE,
    SHORT_DISK_COLUMNS,
    short_disk_text,
)

_MB = 1_000_000
# While memory is full, the recent changes of keys and the cached log entries may each take this
# fraction of the limit. A small entry needs several times the memory of its data.
_CHANGES_DIVISOR, _ENTRIES_DIVISOR = 200, 800
_DRAINED_ENTRIES_BYTES = 64 * 1024  # of log entries that stay cached after a drain
_DISK_GROWTH = 4  # a byte of state uses disk space this many times faster than memory
_PACK_FACTOR = 2  # PACK needs this many times the size of its parcel in memory
_DISK_COPIES = 3  # of an installed parcel: in the log, in the snapshot and in pages
# A node without data uses this much, and an eighth of its limit for caches.
_EMPTY_BYTES, _EMPTY_DIVISOR = 32 * MIB, 8
_ADVICE = "consume or delete messages or keys, or restart the nodes with a higher --memory"

# Gives the bytes that this process has in use. Where these are at least so many as it is given, it
# looks closely, and returns to the system what is free.
Measure = Callable[[int], int]


class _Level(IntEnum):
    """How much is in use."""

    ROOM = 0
    SHORT = 1  # people are warned
    FULL = 2  # requests are refused


class _Use(NamedTuple):
    """What a node uses of what it, or another one, may use."""

    used: int  # bytes
    limit: int  # bytes, above 0
    address: str  # whose limit it is

    @property
    def percent(self) -> int:
        return 100 * self.used // self.limit

    @property
    def text(self) -> str:
        return f"{self.used // _MB} MB in use, limit {self.limit // _MB} MB on {self.address}"


class _Gauge:
    """The level of one resource, and its reserve for small writes."""

    def __init__(self, config: MemoryConfig) -> None:
        self._config = config
        self._reserve_end_percent = 0  # of the limit; set when the resource becomes full
        self.level = _Level.ROOM
        self.reserve_bytes = self.keys_only_bytes = 0
        self.left_bytes = 0  # until it is full
        self.refusal = ""  # for clients, while it is full

    def judge(self, uses: list[_Use], leads: bool) -> _Use:
        """Set the level by the use that is nearest to its limit, and return that use."""
        config = self._config
        worst = max(uses, key=lambda use: use.percent)
        if self.level != _Level.FULL or not leads:
            # The reserve starts at the usage that this leader found, because a fast producer
            # overshoots full_percent of a small limit between two measurements.
            self._reserve_end_percent = min(
                worst.percent + config.reserve_percent, config.reserve_end_percent_max
            )
        self.level = self._level_at(worst.percent)
        self.reserve_bytes = min(
            use.limit * self._reserve_end_percent // 100 - use.used for use in uses
        )
        self.keys_only_bytes = worst.limit * config.keys_only_percent // 100
        self.left_bytes = worst.limit * config.full_percent // 100 - worst.used
        return worst

    def _level_at(self, percent: int) -> _Level:
        """A level that was reached is left only clearly below where it begins."""
        config, level = self._config, self.level
        if percent >= config.full_percent - config.margin_percent * (level == _Level.FULL):
            return _Level.FULL
        if percent >= config.warn_percent - config.margin_percent * (level != _Level.ROOM):
            return _Level.SHORT
        return _Level.ROOM


class Memory:
    """One node's limits. Without `measure`, memory use is unknown and causes no refusals."""

    def __init__(
        self, state: NodeState, watches: Watches, snapshots: Snapshots, measure: Measure | None
    ):
        self._state = state
        self._watches = watches
        self._snapshots = snapshots
        self._config = state.config.memory
        self._measure = measure if self._config.limit_bytes else None
        self._used = 0  # bytes, as seen last
        self._told: dict[str, MemoryUse] = {}  # by other voters; by the address asked
        self._used_then: dict[str, int] = {}  # by this node, when each of them told
        self._disks: dict[str, DiskUse] = {}  # by the address asked
        self._older: set[str] = set()  # those that do not know the question
        self._asked_term = 0  # in which the voters were last asked
        self._memory, self._disk = _Gauge(self._config), _Gauge(self._config)
        self.refusal = ""  # for clients; "": nothing is refused
        self.reserve = Reserve()
        self.on_change: Callable[[], None] = lambda: None  # after each new judgement
        self.percent = 0  # of its limit, that the fullest voter uses
        self.full_percent = self._config.full_percent
        self._uses: list[_Use] = []  # of the voters; empty if they are not known
        self._most_bytes = 0  # of the state, since memory was last returned
        self._has_shrunk = False  # since the last compaction of the log
        self._snapshot_index = 0  # as of the last look without a compaction
        # Moves stop a little before the warning, because measurements vary and caches still grow.
        self._move_percent = self._config.warn_percent - self._config.reserve_percent
        self._disk_room = UNLIMITED_BYTES  # the largest parcel that stays below that
        self._moves = 0, True  # the last install, and whether no parcel waits
        self.disk_tables: list[Table] = []  # for STATISTICS, while a disk is nearly full

    # --- looking

    @property
    def is_new_leader(self) -> bool:
        """Whether `look` is due at once, because a follower may be full."""
        return self._state.serving_term not in (0, self._asked_term) and self._is_measured

    @property
    def _is_measured(self) -> bool:
        return self._measure is not None or self._state.disk_free_bytes is not None

    def look(self) -> int:
        """See what is in use, and ask the voters; the next look is to follow in so many ms."""
        state, look_ms = self._state, self._config.look_ms
        if not self._is_measured:
            return look_ms
        if state.serving_term:
            self._ask()
        else:
            self._told.clear()
            self._disks.clear()
        if self._memory.level == _Level.FULL:
            self._trim_caches()
        self._see(self._has_freed_much())
        self.reserve.measured()
        self._judge()
        if self._measure is not None:
            look_ms = min(look_ms, self._time_to_fill_ms(self._memory.left_bytes))
        if state.disk_free_bytes is not None:
            state.disk_look_ms = self._time_to_fill_ms(self._disk.left_bytes // _DISK_GROWTH)
            look_ms = min(look_ms, state.disk_look_ms)
        return look_ms

    def _time_to_fill_ms(self, left_bytes: int) -> int:
        config = self._config
        if left_bytes <= 0:
            return config.look_ms
        return max(left_bytes // config.growth_bytes_per_ms, config.look_ms_min)

    def _has_freed_much(self) -> bool:
        """Return whether to give free memory back now. During a drain this happens in steps, so
        each is short. The following compaction also empties the cache of log entries, because they
        lie scattered over the memory that the messages had."""
        state, size = self._state, self._snapshots.footprint.state_bytes
        before = self._snapshot_index
        if self._snapshots.is_idle:
            self._snapshot_index = self._snapshots.index
        self._most_bytes = max(self._most_bytes, size)
        if self._most_bytes - size >= self._config.return_bytes:
            self._most_bytes, self._has_shrunk = size, True
            return True
        if not self._has_shrunk or before == self._snapshot_index or state.raft is None:
            return False
        self._has_shrunk = False
        state.raft.log.trim_memory(_DRAINED_ENTRIES_BYTES)
        return True

    @property
    def smallest_limit(self) -> int:
        """The lowest memory limit of any voter, in bytes."""
        return min([self._config.limit_bytes, *(use.limit for use in self._told.values())])

    def _trim_caches(self) -> None:
        """Shrink the caches that grow with every request, or they would use up the reserve."""
        self._watches.trim(self.smallest_limit // _CHANGES_DIVISOR)
        if self._state.raft is not None:
            self._state.raft.log.trim_memory(self.smallest_limit // _ENTRIES_DIVISOR)

    def _see(self, returns_memory: bool = False) -> None:
        if self._measure is None or (
            self._used and self._snapshots.is_busy and not self._state.serving_term
        ):
            return
        near_bytes = self.smallest_limit * self._config.warn_percent // 100
        shards, before = self._state.machine.shards, self._moves
        self._moves = shards.received_index, shards.parcel is None  # each step frees much
        self._used = self._measure(0 if returns_memory or self._moves != before else near_bytes)

    def _ask(self) -> None:
        """Ask the reachable voters, or all at the start of a term. The last answers of the others
        still count."""
        state = self._state
        raft = state.raft
        assert raft is not None, "it leads"
        others = dict.fromkeys(
            state.address_of(node_id)
            for node_id in raft.membership.voters
            if node_id != state.node_id
        )
        # A node that lost its data shares its address with its former, silent self.
        heard = {
            state.address_of(node_id)
            for node_id, progress in raft.progress.items()
            if progress.heard_within(raft.timeout_of(node_id), raft.now_ms)
        }
        for address in [each for each in self._told if each not in others]:
            del self._told[address], self._used_then[address]
        self._disks = {address: use for address, use in self._disks.items() if address in others}
        for address in others:
            is_heard = address in heard
            if not is_heard or address in self._older:
                self._disks.pop(address, None)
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
        disk = None if state.disk_full else self._own_disk()
        state.answer(client, request_id, Kind.MEMORY_REPLY, encode_memory_reply(self.use, disk))

    def _own_disk(self) -> DiskUse | None:
        footprint = self._snapshots.footprint
        if footprint.free_bytes is None:
            return None
        return DiskUse(footprint.free_bytes, footprint.needed_bytes, self._state.disk_id)

    @property
    def use(self) -> MemoryUse:
        """What this node says of itself, as it saw it last."""
        limit = self._config.limit_bytes if self._measure is not None else 0
        is_full = bool(self._state.serving_term) and self._memory.level == _Level.FULL
        return MemoryUse(self._used, limit, is_full)

    @property
    def disk_needed_bytes(self) -> int:
        """The free disk space that this node's next snapshot needs."""
        return self._snapshots.footprint.needed_bytes

    @property
    def refuses_for_disk(self) -> bool:
        """Whether this node is the leader and refuses growth because a disk is nearly full."""
        return bool(self._state.serving_term) and self._disk.level == _Level.FULL

    def told(self, address: str, body: bytes) -> None:
        """The answer of a voter. Raises MalformedError."""
        use, disk = decode_memory_reply(body), decode_disk_use(body)
        if not self._state.serving_term:
            return
        if use.limit:
            self._told[address], self._used_then[address] = use, self._used
        if disk is None:
            self._disks.pop(address, None)
        else:
            self._disks[address] = disk
        self._judge()

    def not_known(self, address: str) -> None:
        """The program there is older than the question."""
        self._older.add(address)

    def connected(self, address: str) -> None:
        """Another program may run there now."""
        self._older.discard(address)

    # --- for the admission of requests

    def measure(self) -> None:
        """See what this node uses now."""
        self._see()
        self._judge()

    @property
    def is_full(self) -> bool:
        """Whether a voter's memory is full."""
        return self._memory.level == _Level.FULL

    def left_bytes(self, percent: int) -> int:
        """Return by how much the state can grow until a voter uses that part of its limit."""
        return min(
            [use.limit * percent // 100 - use.used for use in self._uses], default=UNLIMITED_BYTES
        )

    def why_not_fitting(self, needed_bytes: int, percent: int) -> tuple[ErrorCode, str]:
        """Return the refusal of a request that needs more than is left below that part of a limit.
        It is final if the request would not fit into empty nodes either."""
        if not self._uses:
            return ErrorCode.FULL, self.refusal
        worst = min(self._uses, key=lambda use: use.limit * percent // 100 - use.used)
        limit = self.smallest_limit
        empty_bytes = min(_EMPTY_BYTES + limit // _EMPTY_DIVISOR, limit * 3 // 4)
        text = f"the request needs about {-(-needed_bytes // _MB)} MB of memory"
        if needed_bytes > max(limit * percent // 100 - empty_bytes, self.left_bytes(percent)):
            return ErrorCode.TOO_LARGE, (
                f"{text}, which a node with a limit of {limit // _MB} MB never has free: send "
                "fewer messages at once or to fewer subscribers, or restart the nodes with a "
                "higher --memory"
            )
        return ErrorCode.FULL, self.refusal or (
            f"memory is full for this size ({worst.text}): {text}; send less at once, {_ADVICE}"
        )

    # --- for moves

    def parcel_bytes(self, pending_bytes: int = 0) -> int:
        """Return the size of the largest parcel that the voters can make. A full node can use as
        much as its reserve, because it has that memory back when the parcel is delivered."""
        return (
            max(
                self.left_bytes(self.full_percent) - pending_bytes,
                self.smallest_limit * self._config.reserve_percent // 100,
            )
            // _PACK_FACTOR
        )

    def room(self) -> Room:
        """Measure, and return the room that every voter has for moves."""
        self.measure()
        return Room(
            self.parcel_bytes(),
            max(self.left_bytes(self._move_percent), 0),
            max(self._disk_room, 0),
        )

    # --- what follows

    def _judge(self) -> None:
        """Refuse requests that grow the state, or accept them again."""
        self._judge_memory()
        self._judge_disks()
        full = [gauge for gauge in (self._memory, self._disk) if gauge.level == _Level.FULL]
        self.refusal = "; ".join([gauge.refusal for gauge in full])
        if full:
            tightest = min(full, key=lambda gauge: gauge.reserve_bytes)
            self.reserve.free_bytes = tightest.reserve_bytes
            self.reserve.keys_only_bytes = tightest.keys_only_bytes
        self.on_change()

    def _judge_memory(self) -> None:
        state, config, gauge = self._state, self._config, self._memory
        if self._measure is None:
            return
        uses = [_Use(self._used, config.limit_bytes, state.address)]
        uses += [
            _Use(max(use.used, self._used), use.limit, address)
            for address, use in self._told.items()
        ]
        before = gauge.level
        worst = gauge.judge(uses, bool(state.serving_term))
        self.percent = worst.percent
        self._uses = (
            uses[:1]
            + [  # a voter will grow as much as this node has since it told
                use._replace(
                    used=max(use.used, told.used + self._used - self._used_then[use.address])
                )
                for use, told in zip(uses[1:], self._told.values(), strict=True)
            ]
        )
        again_percent = config.full_percent - config.margin_percent
        gauge.refusal = (
            f"memory is full ({worst.text}), and usage must fall below {again_percent} %: {_ADVICE}"
        )
        # Pools stop writing their history at the words "enqueues and puts", here and in disk_note.
        state.memory_note = {
            _Level.ROOM: "",
            _Level.SHORT: f"memory is nearly full ({worst.text}), so enqueues and puts will soon "
            f"be refused: {_ADVICE}",
            _Level.FULL: f"memory is full ({worst.text}), so enqueues and puts are refused, and "
            f"queues whose jobs fail are slowed down: {_ADVICE}",
        }[gauge.level]
        if gauge.level != before:
            state.actions.say(
                "memory",
                "%s",
                state.memory_note or f"memory usage is back to normal ({worst.text})",
                level=WARNING if gauge.level > before else INFO,
            )

    def _judge_disks(self) -> None:
        state, gauge = self._state, self._disk
        known = self._shared_disks()
        disks = known or {state.address: (0, 0, 1)}  # unknown: nothing is needed
        # The limit is chosen so that full_percent is reached when `needed` equals `free`.
        uses = [
            _Use(needed, (needed + free) * 50 // self._config.full_percent + 1, address)
            for address, (free, needed, _) in disks.items()
        ]
        # Each copy of a parcel takes free space, and as much again is needed for a snapshot.
        self._disk_room = (
            0
            if state.disk_full
            else min(
                [
                    (use.limit * self._move_percent // 100 - use.used)
                    // (_DISK_COPIES * known[use.address][2])
                    for use in uses
                    if known
                ],
                default=UNLIMITED_BYTES,
            )
        )
        before = gauge.level
        address = gauge.judge(uses, bool(state.serving_term)).address
        text = short_disk_text(address, *disks[address])
        gauge.refusal = f"{text}: {SHORT_DISK_ADVICE}"
        state.disk_note, self.disk_tables = "", []
        if gauge.level != _Level.ROOM:
            when = "are" if gauge.level == _Level.FULL else "will soon be"
            state.disk_note = f"{text}, so enqueues and puts {when} refused: {SHORT_DISK_ADVICE}"
            self.disk_tables = [
                Table(SHORT_DISK, SHORT_DISK_COLUMNS, [(address.encode(), disks[address])])
            ]
        if gauge.level != before:
            state.actions.say(
                "disk space",
                "%s",
                state.disk_note or "there is enough disk space again",
                level=WARNING if gauge.level > before else INFO,
            )

    def _shared_disks(self) -> dict[str, tuple[int, int, int]]:
        """Return (free bytes, needed bytes, nodes) of each disk, by the address of a node on it."""
        state, footprint = self._state, self._snapshots.footprint
        own, least = self._own_disk(), footprint.needed_bytes
        uses = ([] if own is None else [(state.address, own)]) + sorted(self._disks.items())
        first: dict[int, str] = {}
        disks: dict[str, tuple[int, int, int]] = {}
        for address, use in uses:
            name = first.setdefault(use.disk_id, address) if use.disk_id else address
            free, needed, nodes = disks.get(name, (0, 0, 0))
            # The highest `free` is that of a node that knows about its running snapshot. A voter
            # that is behind will need as much as the leader.
            disks[name] = (
                max(free, use.free),
                min(needed + max(use.needed, least), NOT_KNOWN - 1),
                nodes + 1,
            )
        return disks
