"""The sections of a snapshot that came with leases: settings, priorities, leases that wait,
deduplication ids.

Rules: as in sections.py.
"""

import struct
from collections.abc import Iterator, Sequence

from raftnet.errors import MalformedError
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.message import later
from raftnet.machine.contents.queue import Level, Queue
from raftnet.machine.contents.settings import Settings
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot.bodies import BodyReader, BodyWriter
from raftnet.machine.snapshot.sectionitems import (ascending, columns, name_item, take, take_column,
                                                   take_name, take_text)
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Expired, Overflow, Setting, setting_since
from raftnet.wire.receives import OPTIONS_MAX

# Delivery limit to longest back-off; dead-letter queue; since version 3 what expired messages do.
_SETTINGS = struct.Struct(">8Q")
_EXPIRED = struct.Struct(">Q")
_EXPIRED_SINCE = 3
# Since version 4: group limit, maximum of leases, rate, and Queue.free_ns, which can exceed a u64.
_LIMITS = struct.Struct(">3Q16s")
JOBS_SINCE = 4
_PAUSED = struct.Struct(">B")
_PAUSED_SINCE = 5
_FREE_AHEAD_MS_MAX = 2 * 86_400_000     # more than one delivery at the lowest rate takes
# Session, sequence, lease; consumer; since version 3 whether the result tells when each was sent,
# plus twice the options of a RECEIVE.
_WAIT_LEASE = struct.Struct(">16sQQ")
_FORM = struct.Struct(">B")
_TELLS_SENT_SINCE = 3
RECEIVE_SINCE = Operation.RECEIVE.row.since
_DEDUP = struct.Struct(">QQ")               # expiry, message id; dedup id


def plain_of(level: Level) -> tuple[Iterator[int], Iterator[bytes]] | None:
    """Places and bytes of a level's plain messages in order; None: there are none."""
    return (iter(places_of(level)), iter(level.messages)) if level.messages else None


def places_of(level: Level) -> Sequence[int]:
    """Return `level.ids`, as a range if possible: a fork copies the memory that it touches."""
    ids = level.ids
    return range(ids[0], ids[-1] + 1) if ids[-1] - ids[0] == len(ids) - 1 else ids


def check_may_hold_back(machine: MachineState) -> None:
    """Raise MalformedError unless a queue may have both ready messages and waiters."""
    if machine.state_version < JOBS_SINCE:
        raise MalformedError("invalid snapshot: a dequeue is waiting on a queue that has messages")


# --- settings: in order of the queues' names


def settings_items(machine: MachineState) -> Iterator[bytes]:
    """The settings of each queue that was told any."""
    by_name = machine.executor.queues.by_name
    has_expired = machine.state_version >= _EXPIRED_SINCE
    has_limits = machine.state_version >= JOBS_SINCE
    has_paused = machine.state_version >= _PAUSED_SINCE
    for name in sorted(by_name):
        settings = by_name[name].settings
        if settings is not None:
            yield b"".join((name_item(name), _SETTINGS.pack(*settings[1:9]),
                            name_item(settings.dead_letter),
                            _EXPIRED.pack(settings.expired) if has_expired else b"",
                            _LIMITS.pack(*settings[10:13], by_name[name].free_ns.to_bytes(16))
                            if has_limits else b"",
                            _PAUSED.pack(settings.paused) if has_paused else b""))


class SettingsLoader:
    """Loads them."""

    def __init__(self, machine: MachineState):
        self._executor = machine.executor
        self._version = machine.state_version
        self._has_expired = machine.state_version >= _EXPIRED_SINCE
        self._has_limits = machine.state_version >= JOBS_SINCE
        self._has_paused = machine.state_version >= _PAUSED_SINCE
        self._free_ns_max = (machine.time_ms + _FREE_AHEAD_MS_MAX) * 1_000_000
        self._name = b""            # of the last queue

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """All settings of one queue; the offset behind them."""
        executor = self._executor
        config = executor.config
        name, offset = take_name(piece, offset)
        numbers = take(_SETTINGS, piece, offset)
        dead_letter, offset = take_text(piece, offset + _SETTINGS.size)
        expired = 0
        if self._has_expired:
            (expired,) = take(_EXPIRED, piece, offset)
            offset += _EXPIRED.size
        limits, free = [], b""
        if self._has_limits:
            *limits, free = take(_LIMITS, piece, offset)
            offset += _LIMITS.size
        if self._has_paused:
            limits += take(_PAUSED, piece, offset)
            offset += _PAUSED.size
        settings, free_ns = Settings(dead_letter, *numbers, expired, *limits), int.from_bytes(free)
        if name <= self._name:
            raise MalformedError("invalid snapshot: queue settings are out of order")
        if (max(settings.ttl_ms, settings.dedup_window_ms) > config.ttl_ms_max
                or max(settings.backoff_ms, settings.backoff_max_ms) > config.delay_ms_max
                or settings.overflow > max(Overflow) or expired > max(Expired)
                or expired and setting_since(Setting.EXPIRED, expired) > self._version
                or dead_letter == name or settings.paused > 1
                or free_ns > (self._free_ns_max if settings.rate_per_day else 0)):
            raise MalformedError("invalid snapshot: invalid queue settings")
        self._name = name
        queue = executor.queues.make(name)
        queue.settings, queue.free_ns = settings, free_ns
        queue.update_ordinary()
        executor.configured += 1
        return offset

    def end(self) -> None:
        """Nothing is left over."""


# --- levels: in order of the queues' names and of the priorities


def level_items(machine: MachineState, bodies: BodyWriter) -> Iterator[bytes]:
    """The plain messages of each priority above 0."""
    by_name = machine.executor.queues.by_name
    for name in sorted(by_name):
        levels = by_name[name].levels or {}
        for priority in sorted(levels):
            plain = plain_of(levels[priority])
            if plain is not None:
                yield from columns(name_item(name) + bytes((priority,)), *plain, bodies)


class LevelLoader:
    """Loads them."""

    def __init__(self, machine: MachineState, bodies: BodyReader):
        self._machine = machine
        self._executor = machine.executor
        self._bodies = bodies
        self._last = (b"", 0)       # queue and priority of the last item
        self._queue: Queue | None = None
        self._level: Level | None = None

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Some messages, those of the priority before it where a piece begins; the offset behind.
        """
        executor = self._executor
        name, offset = take_name(piece, offset)
        priority = piece[offset] if offset < len(piece) else 0
        ids, messages, offset = take_column(piece, offset + 1, self._bodies, name)
        if not 1 <= priority < executor.config.priorities:
            raise MalformedError("invalid snapshot: messages have an invalid priority")
        if (name, priority) > self._last:
            self._begin(name, priority)
        elif (name, priority) != self._last or not first:
            raise MalformedError("invalid snapshot: priorities are out of order")
        level = self._level
        if not (ids and ascending(ids) and ids[-1] < executor.next_message_id
                and ids[0] > (level.ids[-1] if level.ids else 0)):
            raise MalformedError("invalid snapshot: messages are out of order")
        level.ids.extend(ids)
        level.messages.extend(messages)
        self._queue.size_bytes += self._bodies.taken_bytes
        return offset

    def _begin(self, name: bytes, priority: int) -> None:
        self._last = (name, priority)
        self._queue = queue = self._executor.queues.make(name)
        if queue.waiters is not None:
            check_may_hold_back(self._machine)
        if queue.levels is None:
            queue.levels = {}
        self._level = queue.levels[priority] = Level()
        queue.update_ordinary()

    def end(self) -> None:
        """Nothing is left over."""


# --- leases that wait: in order of asking


def wait_lease_items(machine: MachineState) -> Iterator[bytes]:
    """What a lease that waits asked for beside its wait."""
    has_form = machine.state_version >= _TELLS_SENT_SINCE
    for wait in machine.executor.waits.pending.values():
        if wait.lease_ms:
            yield b"".join((
                _WAIT_LEASE.pack(wait.session, wait.first_sequence, wait.lease_ms),
                name_item(wait.consumer),
                bytes((wait.tells_sent + 2 * wait.options,)) if has_form else b""))


class WaitLeaseLoader:
    """Loads them."""

    def __init__(self, machine: MachineState):
        self._waits = machine.executor.waits
        self._lease_ms_max = machine.executor.config.lease_ms_max
        self._has_form = machine.state_version >= _TELLS_SENT_SINCE
        self._options_max = OPTIONS_MAX if machine.state_version >= RECEIVE_SINCE else 0
        self._number = 0            # of the last wait

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One wait that there is; the offset behind it."""
        session, sequence, lease_ms = take(_WAIT_LEASE, piece, offset)
        consumer, offset = take_text(piece, offset + _WAIT_LEASE.size)
        wait = self._waits.pending.get((session, sequence))
        if wait is None or wait.number <= self._number or not 1 <= lease_ms <= self._lease_ms_max:
            raise MalformedError("invalid snapshot: a waiting lease request is unknown or out of "
                                 "order")
        self._number = wait.number
        wait.lease_ms, wait.consumer = lease_ms, consumer
        if self._has_form:
            options, tells_sent = divmod(take(_FORM, piece, offset)[0], 2)
            if options > (self._options_max if tells_sent else 0):
                raise MalformedError("invalid snapshot: a waiting lease request has an invalid "
                                     "result form")
            wait.tells_sent, wait.options = bool(tells_sent), options
            offset += 1
        return offset

    def end(self) -> None:
        """Nothing is left over."""


# --- deduplication ids: in order of the queues' names, of each as they are forgotten


def dedup_items(machine: MachineState) -> Iterator[bytes]:
    """All ids, those included that are past their window and still there."""
    by_name = machine.executor.queues.by_name
    for name in sorted(by_name):
        dedup = by_name[name].dedup
        if dedup:
            head = name_item(name)
            ids = sorted((expires_ms, message_id, dedup_id)
                         for dedup_id, (message_id, expires_ms) in dedup.by_id.items())
            for expires_ms, message_id, dedup_id in ids:
                yield b"".join((head, _DEDUP.pack(expires_ms, message_id), name_item(dedup_id)))


class DedupLoader:
    """Loads them."""

    def __init__(self, machine: MachineState):
        self._executor = executor = machine.executor
        self._expires_ms_max = later(machine.time_ms, executor.config.ttl_ms_max)
        self._name = b""            # of the queue of the last id
        self._dedup: Dedup | None = None
        self._order = (0, 0)        # of the last id in its queue

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One id; the offset behind it."""
        executor = self._executor
        name, offset = take_name(piece, offset)
        expires_ms, message_id = order = take(_DEDUP, piece, offset)
        dedup_id, offset = take_name(piece, offset + _DEDUP.size)
        if name != self._name:
            self._begin(name)
        if (order <= self._order or dedup_id in self._dedup.by_id
                or not 1 <= message_id < executor.next_message_id
                or not 1 <= expires_ms <= self._expires_ms_max):
            raise MalformedError("invalid snapshot: deduplication ids are out of order")
        self._order = order
        self._dedup.add(dedup_id, message_id, expires_ms)
        executor.dedup_count += 1
        return offset

    def _begin(self, name: bytes) -> None:
        if name < self._name:
            raise MalformedError("invalid snapshot: the queues in the deduplication section are "
                                 "out of order")
        self._finish()
        self._name = name
        self._dedup = self._executor.queues.make(name).dedup = Dedup()
        self._order = (0, 0)

    def _finish(self) -> None:
        if self._dedup is not None:
            self._executor.deliveries.dedups.note(self._name, *self._dedup.first())

    def end(self) -> None:
        """The last queue is whole."""
        self._finish()
