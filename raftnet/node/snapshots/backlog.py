"""The page files of one node, compared with its snapshot.

*Pages* hold the message bodies of a backlog on disk, and a snapshot refers to them instead of
copying them. Pages that are newer than the snapshot must be written again when the node restarts.
So if there are many of them, it is time for a new snapshot.

A restart does not read the snapshot's own pages, and would not notice damage in them. So they are
verified slowly in the background, to find damage while the other members still have the data.
"""

from functools import partial

from raftnet.machine.snapshot.state import PAGES_SINCE
from raftnet.node.state import NodeState
from raftnet.storage.snapshot import SnapshotFile

_QUIET_BYTES = 64 << 10  # a node is quiet if its log grows less than this between two updates
_QUIET_DIVISOR = 4  # a quiet node takes the snapshot so many times earlier


class Backlog:
    """Verifies pages, and sets `wants_snapshot` in `update` if many are not in the snapshot."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._bytes_in_snapshot = 0  # the size of the pages that the newest snapshot refers to
        self._seen_index = 0  # the applied index at the last update
        self._next_page = 0  # the index of the snapshot's next page to verify
        self._next_verify_ms = 0  # when the next pages may be verified
        self.wants_snapshot = False

    def may_refer(self) -> bool:
        """Return whether a snapshot that starts now may refer to pages, instead of copying them.

        The cluster's state version must support that, and all page files must have their permanent
        names. `keep` tells whether they do, and starts renaming them if not.
        """
        state = self._state
        return (
            state.pages is not None
            and state.machine.state_version >= PAGES_SINCE
            and state.pages.keep()
        )

    @property
    def paged_bytes(self) -> int:
        """The bytes that the next snapshot need not write, because it can refer to their pages.

        The result is 0 while a snapshot must copy the pages: while old entries are replayed, or
        until all page files have their permanent names.
        """
        pages = self._state.pages
        if pages is not None and self.may_refer():
            return pages.live_bytes
        return 0

    def saved(self, size: int) -> None:
        """Note that the newest snapshot refers to `size` bytes of pages."""
        self._bytes_in_snapshot = size
        self.wants_snapshot = False

    def update(self, snapshot: SnapshotFile | None, cost_bytes: int) -> None:
        """Update `wants_snapshot`, and verify some pages of the current snapshot.

        `cost_bytes` is the work of taking a snapshot, as the size of an equivalent file. A snapshot
        is wanted only if the pages that are newer than the last snapshot exceed half of that size.
        So the cost of snapshots stays proportional to the load.
        """
        state = self._state
        log_growth_bytes = state.store.bytes_behind(self._seen_index)  # since the last update
        self._seen_index = state.machine.applied_index
        # The smallest log that is worth a snapshot is also the minimum for new pages.
        new_bytes_max = max(self._config.log_bytes_min, cost_bytes // 2)
        if log_growth_bytes < _QUIET_BYTES:  # a node with little load takes the snapshot earlier
            new_bytes_max //= _QUIET_DIVISOR
        self.wants_snapshot = self.paged_bytes - self._bytes_in_snapshot > new_bytes_max
        if snapshot is not None and snapshot.pages and self._state.now_ms >= self._next_verify_ms:
            self._verify_some(snapshot)

    def _verify_some(self, snapshot: SnapshotFile) -> None:
        """Have the next pages verified in the background. After the last page, take a pause."""
        state = self._state
        config = self._config
        assert state.pages is not None
        self._next_verify_ms = state.now_ms + config.verify_step_ms
        left_bytes = config.verify_step_bytes
        while left_bytes > 0 and self._next_page < len(snapshot.pages):
            place = snapshot.pages[self._next_page]  # the page's file, offset and size
            state.pages.run(partial(state.pages.verify, [place]))
            self._next_page += 1
            left_bytes -= place.size
        if self._next_page >= len(snapshot.pages):
            self._next_page = 0
            self._next_verify_ms = state.now_ms + config.verify_pause_ms
