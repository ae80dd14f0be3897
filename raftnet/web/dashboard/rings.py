"""Rings: the figures of the last hours for the plots, in a file of fixed size that survives
restarts.

The file has an area for the timeline's events, and a fixed number of *slots*, one for each queue.
The first slot, ALL, is for all queues together. A *point* has a queue's numbers for one *step* of
time. A slot has one *ring* of POINTS points for each step length in STEPS, the shortest first.

A point's *moment* is the number of its step: its Unix time divided by the step length. The point is
stored at position moment % POINTS of its ring, together with its moment. So nothing is ever moved,
and a point from an earlier turn of the ring is recognized as old.

A point's field `watched` says how much of its step was recorded, in *ticks*, of which a step has
_TICKS. The flag _TICKS_FLAG is added to that number, to tell it from the format of older releases.

No caller may wait for the disk, so the file is mapped into memory (`_map`). If no file is
available, the figures are kept in memory only.
"""

import contextlib
import errno
import json
import math
import mmap
import os
import stat
import struct
from collections.abc import Iterable, Iterator
from typing import BinaryIO, NamedTuple, Self

import raftnet
from raftnet import IS_CHECKOUT
from raftnet.input.jsonbounds import parse_json
from raftnet.storage.defaultpaths import PARENT_NAME, directory_name, installed_parent
from raftnet.web.dashboard.coverage import Coverage

try:
    import fcntl
except ImportError:  # Windows: two processes that share a file are not detected
    fcntl = None  # type: ignore[assignment]

STEPS = 10, 120, 960  # seconds between points
POINTS = 90  # 15 minutes, 3 hours, a day
SLOTS = 501
ALL = b""  # the name of the slot for all queues

_ROOT = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
_MAGIC = b"raftnet plots 1\n"
_EVENTS_BYTES = 1 << 16
_EVENTS_LENGTH = struct.Struct("<I")  # the length of the JSON text that follows
# A slot's header: the time of its last write, the length of the queue's name, and the name.
_SLOT_HEADER = struct.Struct("<IB255s")
# Time / step, `watched`, `failed`, and the rest of a Point. For 0.1.0, `failed` is the upper half
# of `watched`, which it leaves at 0.
_POINT = struct.Struct("<IHe4f")
_FLOAT16_MAX = 65_504  # the largest 16-bit float
# `watched` is _TICKS_FLAG plus the recorded time, in ticks of the step. Up to 0.3.0, it was a small
# number of samples, and the point stood for its whole step.
_TICKS_FLAG = 1 << 15
_TICKS = 10_000  # in one step
_RING_BYTES = POINTS * _POINT.size
_SLOT_BYTES = _SLOT_HEADER.size + len(STEPS) * _RING_BYTES
_CLUSTER_BYTES = 16
_EVENTS_AT = len(_MAGIC) + _CLUSTER_BYTES
_FIRST = _EVENTS_AT + _EVENTS_BYTES  # the offset of the first slot
SIZE = _FIRST + SLOTS * _SLOT_BYTES


class Point(NamedTuple):
    """A queue's numbers of ready and leased messages, and its enqueues (`into`), acknowledgements
    (`out`) and failed attempts per second."""

    ready: float
    leased: float
    into: float
    out: float
    failed: float = 0.0


class _StepPart(NamedTuple):
    """The part of an interval that lies within one step."""

    step_s: int  # the length of the step, one of STEPS
    moment: int  # the number of the step
    share: float  # the fraction of the step that the part covers
    ticks: int  # the same in ticks, rounded so that the parts of a step add up


def _parts(step: int, since: float, until: float) -> Iterator[_StepPart]:
    """Split the interval from `since` to `until` at the multiples of `step`."""
    for moment in range(int(since // step), math.ceil(until / step)):
        # Where the interval starts and ends within this step, as fractions of the step.
        start = max(0.0, (since - moment * step) / step)
        end = min(1.0, (until - moment * step) / step)
        yield _StepPart(step, moment, end - start, round(end * _TICKS) - round(start * _TICKS))


def _ticks(watched: int) -> int:
    """Return the recorded ticks of a step, from the `watched` field of its stored point."""
    if watched >= _TICKS_FLAG:
        return watched - _TICKS_FLAG
    return _TICKS  # up to version 0.3.0, a point stood for its whole step


def _ring(slot_offset: int, step: int) -> int:
    """Return the offset in the file of a slot's ring for this step."""
    return slot_offset + _SLOT_HEADER.size + STEPS.index(step) * _RING_BYTES


def _moments(step: int, now: float) -> range:
    """Return the moments of the points that a ring has at the time `now`, the oldest first."""
    newest = int(now) // step
    return range(newest - POINTS + 1, newest + 1)


def default_folder(servers: Iterable[str]) -> str:
    """Return the folder for the files of a web process."""
    if IS_CHECKOUT:
        return os.path.join(_ROOT, PARENT_NAME)
    return installed_parent(servers)


def default_path(servers: Iterable[str], port: int) -> str | None:
    """Return the default path of a web process's plots file, or None to keep no file. A process on
    port 0 gets a random port, and keeps none.

    In a source checkout there is a further condition: the folder must contain the data directory of
    one of the servers. Otherwise the process is taken for an experiment, and keeps no file."""
    if not port:
        return None
    parent = default_folder(servers)
    if IS_CHECKOUT and not any(
        os.path.exists(os.path.join(parent, directory_name(address))) for address in servers
    ):
        return None
    return os.path.join(parent, f"web-{port}.plots")


def _mark_or_check_magic(file: BinaryIO) -> None:
    """Mark an empty file as a plots file; raise FileExistsError if the file holds other data."""
    file_status = os.fstat(file.fileno())
    if stat.S_ISREG(file_status.st_mode):
        file.seek(0)
        head = file.read(len(_MAGIC))
        if not head:
            file.write(_MAGIC)  # first, so that the file is recognized after a failed start
            file.flush()
            return
        # A crash can leave a plots file whose first block never reached the disk.
        is_zeroed = file_status.st_size == SIZE and not any(head)
        if head == _MAGIC or is_zeroed:
            return
    raise FileExistsError(
        errno.EEXIST,
        "not a plots file, so it was left unchanged: delete it, or "
        "choose another file with --plots",
    )


def _is_event(event: object) -> bool:
    return (
        isinstance(event, dict)
        and isinstance(event.get("text"), str)
        and isinstance(event.get("time"), int | float)
        and math.isfinite(event["time"])
    )


class Rings:
    """The stored points and events. The file at `path` is created if necessary; with None, they are
    kept in memory only. Raises OSError, also if another process has locked the file or if it is not
    a plots file."""

    def __init__(self, path: str | None = None) -> None:
        self._file = None
        if path is None:
            self._map = mmap.mmap(-1, SIZE)
        else:
            with contextlib.ExitStack() as stack:
                self._file = stack.enter_context(open(path, "a+b"))
                if fcntl is not None:
                    fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _mark_or_check_magic(self._file)
                # Allocate the whole file before it is mapped. A write to mapped memory kills the
                # process if the disk has no room for it.
                self._file.write(bytes(max(0, SIZE - os.path.getsize(path))))
                self._file.flush()
                self._map = mmap.mmap(self._file.fileno(), SIZE)
                stack.pop_all()
        if self._map[: len(_MAGIC)] != _MAGIC:  # new memory, or a file that a crash has zeroed
            self._map[:] = _MAGIC.ljust(SIZE, b"\0")
        self._find_slots()

    def _find_slots(self) -> None:
        """Read the headers of the slots, to find each queue's slot, the free slots, and the time
        up to which the file has points."""
        self._slot_offsets = {ALL: _FIRST}  # by name
        self._free_offsets: list[int] = []
        # Go from the last slot to the second one, so that `pop` returns the first free slot.
        for offset in range(SIZE - _SLOT_BYTES, _FIRST, -_SLOT_BYTES):
            written_at, length, name = _SLOT_HEADER.unpack_from(self._map, offset)
            if written_at and length:
                self._slot_offsets[name[:length]] = offset
            else:
                self._free_offsets.append(offset)
        written_at = self._written_at(ALL)  # rounded down to a second
        self.coverage = Coverage(written_at and written_at + 1)

    def begin(self, cluster_id: bytes) -> bool:
        """Store the id of the cluster that is recorded. If the file was about another cluster,
        erase its points and events and return True."""
        id_offset = len(_MAGIC)
        stored_id = self._map[id_offset : id_offset + _CLUSTER_BYTES]
        if stored_id == cluster_id:
            return False
        if any(stored_id):  # a new file has only zeros here
            self._map[id_offset:] = bytes(SIZE - id_offset)
            self._find_slots()
        self._map[id_offset : id_offset + _CLUSTER_BYTES] = cluster_id
        return any(stored_id)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Unmap and close the file, which releases its lock for other processes."""
        self._map.close()
        if self._file is not None:
            self._file.close()

    # --- figures

    def add(self, points: Iterable[tuple[bytes, Point]], since: float, until: float) -> None:
        """Record each queue's point for the interval from `since` to `until`, in seconds since
        1970. The point's rates are taken as constant, so each step gets a share for its overlap
        with the interval."""
        parts: list[_StepPart] = []  # the overlaps, for all step lengths
        for step in STEPS:
            parts += _parts(step, since, until)
        for name, point in points:
            is_idle = name != ALL and not any(point)
            if is_idle and name not in self._slot_offsets:
                continue  # an idle queue must not displace another one
            offset = self._slot_offsets.get(name) or self._take_slot(name)
            if not is_idle:
                # The header has the time of the last activity, by which slots are reused.
                _SLOT_HEADER.pack_into(self._map, offset, int(until), len(name), name)
            for part in parts:
                self._add_to_ring(_ring(offset, part.step_s), part, point)

    def _add_to_ring(self, ring_offset: int, part: _StepPart, point: Point) -> None:
        """Merge a point into the stored point of one step. `part.moment` is that step, and
        `part.share` the fraction of it that the new point covers.

        `ready` and `leased` are numbers of messages, of which the maximum is kept. `into`, `out`
        and `failed` are rates per second, which are added up."""
        offset = ring_offset + part.moment % POINTS * _POINT.size
        moment, watched, failed, ready, leased, into, out = _POINT.unpack_from(self._map, offset)
        if moment != part.moment:  # the stored point is from an earlier turn of the ring
            watched = _TICKS_FLAG  # none of this step has been recorded yet
            failed = ready = leased = into = out = 0
        # A rate is weighted by the share of the step that it covers. `failed` is a 16-bit float,
        # too coarse to add up many small values, so the longer steps compute it from the next finer
        # ring.
        if point.failed and part.step_s == STEPS[0]:
            failed += point.failed * part.share
        elif point.failed:
            failed = self._failed_in_finer_ring(ring_offset, part)
        # The cap only keeps `watched` within its 16 bits.
        watched = min(_TICKS_FLAG + _ticks(watched) + part.ticks, _FLOAT16_MAX)
        _POINT.pack_into(
            self._map,
            offset,
            part.moment,
            watched,
            max(0, min(failed, _FLOAT16_MAX)),
            max(ready, point.ready),
            max(leased, point.leased),
            into + point.into * part.share,
            out + point.out * part.share,
        )

    def _failed_in_finer_ring(self, ring_offset: int, part: _StepPart) -> float:
        """Return the `failed` rate of the step that `part` lies in, as the average of the shorter
        steps within it.

        The other rates are added up poll by poll. `failed` is stored as a 16-bit float, which would
        round away such small additions."""
        finer_step = STEPS[STEPS.index(part.step_s) - 1]
        ratio = part.step_s // finer_step  # the number of finer steps in one step
        # The finer ring is stored directly before this one.
        finer = _POINT.iter_unpack(self._map[ring_offset - _RING_BYTES : ring_offset])
        total = sum(failed for moment, _, failed, *_ in finer if moment // ratio == part.moment)
        return total / ratio

    def _take_slot(self, name: bytes) -> int:
        """Give a queue an empty slot, and return the slot's offset. If no slot is free, take the
        one that was written least recently."""
        if self._free_offsets:
            offset = self._free_offsets.pop()
        else:
            offset = self._slot_offsets.pop(self._least_recent())
        self._map[offset : offset + _SLOT_BYTES] = bytes(_SLOT_BYTES)
        self._slot_offsets[name] = offset
        return offset

    def _least_recent(self) -> bytes:
        queues = (queue for queue in self._slot_offsets if queue != ALL)
        return min(queues, key=self._written_at)

    def lossless_since(self) -> float:
        """Return the time since which a queue without a point is known to have been idle. Before
        that, a scan may have left the queue out, or another queue may have taken its slot."""
        if self._free_offsets:
            return self.coverage.crowded_until
        return max(self.coverage.crowded_until, self._written_at(self._least_recent()) + 1)

    def _written_at(self, name: bytes) -> int:
        written_at, _, _ = _SLOT_HEADER.unpack_from(self._map, self._slot_offsets[name])
        return written_at

    def line(self, name: bytes, step: int, now: float) -> list[Point | None]:
        """Return the points for the line of a queue's plot, the oldest first, with None for a step
        that has none. `step` is the step length in seconds, one of STEPS.

        `into`, `out` and `failed` are enqueues, acknowledgements and failures per second. They are
        averaged over the whole step, even if only part of it was recorded."""
        by_moment = {
            moment: Point(ready, leased, into, out, failed)
            for moment, _, failed, ready, leased, into, out in self._stored_points(name, step)
            if math.isfinite(failed + ready + leased + into + out)  # else the point is damaged
        }
        return [by_moment.get(moment) for moment in _moments(step, now)]

    def watched(self, step: int, now: float) -> list[float]:
        """Return, for each point of a line, the share of its step that was recorded."""
        ticks = {moment: _ticks(watched) for moment, watched, *_ in self._stored_points(ALL, step)}
        return [ticks.get(moment, 0) / _TICKS for moment in _moments(step, now)]

    def _stored_points(self, name: bytes, step_s: int) -> Iterable[tuple]:
        """Return the unpacked fields of each point in a queue's ring, in the order of the file."""
        if name not in self._slot_offsets:
            return ()
        ring_offset = _ring(self._slot_offsets[name], step_s)
        return _POINT.iter_unpack(self._map[ring_offset : ring_offset + _RING_BYTES])

    # --- events

    def read_events(self) -> list[dict]:
        """Return the events that were written last, without the damaged ones."""
        start = _EVENTS_AT
        (length,) = _EVENTS_LENGTH.unpack_from(self._map, start)
        text = self._map[
            start + _EVENTS_LENGTH.size : start + _EVENTS_LENGTH.size + min(length, _EVENTS_BYTES)
        ]
        try:
            events = parse_json(text)
        except ValueError:
            return []
        if not isinstance(events, list):
            return []
        return list(filter(_is_event, events))

    def write_events(self, events: list[dict]) -> None:
        """Store the events, which are sorted newest first. If they do not fit, leave out the
        oldest."""
        while True:
            text = json.dumps(events).encode()
            if len(text) <= _EVENTS_BYTES - _EVENTS_LENGTH.size:
                break
            events = events[: len(events) * 3 // 4]  # drop the oldest quarter
        start = _EVENTS_AT
        self._map[start : start + _EVENTS_LENGTH.size + len(text)] = (
            _EVENTS_LENGTH.pack(len(text)) + text
        )
