"""SparseFiles: empties page files that a few remaining messages keep alive.

Holes take no space on Linux, but they do on other systems and in most copies of the directory. So
the last bodies of such a file are moved to a new one, and a snapshot then releases the file. A file
whose messages are still being consumed is left alone.
"""

from collections import Counter
from functools import partial

from raftnet.node.state import NodeState
from raftnet.storage.pagefiles import PageFiles, Usage

_BUSY_PARTS = 16  # a file is being consumed if it loses one part in so many,
_BUSY_BYTES = 1 << 20  # and this much, between two looks
_STEP_BYTES, _STEP_MS = 256 << 10, 5


class SparseFiles:
    """Call `tick` from `due_ms` on."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._before: dict[int, Usage] = {}
        self._chosen: set[int] | None = None  # by the running sweep; None: none runs
        self._emptied: set[tuple[int, int]] = set()  # numbers and sizes; a reader may pin them
        self.due_ms = 0

    def tick(self) -> bool:
        """Look at the files, or move some bodies. Returns whether a snapshot is needed now."""
        state = self._state
        if state.pages is None or state.machine.is_lent or state.is_stalled:
            return False
        compactor = state.machine.compactor
        if self._chosen is None:
            self._look(state.pages)
        if self._chosen is not None:
            compactor.advance(_STEP_BYTES)
            if compactor.sweep is not None:
                self.due_ms = state.now_ms + _STEP_MS
                state.due_ms = min(state.due_ms, self.due_ms)
                return False
        chosen, self._chosen = self._chosen or set(), None
        self._emptied |= {(number, self._before[number].size) for number in chosen}
        self.due_ms = state.now_ms + state.config.snapshot.shrink_wait_ms
        return bool(chosen)

    def _look(self, pages: PageFiles) -> None:
        state, before = self._state, self._before
        self._before = files = pages.usage()
        self._emptied &= {(number, file.size) for number, file in files.items() if not file.live}
        quiet = {
            number: file
            for number, file in files.items()
            if number in before
            and (number, file.size) not in self._emptied
            and file.dead - before[number].dead <= file.live // _BUSY_PARTS + _BUSY_BYTES
        }
        excess = sum(file.size for file in quiet.values()) - state.config.snapshot.page_slack_bytes
        if excess <= 0:
            return
        live = min(
            sum(file.live for file in quiet.values()),
            sum(
                queue.size_bytes + queue.away_bytes
                for queue in state.machine.executor.queues.by_name.values()
            ),
        )
        if excess > 2 * live and (
            state.disk_free_bytes is None or state.disk_free_bytes > 2 * live
        ):
            self._chosen = set()
            state.machine.compactor.empty_files(partial(_choose, pages, quiet, self._chosen))


def _choose(
    pages: PageFiles, files: dict[int, Usage], chosen: set[int], used: Counter[int]
) -> set[int]:
    chosen.update(number for number, file in files.items() if 2 * used[number] < file.size)
    pages.retire(chosen)
    return chosen
