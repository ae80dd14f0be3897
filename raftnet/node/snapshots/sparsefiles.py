"""SparseFiles: empties page files that a few remaining messages keep alive.

A *page* is a block of message bodies in a page file. It is *live* while it is in use. A *dead* page
leaves a hole in its file.

Holes take no space on Linux, but they do on other systems and in most copies of the directory. So
the last bodies of such a file are moved to a new one. The file is deleted after the next snapshot,
which no longer refers to it. A file whose messages are still being consumed is left alone.

A *sweep* is the pass over all queues that moves the bodies. The machine's *compactor* runs it in
steps (machine/compaction.py).
"""

from collections import Counter
from functools import partial

from raftnet.node.state import NodeState
from raftnet.storage.pagefiles import PageFiles, Usage

# A file is being consumed if, between two checks, more than this fraction of its live bytes plus
# _BUSY_BYTES have died.
_BUSY_DIVISOR = 16
_BUSY_BYTES = 1 << 20
_STEP_BYTES = 256 << 10  # one step of a sweep does the work that is due for this much input
_STEP_MS = 5  # between two steps


class SparseFiles:
    """Finds and empties sparse page files. Call `tick` when `due_ms` is reached."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._usage: dict[int, Usage] = {}  # by file number, at the last check
        self._files_to_empty: set[int] | None = None  # by file number; None: no sweep runs
        # The (number, size) of emptied files that still exist, because a reader may pin them.
        self._emptied: set[tuple[int, int]] = set()
        self.due_ms = 0

    def tick(self) -> bool:
        """Start a sweep if one is useful, or continue the running one.

        Return True when a sweep has just emptied some files, so that a snapshot should release
        them. `_files_to_empty` has the numbers of those files, and is None while no sweep runs.
        """
        state = self._state
        # Do nothing while another thread uses the machine, or damaged pages are being repaired.
        if state.pages is None or state.machine.is_lent or state.is_stalled:
            return False
        compactor = state.machine.compactor
        if self._files_to_empty is None:
            self._start_sweep_if_useful(state.pages)
        if self._files_to_empty is not None:
            compactor.advance(_STEP_BYTES)
            if compactor.sweep is not None:  # it has not finished
                self.due_ms = state.now_ms + _STEP_MS
                state.due_ms = min(state.due_ms, self.due_ms)
                return False
        chosen = self._files_to_empty or set()
        self._files_to_empty = None
        # Remember the emptied files, so that they are not swept again. A file counts as the same
        # one while it has the size that it had before the sweep.
        self._emptied |= {(number, self._usage[number].size) for number in chosen}
        check_interval_ms = state.config.snapshot.shrink_wait_ms
        self.due_ms = state.now_ms + check_interval_ms
        return bool(chosen)

    def _start_sweep_if_useful(self, pages: PageFiles) -> None:
        """Start a sweep if the files that are not being consumed are mostly dead pages."""
        state = self._state
        previous_usage = self._usage
        self._usage = pages.usage()
        # Of the files that earlier sweeps emptied, remember those that still exist unchanged.
        # `file.live` and `file.dead` are the bytes in live and in dead pages.
        self._emptied &= {
            (number, file.size) for number, file in self._usage.items() if not file.live
        }

        quiet_files = {}  # the files in which few pages have died since the last check
        for number, file in self._usage.items():
            if number not in previous_usage or (number, file.size) in self._emptied:
                continue
            died_bytes = file.dead - previous_usage[number].dead
            # Few means a small share of the live bytes, plus a fixed amount.
            if died_bytes <= file.live // _BUSY_DIVISOR + _BUSY_BYTES:
                quiet_files[number] = file
        total_size = sum(file.size for file in quiet_files.values())
        tolerated_bytes = state.config.snapshot.page_slack_bytes  # not worth a sweep
        excess_bytes = total_size - tolerated_bytes
        if excess_bytes <= 0:
            return

        # A sweep moves no more than the live pages hold, and no more than the queues hold.
        live_bytes = sum(file.live for file in quiet_files.values())
        queues = state.machine.executor.queues.by_name.values()
        # `size_bytes` has the bodies of the ready messages, and `away_bytes` those of all others.
        queued_bytes = sum(queue.size_bytes + queue.away_bytes for queue in queues)
        bytes_to_move = min(live_bytes, queued_bytes)
        # The copies may take at most half of the free disk space.
        has_space = state.disk_free_bytes is None or state.disk_free_bytes > 2 * bytes_to_move
        if excess_bytes > 2 * bytes_to_move and has_space:  # it frees more than it writes
            self._files_to_empty = set()  # the sweep fills this by calling `_choose`
            state.machine.compactor.empty_files(
                partial(_choose, pages, quiet_files, self._files_to_empty)
            )


def _choose(
    pages: PageFiles, files: dict[int, Usage], chosen: set[int], used: Counter[int]
) -> set[int]:
    """Add the numbers of the `files` that are less than half used to `chosen`, and return it.

    The sweep calls this with `used`, the bytes of bodies that it found in each file. No more pages
    are appended to the chosen files.
    """
    chosen.update(number for number, file in files.items() if 2 * used[number] < file.size)
    pages.retire(chosen)
    return chosen
