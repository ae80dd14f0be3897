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
import time
from collections.abc import Iterable
from typing import BinaryIO, NamedTuple, Self

import raftnet
from raftnet import IS_CHECKOUT
from raftnet.storage.defaultpaths import PARENT_NAME, directory_name, installed_parent

try:
    import fcntl
except ImportError:             # Windows: nobody is told that two processes share a file
    fcntl = None                # type: ignore[assignment]

STEPS = 10, 120, 960            # seconds between points
POINTS = 90                     # 15 minutes, 3 hours, a day
SLOTS = 501
ALL = b""                       # the name of the slot for all queues

_ROOT = os.path.dirname(os.path.dirname(os.path.abspath(raftnet.__file__)))
_MAGIC = b"raftnet plots 1\n"
_EVENTS_BYTES = 1 << 16
_EVENTS = struct.Struct("<I")                   # length of the JSON text behind it
_HEAD = struct.Struct("<IB255s")                # when it was written last, the name
# Time / step, samples, `failed`, and the rest of a Point. For 0.1.0, `failed` is the upper half of
# `samples`, which it leaves at 0.
_POINT = struct.Struct("<IHe4f")
_HALF_MAX = 65_504
_SLOT_BYTES = _HEAD.size + len(STEPS) * POINTS * _POINT.size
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


def default_folder(servers: Iterable[str]) -> str:
    """Return the folder for the files of a web process."""
    return os.path.join(_ROOT, PARENT_NAME) if IS_CHECKOUT else installed_parent(servers)


def default_path(servers: Iterable[str], port: int) -> str | None:
    """Where a web process keeps its file, if nobody says; None: nowhere. From a checkout beside the
    data of nodes: where there is none, somebody tries something."""
    if not port:
        return None
    parent = default_folder(servers)
    if IS_CHECKOUT and not any(os.path.exists(os.path.join(parent, directory_name(address)))
                               for address in servers):
        return None
    return os.path.join(parent, f"web-{port}.plots")


def _claim(file: BinaryIO) -> None:
    """Mark an empty file as a plots file; raise FileExistsError if the file holds other data."""
    found = os.fstat(file.fileno())
    if stat.S_ISREG(found.st_mode):
        file.seek(0)
        head = file.read(len(_MAGIC))
        if not head:
            file.write(_MAGIC)      # first, so that the file is recognized after a failed start
            file.flush()
            return
        # A crash can leave a plots file whose first block never reached the disk.
        if head == _MAGIC or found.st_size == SIZE and not any(head):
            return
    raise FileExistsError(errno.EEXIST, "not a plots file, so it was left unchanged: delete it, or "
                          "choose another file with --plots")


def _is_event(event: object) -> bool:
    return (isinstance(event, dict) and isinstance(event.get("text"), str)
            and isinstance(event.get("time"), int | float) and math.isfinite(event["time"]))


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
        if self._map[:len(_MAGIC)] != _MAGIC:
            self._map[:] = _MAGIC.ljust(SIZE, b"\0")
        self._find_slots()

    def _find_slots(self) -> None:
        self._places = {ALL: _FIRST}            # by name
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
        known = self._map[at:at + _CLUSTER_BYTES]
        if known == cluster_id:
            return False
        if any(known):
            self._map[at:] = bytes(SIZE - at)
            self._find_slots()
        self._map[at:at + _CLUSTER_BYTES] = cluster_id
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

    def add(self, figures: Iterable[tuple[bytes, Point]], now: float | None = None) -> None:
        """Points of now, by name of the queue."""
        now = time.time() if now is None else now
        for name, point in figures:
            place = self._places.get(name) or self._take_place(name)
            _HEAD.pack_into(self._map, place, int(now), len(name), name)
            place += _HEAD.size
            for step in STEPS:
                self._add(place, step, int(now) // step, point)
                place += POINTS * _POINT.size

    def _add(self, ring: int, step: int, moment: int, point: Point) -> None:
        """Of several points of one moment: the most messages, and the mean of what passed."""
        place = ring + moment % POINTS * _POINT.size
        known, samples, failed, ready, leased, into, out = _POINT.unpack_from(self._map, place)
        if known == moment:
            rest = 1 / (samples + 1)
            failed += (point.failed - failed) * rest
            if failed and step != STEPS[0]:
                failed = self._mean_failed(ring, step, moment)
            point = Point(max(ready, point.ready), max(leased, point.leased),
                          into + (point.into - into) * rest, out + (point.out - out) * rest, failed)
        else:
            samples = 0
        _POINT.pack_into(self._map, place, moment, min(samples + 1, _HALF_MAX),
                         max(0, min(point.failed, _HALF_MAX)), *point[:-1])

    def _mean_failed(self, ring: int, step: int, moment: int) -> float:
        """Average the next finer ring, because 16 bits are too few for a long running mean."""
        ratio = step // STEPS[STEPS.index(step) - 1]
        rates = [failed for known, _, failed, *_ in _POINT.iter_unpack(
            self._map[ring - POINTS * _POINT.size:ring]) if known // ratio == moment]
        return sum(rates) / len(rates)

    def _take_place(self, name: bytes) -> int:
        """A free slot, or that of the queue that was written least lately."""
        if self._free:
            place = self._free.pop()
        else:
            oldest = min((queue for queue in self._places if queue != ALL),
                         key=lambda queue: _HEAD.unpack_from(self._map, self._places[queue])[0])
            place = self._places.pop(oldest)
        self._map[place:place + _SLOT_BYTES] = bytes(_SLOT_BYTES)
        self._places[name] = place
        return place

    def line(self, name: bytes, step: int, now: float | None = None) -> list[Point | None]:
        """The last turn of the ring with that step, the oldest first; None: not known."""
        newest = int(time.time() if now is None else now) // step
        place = self._places.get(name)
        if place is None:
            return [None] * POINTS
        ring = place + _HEAD.size + STEPS.index(step) * POINTS * _POINT.size
        found = {moment: Point(*figures[1:], *figures[:1]) for moment, _, *figures
                 in _POINT.iter_unpack(self._map[ring:ring + POINTS * _POINT.size])
                 if all(map(math.isfinite, figures))}
        return [found.get(moment) for moment in range(newest - POINTS + 1, newest + 1)]

    # --- events

    def read_events(self) -> list[dict]:
        """Return the events that were written last, without the damaged ones."""
        start = _EVENTS_AT
        (length,) = _EVENTS.unpack_from(self._map, start)
        text = self._map[start + _EVENTS.size:start + _EVENTS.size + min(length, _EVENTS_BYTES)]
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
            events = events[:len(events) * 3 // 4]
        start = _EVENTS_AT
        self._map[start:start + _EVENTS.size + len(text)] = _EVENTS.pack(len(text)) + text
