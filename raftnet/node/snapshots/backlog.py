"""The page files of one node, compared with its snapshot.

A start writes all pages again that the snapshot does not refer to, so many of them are a reason to
take a new snapshot. It does not read the other pages, so these are verified slowly in the
background, to find damage while the other members still have the data.
"""

from functools import partial

from raftnet.machine.snapshot.state import PAGES_SINCE
from raftnet.node.state import NodeState
from raftnet.storage.snapshot import SnapshotFile

_QUIET_BYTES = 64 << 10     # of new pages between two updates
_QUIET_PARTS = 4            # a quiet node takes the snapshot at this part of --snapshot-after


class Backlog:
    """`update` refreshes `wants_snapshot`."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._saved_bytes = 0       # of the live pages, when the last snapshot was ordered
        self._seen_bytes = 0        # the same, at the last update
        self._next_page = 0         # to verify
        self._verify_ms = 0         # not before
        self.wants_snapshot = False

    def may_refer(self) -> bool:
        """Return whether a snapshot that is ordered now may refer to the page files."""
        state = self._state
        return (state.pages is not None and state.machine.state_version >= PAGES_SINCE
                and state.pages.keep())

    @property
    def paged_bytes(self) -> int:
        """The bytes that the next snapshot need not write."""
        pages = self._state.pages
        return pages.live_bytes if pages is not None and self.may_refer() else 0

    def saved(self, size: int) -> None:
        """Note that the newest snapshot refers to so many bytes of pages."""
        self._saved_bytes, self.wants_snapshot = size, False

    def update(self, snapshot: SnapshotFile | None) -> None:
        """Measure again, and verify some pages of the current snapshot."""
        paged = self.paged_bytes
        is_quiet, self._seen_bytes = paged - self._seen_bytes < _QUIET_BYTES, paged
        # Half of the file, so that the bytes written stay proportional to the work.
        self.wants_snapshot = paged - self._saved_bytes > max(
            self._config.log_bytes_min // (_QUIET_PARTS if is_quiet else 1),
            0 if snapshot is None else snapshot.file_bytes // 2)
        if snapshot is not None and snapshot.pages and self._state.now_ms >= self._verify_ms:
            self._verify_some(snapshot)

    def _verify_some(self, snapshot: SnapshotFile) -> None:
        state, config = self._state, self._config
        assert state.pages is not None
        self._verify_ms = state.now_ms + config.verify_step_ms
        left = config.verify_step_bytes
        while left > 0 and self._next_page < len(snapshot.pages):
            place = snapshot.pages[self._next_page]
            state.pages.run(partial(state.pages.read_place, place))
            self._next_page += 1
            left -= place.size
        if self._next_page >= len(snapshot.pages):
            self._next_page, self._verify_ms = 0, state.now_ms + config.verify_pause_ms
