"""FileRepair: watches over a running node's damaged log or snapshot until it is rewritten.

The code that finds damage marks the file in the Store. `Snapshots` then takes a snapshot, and
begins a new log after it. The node keeps its identity and serves meanwhile. It must stop only if a
damaged entry is neither applied nor in memory, which can happen soon after a start.

The newest entries, from the index `memory_from` on, are in memory. A repair is a generator
(`Steps`) that yields the time in ms at which it wants to continue; 0 means the next loop turn.
"""

from contextlib import suppress

from raftnet.node.logs.actionlog import ERROR, WARNING
from raftnet.node.repair.fetcher import Steps
from raftnet.node.snapshots.snapshots import Snapshots
from raftnet.node.state import NodeState
from raftnet.raft.entry import Entry
from raftnet.raft.log import RaftLog
from raftnet.storage.disk import BAD_FILE_ERRORS

_RECHECK_MS = 3_000  # between two readings of the entries that only the damaged log has


class FileRepair:
    """The repairs of one node's files other than pages."""

    def __init__(self, state: NodeState, snapshots: Snapshots) -> None:
        self._state = state
        self._snapshots = snapshots
        self._steps: Steps[None] | None = None

    @property
    def _log(self) -> RaftLog:
        assert self._state.raft is not None
        return self._state.raft.log

    def tick(self) -> None:
        """Report new damage, and continue a repair. Raises StorageError if entries are lost."""
        state = self._state
        while state.store.found_damage:
            state.damage.files_found += 1
            state.actions.say(
                "damage",
                "%s; writing the file again from memory",
                state.store.found_damage.popleft(),
                level=ERROR,
            )
            self._steps = self._run()
        if self._steps is not None:
            due_ms = next(self._steps, None)
            if due_ms is None:  # the repair has finished
                self._steps = None
            else:
                state.due_ms = min(state.due_ms, due_ms)

    def read_for_follower(self, first: int) -> list[Entry]:
        """Return entries from the log file for a follower, starting at index `first`.

        Return an empty list if they are damaged. The follower gets the new snapshot then.
        """
        state = self._state
        last = self._log.stable_index  # the last entry that is on disk
        if state.store.is_log_damaged:
            # Read as little of a damaged file as possible. Raft sends the rest from memory.
            last = min(last, self._log.memory_from - 1)
        with suppress(*BAD_FILE_ERRORS):
            return state.store.read_entries(first, state.config.raft.append_bytes_max, last)
        return []

    def _run(self) -> Steps[None]:
        """Wait until the damaged files are replaced, checking meanwhile that no entry is lost."""
        state = self._state
        recheck_ms = 0
        while state.store.damaged_files:
            if state.now_ms >= recheck_ms:
                yield from self._read_unapplied()
                recheck_ms = state.now_ms + _RECHECK_MS
            yield recheck_ms
        state.actions.say(
            "rewritten",
            "replaced the damaged files, and nothing was lost; check the disk",
            level=WARNING,
        )
        self._snapshots.scrub.start()  # verify the files, because damage seldom hits only one

    def _read_unapplied(self) -> Steps[None]:
        """Read the log entries that are neither applied nor in memory, to verify them.

        If one is lost, the read raises an error that stops the node. That is intended: the node
        must not lead or vote as if it had the entry.
        """
        state = self._state
        index = 0  # of the last entry that was read
        while True:
            index = max(index, state.machine.applied_index) + 1
            entries = state.store.read_entries(
                index, state.config.raft.append_bytes_max, self._log.memory_from - 1
            )
            if not entries:
                return
            index = entries[-1].index
            yield 0
