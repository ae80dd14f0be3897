"""Figures: what a node can tell of itself in numbers, and how near it is to its limits.

Rules: nothing is counted for this while a request is served, but for a few sums a batch. All else
is a length or an index that is there anyway. So nothing here takes long, and another thread may use
the machine meanwhile (`Machine.is_lent`): what is looked at there is only how much there is.
"""

from raftnet import VERSION
from raftnet.errors import ErrorCode
from raftnet.node.auth.connectionrights import ConnectionRights
from raftnet.node.capacity.memory import Memory
from raftnet.node.ports import AskServer
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.reads import Reads
from raftnet.node.serving.watches import Watches
from raftnet.node.state import NodeState
from raftnet.wire import durations
from raftnet.wire.requests import UNKNOWN_AGE, MemberStatus, NodeStatus
from raftnet.wire.statistics import (
    DURATIONS,
    LIMITS,
    NOT_KNOWN,
    NUMBERS,
    PEER_COLUMNS,
    PEERS,
    Limit,
    Statistics,
    Table,
)
from raftnet.wire.text.limits import DISK, MEMORY, limit_advice, limit_text, near_limits
from raftnet.wire.tokens import TOKENS_MAX


class Figures:
    """Of one node. `ask_server` None: there is no server around it."""

    def __init__(
        self,
        state: NodeState,
        gateway: Gateway,
        watches: Watches,
        reads: Reads,
        memory: Memory,
        access: ConnectionRights,
        ask_server: AskServer | None,
    ):
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self._reads = reads
        self._memory = memory
        self._access = access
        self._ask_server = ask_server
        self._next_tick_s = 0  # the earliest planned tick, when last seen; 0: none

    def look(self) -> None:
        """About twice a second: warn of limits in the node's status."""
        state = self._state
        near = near_limits(self.limits(), bool(state.serving_term), state.disk_full)
        state.limits_note = "; ".join(
            [f"{limit_text(limit)}: {limit_advice(limit)}" for limit in near]
        )

    def statistics(self, queues: list[Table]) -> Statistics:
        """All there is to tell, and these tables."""
        status = self._reads.status()
        timed = [(b"commit", self._gateway.commits.numbers())]
        if self._ask_server is not None:
            server = self._ask_server()
            timed.append((b"disk_sync", server.syncs.numbers()))
            if server.outdated_callers is not None:
                queues = [*queues, server.outdated_callers()]
        return Statistics(
            self._state.address,
            VERSION,
            [
                Table(
                    NUMBERS,
                    ("value",),
                    [(name.encode(), (number,)) for name, number in self._numbers(status).items()],
                ),
                Table(
                    LIMITS,
                    ("used", "maximum"),
                    [(limit.name.encode(), limit[1:]) for limit in self.limits()],
                ),
                Table(
                    PEERS,
                    PEER_COLUMNS,
                    [
                        (member.address.encode(), self._peer(member, status))
                        for member in status.members
                        if member.node_id != status.node_id
                    ],
                ),
                Table(DURATIONS, durations.COLUMNS, timed),
                *self._memory.disk_tables,
                *self._access.expiring_tables(self._unix_ms()),
                *queues,
            ],
        )

    def _unix_ms(self) -> int:
        return max(0, int(1000 * self._state.calendar.now_s()))

    def _numbers(self, status: NodeStatus) -> dict[str, int]:
        state, gateway, executor = self._state, self._gateway, self._state.machine.executor
        promised = state.raft or state.store.hard_state
        numbers = {
            "uptime_ms": state.now_ms,
            "unix_ms": self._unix_ms(),
            "starts": status.boot,
            "term": promised.current_term,
            "voted_for": promised.voted_for,
            "is_leader": int(state.leads),
            "has_leader": int(bool(status.leader)),
            "leader_changes": state.leader_changes,
            "counted_after": state.counted_after,
            "leader_known_ms": state.now_ms - state.leader_known_ms if status.leader else 0,
            "replicated_ms": state.replicated_ms,
            "last_index": status.last_index,
            "stable_index": status.stable_index,
            "commit_index": status.commit_index,
            "applied_index": status.applied_index,
            "snapshot_index": status.snapshot_index,
            "requests_pending": gateway.pending,
            "requests_executed": gateway.executed,
            "reads_answered": self._reads.answered,
            "queues": len(executor.queues.by_name),
            "last_message_id": executor.next_message_id - 1,
            "last_delivery": executor.leases.next_delivery - 1,
            "key_changes": executor.kv.version,
            "subscriptions": len(executor.topics.by_topic),
            "schedules": len(executor.schedules.by_key),
            "log_bytes": status.log_bytes,
            "disk_full": int(status.disk_full),
            "damaged_pages": len(state.damage.pages),
            "damaged_pages_found": state.damage.found,
            "damaged_files": len(state.store.damaged_files),
            "damaged_files_found": state.damage.files_found,
            "repair_stuck": int(state.damage.is_stuck),
            "disk_needed_bytes": self._memory.disk_needed_bytes,
            "disk_nearly_full": int(self._memory.refuses_for_disk),
            "memory_full": int(self._memory.use.full),
            "schedule_late_ms": self._schedule_late_ms(),
        }
        if executor.shards.number:
            numbers["shard"] = executor.shards.number
        if self._ask_server is not None:
            server = self._ask_server()
            numbers |= {"client_connections": server.clients, "peer_connections": server.peers}
            numbers |= server.security or {}
            if server.disk_free_bytes is not None:
                numbers["disk_free_bytes"] = server.disk_free_bytes
            if server.disk_size_bytes is not None:
                numbers["disk_size_bytes"] = server.disk_size_bytes
        refusals = state.refusals + gateway.refusals
        return numbers | {
            f"refused_{ErrorCode(code).name.lower()}": count
            for code, count in sorted(refusals.items())
        }

    def _schedule_late_ms(self) -> int:
        """Return how long the earliest planned tick is overdue, by this node's wall clock."""
        machine = self._state.machine
        if not machine.is_lent:
            first = machine.executor.schedules.by_next.first_after((1,))  # 0 is not planned yet
            self._next_tick_s = 0 if first is None else first[0]
        if not self._next_tick_s:
            return 0
        return max(0, int(1000 * (self._state.calendar.now_s() - self._next_tick_s)))

    def _peer(self, member: MemberStatus, status: NodeStatus) -> list[int]:
        """Its row: what only a leader knows is not known elsewhere."""
        raft = self._state.raft
        progress = raft.progress.get(member.node_id) if raft is not None else None
        led = (
            (NOT_KNOWN, NOT_KNOWN, NOT_KNOWN)
            if progress is None
            else (
                progress.match_index,
                progress.next_index,
                status.last_index - progress.match_index,
            )
        )
        measured = [
            NOT_KNOWN if ms == UNKNOWN_AGE else ms
            for ms in (member.silent_ms, member.rtt_ms, member.rtt_slow_ms)
        ]
        return [
            member.node_id,
            int(member.voter),
            int(member.reachable),
            *led,
            *measured,
            member.loss_permille,
        ]

    def limits(self) -> list[Limit]:
        """How near each one is that users can reach."""
        state, machine, gateway = self._state, self._state.machine, self._gateway
        executor, config = machine.executor, state.config
        shared, own = config.machine, config.gateway
        limits = [
            Limit("sessions_max", len(machine.sessions.by_id), shared.sessions_max),
            Limit("kept_reply_bytes_max", machine.sessions.kept_bytes, shared.kept_reply_bytes_max),
            Limit("waiters_max", len(executor.waits.pending), shared.waiters_max),
            Limit("leases_max", len(executor.leases.by_delivery), shared.leases_max),
            Limit("settings_max", executor.configured, shared.settings_max),
            Limit("dedup_ids_max", executor.dedup_count, shared.dedup_ids_max),
            Limit("keys_max", len(executor.kv.by_key), shared.keys_max),
            Limit("subscriptions_max", len(executor.topics.by_topic), shared.subscriptions_max),
            Limit("schedules_max", len(executor.schedules.by_key), shared.schedules_max),
            Limit("tokens_max", len(executor.tokens.by_name), TOKENS_MAX),
            Limit("watches_max", self._watches.count, own.watches_max),
            Limit("waiting_bytes_max", gateway.waiting_bytes, own.waiting_bytes_max),
            Limit("reads_waiting_max", self._reads.waiting, own.reads_waiting_max),
        ]
        memory = self._memory.use
        if memory.limit:
            limits.append(Limit(MEMORY, memory.used, memory.limit))
        if self._ask_server is not None:
            server = self._ask_server()
            limits += [
                Limit("connections_max", server.clients, server.clients_max),
                Limit("buffer_bytes_max", server.buffer_bytes, server.buffer_bytes_max),
            ]
            if server.disk_free_bytes is not None:
                used = self._file_bytes()
                limits.append(Limit(DISK, used, used + server.disk_free_bytes))
        return limits

    def _file_bytes(self) -> int:
        """What this node's files have of the disk; a log that is smaller than usual will grow."""
        store = self._state.store
        snapshot_bytes = store.snapshot.meta.size if store.snapshot is not None else 0
        return max(store.log_bytes + snapshot_bytes, self._state.config.snapshot.log_bytes_min)
