"""The page files of one node, compared with its snapshot.

A start writes all pages again that the snapshot does not refer to, so many of them are a reason to
take a new snapshot. It does not read the other pages, so these are verified slowly in the
background, to find damage while the other members still have the data.
"""

from functools import partial

from raftnet.machine.snapshot.state import PAGES_SINCE
from raftnet.node.state import NodeState
from raftnet.storage.snapshot import SnapshotFile

_QUIET_BYTES = 64 << 10  # of log between two updates
_QUIET_PARTS = 4  # a quiet node takes the snapshot so many times earlier


class Backlog:
    """`update` refreshes `wants_snapshot`."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._saved_bytes = 0  # of the live pages, when the last snapshot was ordered
        self._seen_index = 0  # applied at the last update
        self._next_page = 0  # to verify
        self._verify_ms = 0  # not before
        self.wants_snapshot = False

    def may_refer(self) -> bool:
        """Return whether a snapshot that is ordered now may refer to the page files."""
        state = self._state
        return (
            state.pages is not None
            and state.machine.state_version >= PAGES_SINCE
            and state.pages.keep()
        )

    @property
    def paged_bytes(self) -> int:
        """The bytes that the next snapshot need not write."""
        pages = self._state.pages
        return pages.live_bytes if pages is not None and self.may_refer() else 0

    def saved(self, size: int) -> None:
        """Note that the newest snapshot refers to so many bytes of pages."""
        self._saved_bytes, self.wants_snapshot = size, False

    def update(self, snapshot: SnapshotFile | None, cost_bytes: int) -> None:
        """Measure again, and verify some pages of the current snapshot. The new pages must be worth
        its `cost_bytes`, so that the cost of snapshots stays proportional to the work."""
        state = self._state
        is_quiet = state.store.bytes_behind(self._seen_index) < _QUIET_BYTES
        self._seen_index = state.machine.applied_index
        most = max(self._config.log_bytes_min, cost_bytes // 2) // (_QUIET_PARTS if is_quiet else 1)
        self.wants_snapshot = self.paged_bytes - self._saved_bytes > most
        if snapshot is not None and snapshot.pages and self._state.now_ms >= self._verify_ms:
            self._verify_some(snapshot)

    def _verify_some(self, snapshot: SnapshotFile) -> None:
        state, config = self._state, self._config
        assert state.pages is not None
        self._verify_ms = state.now_ms + config.verify_step_ms
        left = config.verify_step_bytes
        while left > 0 and self._next_page < len(snapshot.pages):
            place = snapshot.pages[self._next_page]
            state.pages.run(partial(state.pages.verify, [place]))
            self._next_page += 1
            left -= place.size
        if self._next_page >= len(snapshot.pages):
            self._next_page, self._verify_ms = 0, state.now_ms + config.verify_pause_ms
