"""MachineState: the parts of the replicated state.

Machine (machine.py) adds the applying of entries. Snapshots and parcels need only this class.
"""

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.clients.sessions import Sessions
from raftnet.machine.executor import Executor
from raftnet.machine.paging.pager import Pager
from raftnet.wire.operations import BOUNDED_SINCE

# Since this state version, sessions store less: their replies omit leased messages
# (clients/keptleases.py), and a closed session is one short row (clients/closedsessions.py).
SPARING_SINCE = 3
_ROOM_DIVISOR = 4  # one reply may take a quarter of the space that is left for stored replies
_ROOM_BYTES_MIN = 1_024  # one reply may always take this much


class MachineState:
    """Queues, waits, leases, keys, tokens, sessions and shards as of `applied_index`."""

    def __init__(
        self, machine_config: MachineConfig, wire_config: WireConfig, pager: Pager | None = None
    ):
        self.applied_index = 0
        self.digest = 0  # CRC-32 chain over entries and their replies
        self.time_ms = 0  # replicated time: the stamp of the last batch
        self.state_version = 1  # of the replicated state; Invariant: <= STATE_VERSION
        self.wire_config = wire_config
        self.sessions = Sessions(machine_config)
        self.executor = Executor(machine_config, wire_config, pager)
        self.shards = self.executor.shards
        # Up to this size of the stored replies, `withheld_bytes` is 0 unless the throttle is on.
        self.kept_bytes_plenty = (
            machine_config.kept_reply_bytes_max - _ROOM_DIVISOR * wire_config.result_bytes_max
        )

    def withheld_bytes(self) -> int:
        """Return by how many bytes the limit on results is lowered because the space for stored
        replies is running out. Large results are thus refused before small ones."""
        if self.state_version < BOUNDED_SINCE:
            return 0
        throttle = self.executor.throttle
        stored_bytes_max = self.executor.config.kept_reply_bytes_max
        if throttle.is_on:
            stored_bytes_max = min(stored_bytes_max, throttle.left.reply_bytes)
        room = max((stored_bytes_max - self.sessions.kept_bytes) // _ROOM_DIVISOR, _ROOM_BYTES_MIN)
        return max(0, self.wire_config.result_bytes_max - room)
