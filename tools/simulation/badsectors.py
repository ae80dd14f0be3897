"""Bad sectors in the log, the snapshot, meta and identity of a running node.

Two rules are checked. A running node must not stop for damage while it has all data in memory, and
must replace the file in the end (settling.py). If it crashes first, it must notice the damage at
its next start (promises.py). That includes the log's end, except for records that are newer than
the last look at the files.
"""

from typing import Any

from raftnet.errors import StorageError
from raftnet.raft.entry import Entry
from raftnet.storage.disk import BAD_FILE_ERRORS
from raftnet.storage.logfile import LOG_NAME, LogFile
from raftnet.storage.metafile import IDENTITY_NAME, META_NAME, SLOT_OFFSETS
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile
from raftnet.storage.spotcheck import spot_check
from tools.simulation.promises import InvariantError

HIT, REPLACED = "files damaged under running nodes", "files replaced from memory"
CHECK_MS_MAX = 10_000  # in place of an hour, so that nodes find all damage within a run
_LOOK_MS = 1_000
_SECTOR_BYTES = (64, 512, 4_096)
_NAMES = (LOG_NAME, LOG_NAME, LOG_NAME, SNAPSHOT_NAME, SNAPSHOT_NAME, META_NAME, IDENTITY_NAME)
_ALL = 1 << 30


class BadSectors:
    """The damage in one life of a SimulatedNode, and the look that a server takes each second."""

    def __init__(self, node: Any) -> None:
        self._node = node
        self._chosen = node.cluster.chosen
        self._seen_log: LogFile | None = None  # at the last look,
        self._seen_bytes = 0  # with this size
        self._bad_file: LogFile | SnapshotFile | None = None
        self.bad_name = ""
        self._entries: dict[int, Entry] = {}  # of the log before the damage, by index

    def look(self) -> None:
        """Do what DiskWorker does for a look, now and once a second."""
        node = self._node
        store = node.state.store
        had_room = node.disk.bytes_left is None
        spot_check(store)
        store.raise_floor()
        if had_room:
            _, self._seen_log, _ = store.files
            self._seen_bytes = store.log_bytes
            if self.bad_name and (self._bad_file is None or self._bad_file not in store.files):
                node.cluster.paging_counts[REPLACED] += 1
                node.damaged = False
                self.bad_name = ""
        node.later(_LOOK_MS, self.look)

    def hit_any_file(self) -> None:
        """Damage a sector of one file, or shorten the file."""
        name = self._chosen.choice([name for name in _NAMES if self._node.disk.exists(name)])
        end = self._end_of(name)
        if not end:
            return
        start = self._chosen.randrange(end)
        if name == META_NAME:
            start = self._chosen.choice(SLOT_OFFSETS)
        self._hit(name, start, min(end, start + self._chosen.choice(_SECTOR_BYTES)))

    def hit_end_of_log(self) -> None:
        """Damage the newest records whose loss the node promises to notice."""
        if end := self._end_of(LOG_NAME):
            self._hit(LOG_NAME, max(0, end - self._chosen.choice(_SECTOR_BYTES)), end)

    def _end_of(self, name: str) -> int:
        """Return how many bytes at the start of this file may be damaged now."""
        node = self._node
        if node.old_copy or node.damaged or node.state.raft is None:
            return 0
        if node.cluster.is_foreign(node) or not node.cluster.may_lose(node):  # it may crash
            return 0
        if name != LOG_NAME:
            return len(node.disk.get(name))
        return self._seen_bytes if self._seen_log in node.state.store.files else 0

    def _hit(self, name: str, start: int, end: int) -> None:
        node = self._node
        if not any(node.disk.get(name)[start:end]):
            return
        _, log, snapshot = node.state.store.files
        node.disk.fail_at(0)
        entries = log.read(log.base_index + 1, log.last_index, _ALL, _ALL)
        self._entries = {entry.index: entry for entry in entries or ()}
        how = self._chosen.choice(("zeroed", "unreadable", "cut off"))
        if how == "zeroed":
            node.disk.zero(name, start, end)
        elif how == "unreadable":
            node.disk.make_unreadable(name, start, end)
        else:
            node.disk.cut(name, start)
        node.cluster.note(node.address, f"file {name}: bytes {start} to {end} {how}")
        node.cluster.paging_counts[HIT] += 1
        node.damaged = True
        self.bad_name = name
        files: dict[str, LogFile | SnapshotFile | None] = {LOG_NAME: log, SNAPSHOT_NAME: snapshot}
        self._bad_file = files.get(name)

    def entry_at(self, index: int) -> Entry:
        """Return an entry of the log file for the invariants, even if its record is damaged."""
        _, log, _ = self._node.state.store.files
        try:
            entries = log.read(index, index, 1)
        except BAD_FILE_ERRORS:
            return self._entries[index]
        assert entries
        return entries[0]

    def judge_stop(self, error: StorageError) -> None:
        """Raise InvariantError if the node stops for damage that it could have repaired."""
        if not (self.bad_name and isinstance(error, BAD_FILE_ERRORS)):
            return
        state = self._node.state
        assert state.raft is not None
        needs_log = state.machine.applied_index + 1 < state.raft.log.memory_from
        if not (self.bad_name == LOG_NAME and needs_log):
            raise InvariantError(
                "a running node replaces a damaged file from memory: "
                f"{self._node.address} stopped: {error}"
            )
