"""A node's files compared with its state and with the free disk space.

Besides the regular snapshot after enough log, there are two reasons to take one:

- The state has become much smaller than the files. This snapshot waits until the state has stopped
  shrinking, because one snapshot at the end costs less than several on the way.
- The obsolete part of the files is large compared with the free space.

Each of these snapshots frees at least half as many bytes as it writes, so the bytes written stay
proportional to the work.

The state's size is an estimate (statesize.py). If a snapshot turns out larger, its real size
corrects later estimates. A snapshot is first *ordered* from another process, and later *made*. Then
a *compaction* cuts the log, and keeps only its *tail* for slow followers. `store.bytes_behind(i)`
is the size of the log after entry i.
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
        # The estimated state size of the last snapshot that was ordered, and of the last one made.
        self._estimate_of_ordered = 0
        self._estimate_of_made = 0
        self._is_for_freeing_space = False  # whether this class asked for the last ordered snapshot
        # The estimated state size and the real file size of an earlier snapshot. `made` sets them,
        # and `update` raises the estimate if they show that it was too low.
        self._correction = 0, 0
        # While the files are too large for the state: (lowest state size, its time in ms).
        self._lowest_size: tuple[int, int] | None = None
        # Free bytes, state bytes and index when the running snapshot was ordered.
        self._at_order: tuple[int, int, int] | None = None
        self._snapshot_running_ms = 0  # when a snapshot was last seen running
        self.state_bytes = 0  # the estimate, corrected by the real size of an earlier snapshot
        # The free disk space, or None if it is unknown. A running snapshot's space counts as free.
        self.free_bytes: int | None = None
        self.wants_snapshot = False  # whether a snapshot should be taken to free disk space

    @property
    def needed_bytes(self) -> int:
        """The free disk space that a snapshot needs: twice the state's size, and a margin.

        A snapshot from the leader arrives as one file, and its bodies may then be copied to other
        files: that is twice the size. The margin is for the log, which grows meanwhile. The first
        `small_state_bytes` do not count, so a node with little data works until its disk is full.
        """
        size = max(0, self.state_bytes - self._config.small_state_bytes)
        return 2 * size + min(size, self._config.disk_margin_bytes_max)

    @property
    def messages(self) -> int:
        """About how many messages the state holds. It is 0 until some bodies are moved to disk."""
        return self._size.messages

    def limit_tail(self, tail_bytes: int) -> int:
        """Return how many bytes of the log's tail a compaction may keep, at most `tail_bytes`.

        A compaction copies the tail, so the tail must fit well into the free space. If the snapshot
        was taken to free space, the tail is also limited to the size of the state: a follower that
        is further behind catches up faster with the snapshot.
        """
        if self._is_for_freeing_space:
            tail_bytes = min(tail_bytes, max(self.state_bytes, self._config.small_state_bytes))
        free = self._state.disk_free_bytes
        if free is None:
            return tail_bytes
        return min(tail_bytes, free // _TAIL_DIVISOR)

    def ordered(self, index: int) -> None:
        """Record the current sizes, because a snapshot up to entry `index` is about to be made."""
        self._estimate_of_ordered = self._size.bytes  # the raw estimate, which `made` will check
        self._is_for_freeing_space = self.wants_snapshot  # this class wants one only to free space
        self.wants_snapshot = False
        self._lowest_size = None  # stop waiting for the state to finish shrinking
        self._snapshot_running_ms = self._state.now_ms
        if self.free_bytes is not None:
            # `_measure_free` starts from these. `state_bytes` is the corrected estimate.
            self._at_order = self.free_bytes, self.state_bytes, index

    def made(self, size: int) -> None:
        """Record the real size of the finished snapshot, to correct later estimates."""
        self._estimate_of_made = self._estimate_of_ordered
        if self._is_for_freeing_space:
            self._correction = self._estimate_of_ordered, size
        else:
            # Other snapshots are ordered at any time, when the estimate may be outdated. So keep
            # the old pair. Only cap its real size, which is the upper bound of the correction.
            estimated, real = self._correction
            self._correction = estimated, min(real, size)

    def installed(self) -> None:
        """Start again, because the leader's snapshot has replaced the state."""
        self._size = StateSize()
        self._estimate_of_made = 0
        self._correction = 0, 0
        self.wants_snapshot = False
        self._lowest_size = None

    def update(self, is_idle: bool, paged_bytes: int = 0) -> None:
        """Refresh `state_bytes`, `free_bytes` and `wants_snapshot`.

        `is_idle` says that no snapshot is being made. `paged_bytes` is the part of the state that
        is in page files, which the next snapshot need not write.
        """
        state = self._state
        if not state.machine.is_lent:  # no other thread is using it
            self._size.update(state.machine)
        # Correct the estimate, because an earlier snapshot may have been larger than estimated.
        # Assume that the real size has changed by the same ratio as the estimate since then.
        estimate = self._size.bytes
        old_estimate, old_real = self._correction
        base = self._config.obsolete_bytes_min  # a small size that steadies the ratio of tiny ones
        scaled_real = old_real * (estimate + base) // (old_estimate + base)
        # The correction only raises the estimate, and never above the earlier snapshot's size.
        self.state_bytes = max(estimate, min(old_real, scaled_real))
        self._measure_free(is_idle)
        self.wants_snapshot = (
            is_idle
            and self._size.is_known
            and not state.machine.is_lent
            and self._is_worthwhile(paged_bytes)
        )

    def _measure_free(self, is_idle: bool) -> None:
        """Refresh `free_bytes`. `is_idle` says that no snapshot is being made.

        A running snapshot uses disk space that was kept free for it, which must not look like a new
        shortage. So until shortly after the snapshot ends, `free_bytes` has a lower bound: the free
        space before the snapshot, minus the growth of the log and the state since then.
        """
        state = self._state
        self.free_bytes = state.disk_free_bytes
        if not is_idle:
            self._snapshot_running_ms = state.now_ms
        elif state.now_ms > self._snapshot_running_ms + _FREEING_MS:
            self._at_order = None
        if self._at_order is not None and self.free_bytes is not None:
            old_free_bytes, old_state_bytes, index = self._at_order
            new_log_bytes = state.store.bytes_behind(index)
            grown = new_log_bytes + max(0, self.state_bytes - old_state_bytes)
            self.free_bytes = max(self.free_bytes, old_free_bytes - grown)

    def _is_worthwhile(self, paged_bytes: int) -> bool:
        """Return whether to take a snapshot now, for a reason in the module's docstring.

        `paged_bytes` is the part of the state that is in page files, and need not be written.
        """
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
            if self.free_bytes < bytes_to_write:  # the snapshot would not fit
                return False
            # Subtract the whole state, even its paged part, although page files are not added.
            obsolete_bytes = snapshot_bytes + store.log_bytes - unapplied_bytes - self.state_bytes
            tolerated_bytes = max(
                self.free_bytes // _OBSOLETE_DIVISOR, bytes_to_write // 2, config.obsolete_bytes_min
            )
            if obsolete_bytes > tolerated_bytes:
                return True

        # Has the state become much smaller than it was at the snapshot, or than the files are?
        # A snapshot stores equal bodies once, so its state may have been larger than its file.
        # Sizes that are normal even for a small state are subtracted first.
        old_state_bytes = max(snapshot_bytes, self._estimate_of_made)
        old_state_excess = old_state_bytes - config.small_state_bytes
        applied_log_bytes = store.bytes_behind(snapshot_index) - unapplied_bytes
        usual_file_bytes = max(config.log_bytes_min, config.small_state_bytes)
        file_excess = snapshot_bytes + applied_log_bytes - usual_file_bytes
        if max(old_state_excess, file_excess) <= config.shrink_factor * self.state_bytes:
            self._lowest_size = None  # stop waiting for the state to finish shrinking
            return False
        return self._has_stopped_shrinking()

    def _has_stopped_shrinking(self) -> bool:
        """Return whether the state has not shrunk noticeably for `shrink_wait_ms`.

        `_lowest_size` has the size after the last noticeable fall, and the time of that fall.
        """
        now_ms = self._state.now_ms
        if self._lowest_size is None:
            self._lowest_size = self.state_bytes, now_ms
        lowest_bytes, since_ms = self._lowest_size
        if self.state_bytes < lowest_bytes - lowest_bytes // _SHRINK_DIVISOR:
            since_ms = now_ms
            self._lowest_size = self.state_bytes, since_ms
        return now_ms >= since_ms + self._config.shrink_wait_ms
