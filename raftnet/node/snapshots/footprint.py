"""A node's files compared with its state and with the free disk space.

Besides the regular snapshot after enough log, there are two reasons to take one:

- The state has become much smaller than the files. This snapshot waits until the state has stopped
  shrinking, because one snapshot at the end costs less than several on the way.
- The obsolete part of the files is large compared with the free space.

Each of these snapshots frees at least half as many bytes as it writes, so the bytes written stay
proportional to the work. If the estimate of the state was too low, the real size corrects it.
"""

from raftnet.node.snapshots.statesize import StateSize
from raftnet.node.state import NodeState

_SHRINK_DIVISOR = 16  # the state is still shrinking if it loses this fraction of its size
_OBSOLETE_DIVISOR = 4  # obsolete bytes may take this fraction of the free space
_TAIL_DIVISOR = 8  # the log's tail, which compaction keeps, must take clearly less
_FREEING_MS = 2_000  # after a snapshot, until the measured space shows the deleted files


class Footprint:
    """The sizes of one node. `update` refreshes the public attributes."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._size = StateSize()
        self._ordered_bytes = 0  # the estimated state size when the last snapshot was ordered
        self._was_wanted = False  # whether this class asked for that snapshot
        self._held_bytes = 0  # the same estimate, once the snapshot is made
        self._correction = 0, 0  # an estimate, and the real size that belonged to it
        # While the files are too large for the state: the state's lowest size, and since when.
        self._lowest: tuple[int, int] | None = None
        # Free bytes, state bytes and index when the running snapshot was ordered.
        self._at_order: tuple[int, int, int] | None = None
        self._busy_ms = 0  # when a snapshot was last seen running
        self.state_bytes = 0
        self.free_bytes: int | None = None  # including the space that a snapshot has borrowed
        self.wants_snapshot = False

    @property
    def needed_bytes(self) -> int:
        """The free disk space that a snapshot needs: twice the state's size, and a margin.

        The leader's snapshot arrives as one file, whose bodies may be copied to page files, and the
        log grows meanwhile. A small state needs no free space, so it can use a disk to the end.
        """
        size = max(0, self.state_bytes - self._config.small_state_bytes)
        return 2 * size + min(size, self._config.disk_margin_bytes_max)

    @property
    def messages(self) -> int:
        """About how many messages the state holds, or 0 if none was paged."""
        return self._size.messages

    def limit_tail(self, tail_bytes: int) -> int:
        """Return how many bytes of the log's tail a compaction may keep, at most `tail_bytes`.

        The tail is copied, so it must fit the free space. After the state has shrunk, a slow
        follower is better served by the snapshot than by a longer tail.
        """
        if self._was_wanted:
            tail_bytes = min(tail_bytes, max(self.state_bytes, self._config.small_state_bytes))
        free = self._state.disk_free_bytes
        if free is None:
            return tail_bytes
        return min(tail_bytes, free // _TAIL_DIVISOR)

    def ordered(self, index: int) -> None:
        """Note that a snapshot up to that entry is about to be made."""
        self._ordered_bytes = self._size.bytes
        self._was_wanted = self.wants_snapshot
        self.wants_snapshot = False
        self._lowest = None
        self._busy_ms = self._state.now_ms
        if self.free_bytes is not None:
            self._at_order = self.free_bytes, self.state_bytes, index

    def made(self, size: int) -> None:
        """Note the real size of the snapshot that was ordered."""
        self._held_bytes = self._ordered_bytes
        if self._was_wanted:
            self._correction = self._ordered_bytes, size
        else:  # the estimate may have been old, so it says nothing about its error
            estimated, real = self._correction
            self._correction = estimated, min(real, size)

    def installed(self) -> None:
        """Start again, because the leader's snapshot has replaced the state."""
        self._size = StateSize()
        self._held_bytes = 0
        self._correction = 0, 0
        self.wants_snapshot = False
        self._lowest = None

    def update(self, is_idle: bool, paged_bytes: int = 0) -> None:
        """Refresh `state_bytes`, `free_bytes` and `wants_snapshot`.

        `is_idle` says that no snapshot is being made. `paged_bytes` is the part of the state that
        is in page files, which the next snapshot need not write.
        """
        state = self._state
        if not state.machine.is_lent:
            self._size.update(state.machine)
        # A snapshot may have been larger than estimated. Assume that the difference shrinks with
        # the rest of the state.
        estimate = self._size.bytes
        old_estimate, old_real = self._correction
        base = self._config.obsolete_bytes_min
        scaled_real = old_real * (estimate + base) // (old_estimate + base)
        self.state_bytes = max(estimate, min(old_real, scaled_real))
        self._measure_free(is_idle)
        self.wants_snapshot = (
            is_idle
            and self._size.is_known
            and not state.machine.is_lent
            and self._is_worthwhile(paged_bytes)
        )

    def _measure_free(self, is_idle: bool) -> None:
        """Refresh `free_bytes`.

        A running snapshot uses the space that was kept for it, which is no new shortage. So only
        the growth of the log and of the state counts meanwhile.
        """
        state = self._state
        self.free_bytes = state.disk_free_bytes
        if not is_idle:
            self._busy_ms = state.now_ms
        elif state.now_ms > self._busy_ms + _FREEING_MS:
            self._at_order = None
        if self._at_order is not None and self.free_bytes is not None:
            old_free_bytes, old_state_bytes, index = self._at_order
            grown = state.store.bytes_behind(index) + max(0, self.state_bytes - old_state_bytes)
            self.free_bytes = max(self.free_bytes, old_free_bytes - grown)

    def _is_worthwhile(self, paged_bytes: int) -> bool:
        """Return whether to take a snapshot now, for one of the two reasons at the top."""
        state = self._state
        store = state.store
        config = self._config
        snapshot_index = 0
        snapshot_bytes = 0
        if store.snapshot is not None:
            snapshot_index = store.snapshot.meta.index
            snapshot_bytes = store.snapshot.meta.size
        unapplied_bytes = store.bytes_behind(state.machine.applied_index)

        # Is the obsolete part of the files large, compared with the free space?
        if self.free_bytes is not None:
            bytes_to_write = self.state_bytes - paged_bytes
            if self.free_bytes < bytes_to_write:
                return False
            obsolete_bytes = snapshot_bytes + store.log_bytes - unapplied_bytes - self.state_bytes
            tolerated_bytes = max(
                self.free_bytes // _OBSOLETE_DIVISOR, bytes_to_write // 2, config.obsolete_bytes_min
            )
            if obsolete_bytes > tolerated_bytes:
                return True

        # Has the state become much smaller than it was at the snapshot, or than the files are?
        # A snapshot stores equal bodies once, so its state may have been larger than its file.
        old_state_bytes = max(snapshot_bytes, self._held_bytes) - config.small_state_bytes
        applied_log_bytes = store.bytes_behind(snapshot_index) - unapplied_bytes
        usual_file_bytes = max(config.log_bytes_min, config.small_state_bytes)
        file_bytes = snapshot_bytes + applied_log_bytes - usual_file_bytes
        if max(old_state_bytes, file_bytes) <= config.shrink_factor * self.state_bytes:
            self._lowest = None
            return False
        return self._has_stopped_shrinking()

    def _has_stopped_shrinking(self) -> bool:
        """Track the state's lowest size, and return whether it has held for `shrink_wait_ms`."""
        now_ms = self._state.now_ms
        if self._lowest is None:
            self._lowest = self.state_bytes, now_ms
        lowest_bytes, since_ms = self._lowest
        if self.state_bytes < lowest_bytes - lowest_bytes // _SHRINK_DIVISOR:
            since_ms = now_ms
            self._lowest = self.state_bytes, since_ms
        return now_ms >= since_ms + self._config.shrink_wait_ms
