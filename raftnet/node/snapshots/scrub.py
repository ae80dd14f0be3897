"""Scrub: reads the whole snapshot and log in slices, to find damage before a restart needs them."""

from collections.abc import Iterator

from raftnet.node.logs.actionlog import WARNING
from raftnet.node.state import NodeState
from raftnet.raft.types import SnapshotId
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.logfile import LogFile
from raftnet.storage.snapshot import SnapshotFile

_PAUSE_MS = 5  # between two slices, for the node's other work


class Scrub:
    """Runs once an hour, and whenever there is a reason to doubt the files. It writes nothing."""

    def __init__(self, state: NodeState) -> None:
        self._state = state
        self._config = state.config.snapshot
        # The running scrub. It yields the size of each block or record that it has read.
        self._running_scrub: Iterator[int] | None = None
        self._next_slice_ms = state.now_ms + self._config.check_ms

    def start(self) -> None:
        """Read the files now, unless that is happening already."""
        self._next_slice_ms = 0
        self._state.due_ms = 0  # run the node's next turn at once

    def doubted(self, identity: SnapshotId) -> None:
        """Start a scrub if a follower has rejected this node's current snapshot as damaged."""
        current = self._state.store.snapshot
        if (
            self._running_scrub is None
            and current is not None
            and current.meta.identity == identity
        ):
            self._state.actions.say(
                "install",
                "a follower rejected the snapshot up to entry %d: verifying this node's copy",
                identity.index,
                level=WARNING,
            )
            self.start()

    def tick(self) -> None:
        """Read a slice if one is due."""
        state = self._state
        if state.now_ms >= self._next_slice_ms:
            self._read_slice()
        if self._running_scrub is not None:  # wake the node for the next slice
            state.due_ms = min(state.due_ms, self._next_slice_ms)

    def _read_slice(self) -> None:
        """Read about `slice_bytes`, and set the time of the next slice or the next scrub."""
        if self._running_scrub is None:
            self._running_scrub = self._read_files()
        left_bytes = self._config.slice_bytes
        for size in self._running_scrub:
            left_bytes -= size
            if left_bytes <= 0:
                self._next_slice_ms = self._state.now_ms + _PAUSE_MS
                return
        self._running_scrub = None
        self._next_slice_ms = self._state.now_ms + self._config.check_ms

    def _read_files(self) -> Iterator[int]:
        """Read the snapshot and then the log, and yield the size of each block or record."""
        store = self._state.store
        _, log, snapshot = store.files
        if snapshot is not None:
            yield from self._read(snapshot, map(len, snapshot.pieces()))
        yield from self._read(log, log.verify())
        if not store.damaged_files:
            self._state.actions.say("scrub", "this node's snapshot and log are intact")

    def _read(self, file: LogFile | SnapshotFile, sizes: Iterator[int]) -> Iterator[int]:
        """Yield from `sizes`, which reads `file` lazily. Stop if the file is replaced meanwhile.

        If a read fails, mark the file as damaged.
        """
        store = self._state.store
        store.disk.drop_cache(file.handle)  # a cached copy would hide a bad sector
        try:
            for size in sizes:
                yield size
                if file not in store.files:
                    return
        except BAD_FILE_ERRORS as error:
            store.mark_damaged(file, str(error))
