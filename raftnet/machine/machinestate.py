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
_SHARES = 4  # one reply may take one of this many shares of the space left for stored replies
_ROOM_BYTES_MIN = 1_024  # one reply may always take this much


class MachineState:
    """Queues, waits, leases, keys, tokens, sessions and shards as of `applied_index`."""

    def __init__(
        self, machine_config: MachineConfig, wire_config: WireConfig, pager: Pager | None = None
    ):
        self.applied_index = 0
        self.digest = 0  # CRC-32 chain over entries and their replies
        self.time_ms = 0  # replicated time: the stamp of the last batch
        self.state_version = 1  # selects the rules that all members apply; at most STATE_VERSION
        self.wire_config = wire_config
        self.sessions = Sessions(machine_config)
        self.executor = Executor(machine_config, wire_config, pager)
        self.shards = self.executor.shards
        # A threshold for the total size of the replies that sessions keep for retries. Up to this
        # size, the largest possible result still fits into its share of the space that is left. So
        # callers can skip `withheld_bytes`, which lowers the limit on results, unless memory is
        # short.
        self.kept_bytes_plenty = (
            machine_config.kept_reply_bytes_max - _SHARES * wire_config.result_bytes_max
        )

    def withheld_bytes(self) -> int:
        """Return by how many bytes the limit on a request's results is currently lowered.

        Sessions keep their replies for retries, and the space for that is limited. One reply may
        take only a fraction of the space that is left. So when it runs out, large results are
        refused before small ones.
        """
        if self.state_version < BOUNDED_SINCE:  # older state versions have no such rule
            return 0
        throttle = self.executor.throttle
        kept_bytes_max = self.executor.config.kept_reply_bytes_max
        if throttle.is_on:  # memory is short
            # The leader's limit is on the total size too: keeping a reply does not reduce it.
            kept_bytes_max = min(kept_bytes_max, throttle.left.reply_bytes)
        one_reply_bytes = max(
            (kept_bytes_max - self.sessions.kept_bytes) // _SHARES, _ROOM_BYTES_MIN
        )
        return max(0, self.wire_config.result_bytes_max - one_reply_bytes)
