"""Rings: figures of the last hours, in a file of fixed size that outlives a restart.

The file has a place for events, and a slot for each queue, of which there is a fixed number; the
first slot is for all queues together. A slot has a ring for each step of time. A point stands at
the place that its time gives it, with that time: so nothing is moved, and what is older than a
turn of the ring is seen to be old. Rules: nobody may wait for the disk, so the file is mapped into
memory; where it cannot be had, memory alone does.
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
from raftnet.storage.defaultpaths import PARENT_NAME, directory_name, installed_parent

try:
    import fcntl
except ImportError:  # Windows: nobody is told that two processes share a file
    fcntl = None  # type: ignore[assignment]

STEPS = 10, 120, 960  # seconds between points
POINTS = 90  # 15 minutes, 3 hours, a day
SLOTS = 501
ALL = b""  # the name of the slot for all queues

_ROOT = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
_MAGIC = b"raftnet plots 1\n"
_EVENTS_BYTES = 1 << 16
_EVENTS = struct.Struct("<I")  # length of the JSON text behind it
_HEAD = struct.Struct("<IB255s")  # when it was written last, the name
# Time / step, `watched`, `failed`, and the rest of a Point. For 0.1.0, `failed` is the upper half
# of `watched`, which it leaves at 0.
_POINT = struct.Struct("<IHe4f")
_HALF_MAX = 65_504
# `watched` is _UNWATCHED plus the recorded time, in ticks of the step. Up to 0.3.0, it was a small
# number of samples, and the point stood for its whole step.
_UNWATCHED = 1 << 15
_TICKS = 10_000  # in one step
_RING_BYTES = POINTS * _POINT.size
_SLOT_BYTES = _HEAD.size + len(STEPS) * _RING_BYTES
_CLUSTER_BYTES = 16
_EVENTS_AT = len(_MAGIC) + _CLUSTER_BYTES
_FIRST = _EVENTS_AT + _EVENTS_BYTES
SIZE = _FIRST + SLOTS * _SLOT_BYTES


class Point(NamedTuple):
    """What a queue held, and what came and went in a second."""

    ready: float
    leased: float
    into: float
    out: float
    failed: float = 0.0


class _Part(NamedTuple):
    """The part of an interval that lies within one step."""

    step: int
    moment: int  # the time / step
    share: float  # of the step
    ticks: int  # the same, rounded so that the parts of a step add up


def _parts(step: int, since: float, until: float) -> Iterator[_Part]:
    for moment in range(int(since // step), math.ceil(until / step)):
        start = max(0.0, (since - moment * step) / step)
        end = min(1.0, (until - moment * step) / step)
        yield _Part(step, moment, end - start, round(end * _TICKS) - round(start * _TICKS))


def _ticks(watched: int) -> int:
    return watched - _UNWATCHED if watched >= _UNWATCHED else _TICKS


def _ring(slot: int, step: int) -> int:
    return slot + _HEAD.size + STEPS.index(step) * _RING_BYTES


def _moments(step: int, now: float) -> range:
    newest = int(now) // step
    return range(newest - POINTS + 1, newest + 1)


def default_folder(servers: Iterable[str]) -> str:
    """Return the folder for the files of a web process."""
    return os.path.join(_ROOT, PARENT_NAME) if IS_CHECKOUT else installed_parent(servers)


def default_path(servers: Iterable[str], port: int) -> str | None:
    """Where a web process keeps its file, if nobody says; None: nowhere. From a checkout beside the
    data of nodes: where there is none, somebody tries something."""
    if not port:
        return None
    parent = default_folder(servers)
    if IS_CHECKOUT and not any(
        os.path.exists(os.path.join(parent, directory_name(address))) for address in servers
    ):
        return None
    return os.path.join(parent, f"web-{port}.plots")


def _claim(file: BinaryIO) -> None:
    """Mark an empty file as a plots file; raise FileExistsError if the file holds other data."""
    found = os.fstat(file.fileno())
    if stat.S_ISREG(found.st_mode):
        file.seek(0)
        head = file.read(len(_MAGIC))
        if not head:
            file.write(_MAGIC)  # first, so that the file is recognized after a failed start
            file.flush()
            return
        # A crash can leave a plots file whose first block never reached the disk.
        if head == _MAGIC or found.st_size == SIZE and not any(head):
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
    """`path`: of the file, made where there is none; None: in memory alone. Raises OSError, also
    if another process has the file or if it is not a plots file."""

    def __init__(self, path: str | None = None) -> None:
        self._file = None
        if path is None:
            self._map = mmap.mmap(-1, SIZE)
        else:
            with contextlib.ExitStack() as stack:
                self._file = stack.enter_context(open(path, "a+b"))
                if fcntl is not None:
                    fcntl.flock(self._file, fcntl.LOCK_EX | fcntl.LOCK_NB)
                _claim(self._file)
                # All of it now: a map of a file that finds no room on the disk ends the process.
                self._file.write(bytes(max(0, SIZE - os.path.getsize(path))))
                self._file.flush()
                self._map = mmap.mmap(self._file.fileno(), SIZE)
                stack.pop_all()
        if self._map[: len(_MAGIC)] != _MAGIC:
            self._map[:] = _MAGIC.ljust(SIZE, b"\0")
        self._find_slots()

    def _find_slots(self) -> None:
        self._places = {ALL: _FIRST}  # by name
        self._free: list[int] = []
        for place in range(SIZE - _SLOT_BYTES, _FIRST, -_SLOT_BYTES):
            written, length, name = _HEAD.unpack_from(self._map, place)
            if written and length:
                self._places[name[:length]] = place
            else:
                self._free.append(place)

    def begin(self, cluster_id: bytes) -> bool:
        """Forget all where it is another cluster than before; whether it was."""
        at = len(_MAGIC)
        known = self._map[at : at + _CLUSTER_BYTES]
        if known == cluster_id:
            return False
        if any(known):
            self._map[at:] = bytes(SIZE - at)
            self._find_slots()
        self._map[at : at + _CLUSTER_BYTES] = cluster_id
        return any(known)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Others may have the file."""
        self._map.close()
        if self._file is not None:
            self._file.close()

    # --- figures

    def add(self, points: Iterable[tuple[bytes, Point]], since: float, until: float) -> None:
        """Add each queue's point for an interval, in seconds since 1970. The interval's events are
        spread evenly over the steps that it touches."""
        parts = [part for step in STEPS for part in _parts(step, since, until)]
        for name, point in points:
            place = self._places.get(name) or self._take_place(name)
            _HEAD.pack_into(self._map, place, int(until), len(name), name)
            for part in parts:
                self._add(_ring(place, part.step), part, point)

    def _add(self, ring: int, part: _Part, point: Point) -> None:
        """A stored point keeps the highest numbers of messages, and adds up the events."""
        place = ring + part.moment % POINTS * _POINT.size
        moment, watched, failed, ready, leased, into, out = _POINT.unpack_from(self._map, place)
        if moment != part.moment:
            watched, failed, ready, leased, into, out = _UNWATCHED, 0, 0, 0, 0, 0
        if point.failed and part.step == STEPS[0]:
            failed += point.failed * part.share
        elif point.failed:
            failed = self._failed_in_finer_ring(ring, part)
        watched = min(_UNWATCHED + _ticks(watched) + part.ticks, _HALF_MAX)
        _POINT.pack_into(
            self._map,
            place,
            part.moment,
            watched,
            max(0, min(failed, _HALF_MAX)),
            max(ready, point.ready),
            max(leased, point.leased),
            into + point.into * part.share,
            out + point.out * part.share,
        )

    def _failed_in_finer_ring(self, ring: int, part: _Part) -> float:
        """Add up the next finer ring, because 16 bits are too few for a long running sum."""
        ratio = part.step // STEPS[STEPS.index(part.step) - 1]
        finer = _POINT.iter_unpack(self._map[ring - _RING_BYTES : ring])
        return (
            sum(failed for moment, _, failed, *_ in finer if moment // ratio == part.moment) / ratio
        )

    def _take_place(self, name: bytes) -> int:
        """A free slot, or that of the queue that was written least lately."""
        if self._free:
            place = self._free.pop()
        else:
            oldest = min(
                (queue for queue in self._places if queue != ALL),
                key=lambda queue: _HEAD.unpack_from(self._map, self._places[queue])[0],
            )
            place = self._places.pop(oldest)
        self._map[place : place + _SLOT_BYTES] = bytes(_SLOT_BYTES)
        self._places[name] = place
        return place

    def line(self, name: bytes, step: int, now: float) -> list[Point | None]:
        """Return the stored points of a ring, the oldest first, with None for a step that has none.
        Their rates are the events divided by the whole step, however much of it was watched."""
        found = {
            moment: Point(ready, leased, into, out, failed)
            for moment, _, failed, ready, leased, into, out in self._stored(name, step)
            if math.isfinite(failed + ready + leased + into + out)
        }
        return [found.get(moment) for moment in _moments(step, now)]

    def watched(self, step: int, now: float) -> list[float]:
        """Return, for each point of a line, the share of its step that was recorded."""
        found = {moment: _ticks(watched) for moment, watched, *_ in self._stored(ALL, step)}
        return [found.get(moment, 0) / _TICKS for moment in _moments(step, now)]

    def _stored(self, name: bytes, step: int) -> Iterable[tuple]:
        if name not in self._places:
            return ()
        ring = _ring(self._places[name], step)
        return _POINT.iter_unpack(self._map[ring : ring + _RING_BYTES])

    # --- events

    def read_events(self) -> list[dict]:
        """Return the events that were written last, without the damaged ones."""
        start = _EVENTS_AT
        (length,) = _EVENTS.unpack_from(self._map, start)
        text = self._map[start + _EVENTS.size : start + _EVENTS.size + min(length, _EVENTS_BYTES)]
        try:
            events = json.loads(text)
        except ValueError:
            return []
        return list(filter(_is_event, events)) if isinstance(events, list) else []

    def write_events(self, events: list[dict]) -> None:
        """The newest come first, and the oldest are left out if there are too many."""
        while True:
            text = json.dumps(events).encode()
            if len(text) <= _EVENTS_BYTES - _EVENTS.size:
                break
            events = events[: len(events) * 3 // 4]
        start = _EVENTS_AT
        self._map[start : start + _EVENTS.size + len(text)] = _EVENTS.pack(len(text)) + text
