"""MachineState: the parts of the replicated state.

Machine (machine.py) adds the applying of entries. Snapshots and parcels need only this class.
"""

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.clients.sessions import Sessions
from raftnet.machine.executor import Executor
from raftnet.machine.paging.pager import Pager

# The version of the replicated state since which sessions keep less: no messages that are leased,
# and of closed ones next to nothing.
SPARING_SINCE = 3


class MachineState:
    """Queues, waits, leases, keys, tokens, sessions and shards as of `applied_index`."""

    def __init__(self, machine_config: MachineConfig, wire_config: WireConfig,
                 pager: Pager | None = None):
        self.applied_index = 0
        self.digest = 0             # CRC-32 chain over entries and their replies
        self.time_ms = 0            # replicated time: the stamp of the last batch
        self.state_version = 1      # of the replicated state; Invariant: <= STATE_VERSION
        self.wire_config = wire_config
        self.sessions = Sessions(machine_config)
        self.executor = Executor(machine_config, wire_config, pager)
        self.shards = self.executor.shards
