"""The replay that a node's next start needs: it must be short, and lead to the node's state.

A snapshot is written from memory, so making one does not show that it can be loaded. A separate
process checks that now and then. If the check fails, the node still has the state: it takes a new
snapshot, and checks that one soon.
"""

from raftnet.node.logs.actionlog import ERROR
from raftnet.node.state import NodeState

_COMMAND_BYTES = 128  # a large --snapshot-after allows one command for so many bytes
_SOON_PARTS = 10  # after a start or a failure, a check comes after this part of the interval


class Replay:
    """Create this when the machine has the state of the snapshot at `index`."""

    def __init__(self, state: NodeState, index: int) -> None:
        self._state = state
        self._config = state.config.snapshot
        self._commands = self._count_commands()  # when the last snapshot was ordered
        self._checked_index = index  # of the last snapshot that is known to load
        self._check_ms = state.now_ms + self._config.check_ms // _SOON_PARTS
        self.failure = ""  # of the last check, for people
        self.wants_snapshot = False

    def _count_commands(self) -> int:
        """Return a number that grows with each write of a key, each message and each lease."""
        executor = self._state.machine.executor
        return executor.kv.version + executor.next_message_id + executor.leases.next_delivery

    def ordered(self) -> None:
        """Note that a snapshot of the present state is about to be made."""
        self._commands, self.wants_snapshot = self._count_commands(), False

    def update(self, index: int, cost_bytes: int) -> None:
        """Ask for a snapshot if many commands follow the one at `index`. Their log must be worth
        its `cost_bytes`, so that the cost of snapshots stays proportional to the work."""
        most = max(self._config.commands_max, self._config.log_bytes_min // _COMMAND_BYTES)
        if (
            self._count_commands() - self._commands > most
            and self._state.store.bytes_behind(index) > self._config.log_per_snapshot * cost_bytes
        ):
            self.wants_snapshot = True

    def needs_check(self, index: int) -> bool:
        """Return whether the snapshot at `index` should be checked now."""
        return index > self._checked_index and self._state.now_ms >= self._check_ms

    def checked(self, index: int, reason: str) -> None:
        """Note the result of checking the snapshot at `index`. `reason` is "" if it passed."""
        state = self._state
        self._check_ms = state.now_ms + self._config.check_ms // (_SOON_PARTS if reason else 1)
        if reason:
            self.wants_snapshot = True
            self.failure = (
                f"could not reload this node's state from its files ({reason}): a new "
                "snapshot will replace them. If this repeats, check the disk and the "
                "memory, and replace this node"
            )
            state.actions.say("snapshot check", "%s", self.failure, level=ERROR)
        else:
            self._checked_index, self.failure = index, ""
            state.actions.say(
                "snapshot check", "checked the snapshot up to entry %d and the log after it", index
            )
