"""Compaction of pages: moves the last bodies out of mostly unused pages, so that these are freed.

Messages in groups, with a delay or with a priority leave in another order than they came, and one
remaining body keeps its whole page. A sweep starts when the pages take more than twice the bytes
that the queues hold. It walks all messages twice, to count the used bytes of each page and to
collect the bodies of the sparse pages, and then copies those bodies to new pages. A written page
never changes, because snapshots refer to it.

A sweep runs in small steps between entries, so it may miss or repeat a message that moves
meanwhile. That affects only which pages are freed. Work is counted in bytes that are read.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from weakref import ReferenceType, ref

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.expiring import ExpiringSet
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.paging.page import Body, Page, PagedBody
from raftnet.machine.paging.pager import Pager

_WORK_PER_BYTE = 4          # of input; a third of what is read gets freed, so a sweep keeps up
_VISIT_WORK = 256           # for each message or queue of a walk
_LOOK_BYTES = 1 << 20       # each call of `look` counts as so much input
_SLICE = 1_024              # messages in one step
_PLAIN_SLICES_MAX = 256     # per priority, because finding a slice takes time for each message


class Compactor:
    """Sweeps the pages of one machine, at a pace that follows its input."""

    __slots__ = ("_by_name", "_pager", "_work_left", "sweep")

    def __init__(self, by_name: dict[bytes, Queue], pager: Pager) -> None:
        self._by_name = by_name
        self._pager = pager
        self._work_left = 0
        self.sweep: Iterator[int] | None = None     # yields the work of each step

    def check(self) -> None:
        """Let the pager check its budget, and start a sweep if one is needed."""
        if self._pager.check(self._by_name.values()) and self.sweep is None:
            self.sweep = _sweep(self._by_name, self._pager)

    def advance(self, input_bytes: int) -> None:
        """Do the part of the sweep that is due for so much input. Raises StorageError."""
        store = self._pager.store
        if store is not None and store.failure is None:     # else the copies would fill the memory
            self._work_left += _WORK_PER_BYTE * input_bytes
        while self.sweep is not None and self._work_left > 0:
            work = next(self.sweep, None)
            if work is None:
                self.sweep, self._work_left = None, 0
            else:
                self._work_left -= work

    def look(self) -> None:
        """Call this regularly, so that pages are also written and freed without input."""
        pager = self._pager
        if pager.has_pages and pager.store is not None:
            pager.write_idle()
            pager.unchecked_bytes_left -= _LOOK_BYTES
            if pager.unchecked_bytes_left < 0:
                self.check()
            if self.sweep is not None:
                self.advance(_LOOK_BYTES)


def _sweep(by_name: dict[bytes, Queue], pager: Pager) -> Iterator[int]:
    """Empty the written pages of which less than two thirds are used."""
    used: defaultdict[ReferenceType[Page], int] = defaultdict(int)
    for bodies in _walk(by_name):
        for body in bodies:
            if type(body) is PagedBody and body.page.extent is not None:
                used[ref(body.page)] += len(body)
        yield _VISIT_WORK * (len(bodies) + 1)
    sparse: defaultdict[Page, list[PagedBody]] = defaultdict(list)
    for bodies in _walk(by_name):
        for body in bodies:
            if (type(body) is PagedBody
                    and 0 < 3 * used.get(ref(body.page), 0) < 2 * body.page.ends[-1]):
                sparse[body.page].append(body)
        yield _VISIT_WORK * (len(bodies) + 1)
    for page in list(sparse):
        pager.move(page, moved := sparse.pop(page))
        yield page.ends[-1] + _VISIT_WORK * len(moved)


def _walk(by_name: dict[bytes, Queue]) -> Iterator[Sequence[Body]]:
    """Yield the bodies of all queues in slices. The queues may change between two slices."""
    for name in list(by_name):
        yield ()
        if (queue := by_name.get(name)) is None:
            continue
        for entries in queue.by_id.slices(_SLICE) if queue.by_id else ():
            yield [(entry if type(entry) is Message else entry.message if type(entry) is Lease
                    else entry[2]).body for entry in entries]
        for level in (queue, *(queue.levels or {}).values()):
            if type(level.special) is ExpiringSet:
                yield from level.special.body_runs()
            place, count = 0, max(_SLICE, len(level.ids) // _PLAIN_SLICES_MAX)
            for _ in range(0, len(level.ids), count):
                if pairs := list(plainbyid.starting_at(level, place, count)):
                    place = pairs[-1][0] + 1
                    yield [body for _, body in pairs]
