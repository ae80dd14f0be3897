"""Keeps the replay of the log at a node's next start short, and checks that it would succeed.

A node that starts loads its snapshot, and *replays* the commands in the log after it. If there are
very many, a new snapshot is wanted.

A snapshot is written from memory, so making one does not show that it can be loaded. A separate
process checks that now and then. If the check fails, the node still has the state: it takes a new
snapshot, and checks that one soon.
"""

from raftnet.node.logs.actionlog import ERROR
from raftnet.node.state import NodeState

_COMMAND_BYTES = 128  # a large --snapshot-after allows one command per this many bytes
_SOON_DIVISOR = 10  # after a start or a failure, a check comes after this fraction of the interval


class Replay:
    """Decides when to take a snapshot because of the replay, and when to check one.

    Create it when the machine has the state of the snapshot at `index`.
    """

    def __init__(self, state: NodeState, index: int) -> None:
        self._state = state
        self._config = state.config.snapshot
        # The count that the newest snapshot covers. At present, that is the machine's whole state.
        self._commands_at_snapshot = self._count_commands()
        self._checked_index = index  # of the last snapshot that is known to load
        # Only a newer snapshot is checked. The first check may come before the usual interval ends.
        self._next_check_ms = state.now_ms + self._config.check_ms // _SOON_DIVISOR
        self.failure = ""  # why the last check failed, as a text for people
        self.wants_snapshot = False

    def _count_commands(self) -> int:
        """Return a number that grows with each write of a key, each message and each lease."""
        executor = self._state.machine.executor
        return executor.kv.version + executor.next_message_id + executor.leases.next_delivery

    def ordered(self) -> None:
        """Note that a snapshot of the present state is about to be made."""
        self._commands_at_snapshot = self._count_commands()
        self.wants_snapshot = False

    def update(self, index: int, cost_bytes: int) -> None:
        """Set `wants_snapshot` if many commands follow the current snapshot, which ends at `index`.

        `cost_bytes` is the work of taking a snapshot, as the size of an equivalent file. The log
        after `index` must also be several times larger, so that snapshots are a share of the load.
        """
        # `log_bytes_min` is the option --snapshot-after. A larger value also allows more commands.
        commands_max = max(self._config.commands_max, self._config.log_bytes_min // _COMMAND_BYTES)
        if self._count_commands() - self._commands_at_snapshot > commands_max:
            log_bytes_after_index = self._state.store.bytes_behind(index)
            if log_bytes_after_index > self._config.log_per_snapshot * cost_bytes:
                self.wants_snapshot = True

    def needs_check(self, index: int) -> bool:
        """Return whether the snapshot at `index` should be checked now."""
        return index > self._checked_index and self._state.now_ms >= self._next_check_ms

    def checked(self, index: int, reason: str) -> None:
        """Note the result of checking the snapshot at `index`. `reason` is "" if it passed."""
        state = self._state
        if reason:
            self._next_check_ms = state.now_ms + self._config.check_ms // _SOON_DIVISOR
            self.wants_snapshot = True
            self.failure = (
                f"could not reload this node's state from its files ({reason}): a new "
                "snapshot will replace them. If this repeats, check the disk and the "
                "memory, and replace this node"
            )
            state.actions.say("snapshot check", "%s", self.failure, level=ERROR)
        else:
            self._next_check_ms = state.now_ms + self._config.check_ms
            self._checked_index = index
            self.failure = ""
            state.actions.say(
                "snapshot check", "checked the snapshot up to entry %d and the log after it", index
            )
