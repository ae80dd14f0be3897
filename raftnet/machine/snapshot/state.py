"""A machine's whole state as the pieces of a snapshot, and back. pieces.py has the layout."""

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.machine.machine import Machine
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.pagetable import PAGES_SINCE
from raftnet.machine.snapshot.pieces import PieceLoader, encode_state

__all__ = ["PAGES_SINCE", "StateLoader", "encode_state"]


class StateLoader(PieceLoader):
    """A loader that builds a new machine from the pieces of encode_state."""

    def __init__(
        self, machine_config: MachineConfig, wire_config: WireConfig, pager: Pager | None = None
    ) -> None:
        self.loaded = Machine(machine_config, wire_config, pager)
        super().__init__(self.loaded, may_refer=True)  # bodies may be references to pages

    def finish(self) -> Machine:
        """Return the machine. Raises MalformedError if pieces are missing, or if it holds more
        keys, leases or other items than the configuration allows.

        A shard may exceed those limits, because it never refuses data that moves to it from another
        shard.
        """
        super().finish()
        machine = self.loaded
        executor = machine.executor
        config = executor.config
        for count, limit, kind in (
            (len(executor.kv.by_key), config.keys_max, "keys"),
            (len(executor.leases.by_delivery), config.leases_max, "leases"),
            (executor.configured, config.settings_max, "configured queues"),
            (executor.dedup_count, config.dedup_ids_max, "deduplication ids"),
            (len(executor.topics.by_topic), config.subscriptions_max, "subscriptions"),
            (len(executor.schedules.by_key), config.schedules_max, "schedules"),
            (len(machine.sessions.closed), config.closed_sessions_max, "closed sessions"),
        ):
            if count > limit and not machine.shards.number:
                raise MalformedError(f"invalid snapshot: too many {kind}")
        return machine
