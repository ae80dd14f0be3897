"""Compaction of pages: moves the last bodies out of mostly unused pages, so that these are freed.

A *page* holds the bodies of many messages, and is written to a *page file* (paging/). Messages in
groups, with a delay or with a priority leave in a different order than they came, and one remaining
body keeps its whole page. A *sweep* starts when the pages take more than twice the bytes that the
queues hold. It walks all messages twice, to count the used bytes of each page and to collect the
bodies of the sparse pages, and then copies those bodies to new pages. A written page never changes,
because snapshots refer to it.

A sweep runs in small steps between log entries, so it may miss or repeat a message that moves
meanwhile. That affects only which pages are freed. Its *work* is counted in bytes that are read.
Each byte of *input*, the requests that the node applies, lets it do a fixed amount of work.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Iterator
from weakref import ReferenceType, ref

from raftnet.errors import DamagedError
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.walk import walk
from raftnet.machine.paging.page import Page, PagedBody
from raftnet.machine.paging.pager import Pager

# The work for each byte of input. A third of the bytes read gets freed, so a sweep keeps up.
_WORK_PER_BYTE = 4
_VISIT_WORK = 256  # for each message or queue of a walk
_INPUT_BYTES_PER_LOOK = 1 << 20  # each call of `look` counts as this much input

# Gets the used bytes of each page file by its number, and returns the numbers of those to empty.
ChooseFiles = Callable[[Counter[int]], set[int]]


class Compactor:
    """Sweeps the pages of one machine, at a pace that follows its input."""

    __slots__ = ("_by_name", "_pager", "_work_left", "sweep")

    def __init__(self, by_name: dict[bytes, Queue], pager: Pager) -> None:
        self._by_name = by_name
        self._pager = pager
        self._work_left = 0
        self.sweep: Iterator[int] | None = None  # yields the work of each step

    def check(self) -> None:
        """Let the pager decide whether to page new bodies, and start a sweep if it reports that the
        pages are mostly unused."""
        if self._pager.check(self._by_name.values()) and self.sweep is None:
            self.sweep = _sweep(self._by_name, self._pager)

    def empty_files(self, choose: ChooseFiles) -> None:
        """Start a sweep that empties whole page files instead of single pages."""
        self.sweep = _sweep(self._by_name, self._pager, choose)

    def advance(self, input_bytes: int) -> None:
        """Continue the sweep by the work that is due for `input_bytes`. Raises StorageError."""
        store = self._pager.store
        # If pages cannot be written, the sweep pauses: its copies would fill the memory.
        if store is not None and store.failure is None:
            self._work_left += _WORK_PER_BYTE * input_bytes
        while self.sweep is not None and self._work_left > 0:
            try:
                work = next(self.sweep, None)
            except DamagedError:  # no body was changed, and the read has started a repair
                work = None
            if work is None:
                self.sweep = None
                self._work_left = 0
            else:
                self._work_left -= work

    def look(self) -> None:
        """Do the periodic work: write the waiting pages to disk, and continue the sweep. The node
        calls this regularly, so that pages are also written and freed while no requests arrive."""
        pager = self._pager
        if pager.has_pages and pager.store is not None:
            pager.write_idle()
            # Count this call as input. After a certain amount of input, `check` decides again
            # whether to page new bodies and whether to start a sweep.
            pager.unchecked_bytes_left -= _INPUT_BYTES_PER_LOOK
            if pager.unchecked_bytes_left < 0:
                self.check()
            if self.sweep is not None:
                self.advance(_INPUT_BYTES_PER_LOOK)


def _sweep(
    by_name: dict[bytes, Queue], pager: Pager, choose: ChooseFiles | None = None
) -> Iterator[int]:
    """Move the remaining bodies out of sparse pages, and yield the work of each step.

    A written page is sparse if less than two thirds of it are used. With `choose`, the sweep
    instead empties all pages of the files that this function selects.
    """
    # Count the used bytes of each page. The references are weak, so pages can be freed meanwhile.
    used_bytes: defaultdict[ReferenceType[Page], int] = defaultdict(int)
    for _, _, bodies in walk(by_name):
        for body in bodies:
            if type(body) is PagedBody and body.page.extent is not None:  # the page is written
                used_bytes[ref(body.page)] += len(body)
        yield _VISIT_WORK * (len(bodies) + 1)

    chosen_files = None
    if choose is not None:
        chosen_files = choose(_by_file(used_bytes))

    # Collect the bodies to move.
    to_move: defaultdict[Page, list[PagedBody]] = defaultdict(list)
    for _, _, bodies in walk(by_name):
        for body in bodies:
            if type(body) is not PagedBody:
                continue
            used = used_bytes.get(ref(body.page))
            if not used:
                continue
            if chosen_files is None:
                should_move = 3 * used < 2 * body.page.ends[-1]  # ends[-1] is the page's size
            else:
                should_move = body.page.extent.place.file in chosen_files
            if should_move:
                to_move[body.page].append(body)
        yield _VISIT_WORK * (len(bodies) + 1)

    for page in list(to_move):
        moved = to_move.pop(page)
        pager.move(page, moved)
        yield page.ends[-1] + _VISIT_WORK * len(moved)


def _by_file(used: dict[ReferenceType[Page], int]) -> Counter[int]:
    """Add up the used bytes of the pages by the number of their file."""
    totals: Counter[int] = Counter()
    for reference, size in used.items():
        page = reference()
        if page is not None:
            # The copies of a topic's message share a body, so `size` may exceed the page's size,
            # which is `ends[-1]`.
            totals[page.extent.place.file] += min(size, page.ends[-1])
    return totals
