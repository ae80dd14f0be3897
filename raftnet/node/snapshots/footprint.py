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

_FALL_PARTS = 16  # the state is still shrinking if it loses one part in so many
_FREE_PARTS = 4  # obsolete bytes may take one part in so many of the free space,
_TAIL_PARTS = 8  # and the log's tail must take clearly less
_FREEING_MS = 2_000  # after a snapshot, until the measured space shows the deleted files


class Footprint:
    """The sizes of one node. `update` refreshes the public attributes."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._size = StateSize()
        self._ordered_bytes = 0  # the estimate when the last snapshot was ordered
        self._was_wanted = False  # whether this class asked for that snapshot
        self._held_bytes = 0  # the same estimate, once the snapshot is made
        self._correction = 0, 0  # an estimate, and the real size that belonged to it
        self._lowest: tuple[int, int] | None = None  # state bytes and time; None: not oversized
        # Free bytes, state bytes and index when the running snapshot was ordered.
        self._before: tuple[int, int, int] | None = None
        self._busy_ms = 0  # when a snapshot was last seen running
        self.state_bytes = 0
        self.free_bytes: int | None = None  # including the space that a snapshot has borrowed
        self.wants_snapshot = False

    @property
    def needed_bytes(self) -> int:
        """The free space that a snapshot needs: the leader's snapshot arrives as one file, whose
        bodies may be copied to page files, and the log grows meanwhile. A small state needs none,
        so it can use a disk to the end."""
        size = max(0, self.state_bytes - self._config.small_state_bytes)
        return 2 * size + min(size, self._config.disk_margin_bytes_max)

    @property
    def messages(self) -> int:
        """About how many messages the state holds, or 0 if none was paged."""
        return self._size.messages

    def limit_tail(self, tail_bytes: int) -> int:
        """Return how much of the log compaction may copy, given the free space. After shrinking, a
        slow follower is better served by the snapshot than by a longer tail."""
        if self._was_wanted:
            tail_bytes = min(tail_bytes, max(self.state_bytes, self._config.small_state_bytes))
        free = self._state.disk_free_bytes
        return tail_bytes if free is None else min(tail_bytes, free // _TAIL_PARTS)

    def ordered(self, index: int) -> None:
        """Note that a snapshot up to that entry is about to be made."""
        self._ordered_bytes, self._was_wanted = self._size.bytes, self.wants_snapshot
        self.wants_snapshot, self._lowest = False, None
        self._busy_ms = self._state.now_ms
        if self.free_bytes is not None:
            self._before = self.free_bytes, self.state_bytes, index

    def made(self, size: int) -> None:
        """Note the real size of the snapshot that was ordered."""
        self._held_bytes = self._ordered_bytes
        if self._was_wanted:
            self._correction = self._ordered_bytes, size
        else:  # the estimate may have been old, so it says nothing about its error
            self._correction = self._correction[0], min(self._correction[1], size)

    def installed(self) -> None:
        """Start again, because the leader's snapshot has replaced the state."""
        self._size, self._held_bytes, self._correction = StateSize(), 0, (0, 0)
        self.wants_snapshot, self._lowest = False, None

    def update(self, is_idle: bool, paged_bytes: int = 0) -> None:
        """Measure again. `is_idle`: no snapshot is being made. The next one need not write
        `paged_bytes` of the state."""
        state = self._state
        if not state.machine.is_lent:
            self._size.update(state.machine)
        # A snapshot may have been larger than estimated. Assume that the difference shrinks with
        # the rest of the state.
        estimate, (estimated, real) = self._size.bytes, self._correction
        base = self._config.obsolete_bytes_min
        self.state_bytes = max(estimate, min(real, real * (estimate + base) // (estimated + base)))
        self._measure_free(is_idle)
        self.wants_snapshot = (
            is_idle
            and self._size.is_known
            and not state.machine.is_lent
            and self._is_worthwhile(paged_bytes)
        )

    def _measure_free(self, is_idle: bool) -> None:
        """A running snapshot uses the space that was kept for it, which is no new shortage. So only
        the growth of the log and of the state counts meanwhile."""
        state = self._state
        self.free_bytes = state.disk_free_bytes
        if not is_idle:
            self._busy_ms = state.now_ms
        elif state.now_ms > self._busy_ms + _FREEING_MS:
            self._before = None
        if self._before is not None and self.free_bytes is not None:
            free, size, index = self._before
            grown = state.store.bytes_behind(index) + max(0, self.state_bytes - size)
            self.free_bytes = max(self.free_bytes, free - grown)

    def _is_worthwhile(self, paged_bytes: int) -> bool:
        state, config, size = self._state, self._config, self.state_bytes
        store, free = state.store, self.free_bytes
        index, snapshot_bytes = (
            (0, 0)
            if store.snapshot is None
            else (store.snapshot.meta.index, store.snapshot.meta.size)
        )
        unapplied = store.bytes_behind(state.machine.applied_index)
        if free is not None:
            if free < size - paged_bytes:
                return False
            obsolete = snapshot_bytes + store.log_bytes - unapplied - size
            if obsolete > max(
                free // _FREE_PARTS, (size - paged_bytes) // 2, config.obsolete_bytes_min
            ):
                return True
        # A snapshot stores equal bodies once, so its state may have been larger than its file.
        held = max(snapshot_bytes, self._held_bytes) - config.small_state_bytes
        files = (
            snapshot_bytes
            + store.bytes_behind(index)
            - unapplied
            - max(config.log_bytes_min, config.small_state_bytes)
        )
        if max(held, files) <= config.shrink_factor * size:
            self._lowest = None
            return False
        if self._lowest is None or size < self._lowest[0] - self._lowest[0] // _FALL_PARTS:
            self._lowest = size, state.now_ms
        return state.now_ms >= self._lowest[1] + config.shrink_wait_ms
