"""Figures: a node's statistics, and how near the node is to its limits.

The statistics add no work to a request, except for a few sums per batch. Every other figure is a
length or an index that exists anyway, so nothing here takes long. The state machine may be *lent*:
another thread is applying entries to it. That is safe, because only sizes and counters are read
then.
"""

from raftnet import VERSION
from raftnet.errors import ErrorCode
from raftnet.node.auth.connectionrights import ConnectionRights
from raftnet.node.capacity.memory import Memory
from raftnet.node.ports import AskServer
from raftnet.node.serving.gateway import Gateway
from raftnet.node.serving.locklines import LockLines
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
    """Collects one node's statistics.

    `ask_server` returns the server's use of connections, buffers and disk. It is None if the node
    runs without a server.
    """

    def __init__(
        self,
        state: NodeState,
        gateway: Gateway,
        watches: Watches,
        lock_lines: LockLines,
        reads: Reads,
        memory: Memory,
        access: ConnectionRights,
        ask_server: AskServer | None,
    ):
        self._state = state
        self._gateway = gateway
        self._watches = watches
        self._lock_lines = lock_lines
        self._reads = reads
        self._memory = memory
        self._access = access
        self._ask_server = ask_server
        self._next_run_s = 0  # the last known Unix time of any schedule's next run; 0: none

    def look(self) -> None:
        """Update the status warning about nearly reached limits. Called about twice a second."""
        state = self._state
        is_leader = bool(state.serving_term)  # the term in which this node leads, or 0
        near = near_limits(self.limits(), is_leader, state.disk_full)
        state.limits_note = "; ".join(
            [f"{limit_text(limit)}: {limit_advice(limit)}" for limit in near]
        )

    def statistics(self, queues: list[Table]) -> Statistics:
        """Return all statistics of this node, followed by the caller's tables, `queues`."""
        status = self._reads.status()
        extra_tables = queues
        duration_rows = [(b"commit", self._gateway.commits.numbers())]
        if self._ask_server is not None:
            server = self._ask_server()
            duration_rows.append((b"disk_sync", server.syncs.numbers()))
            if server.outdated_callers is not None:  # those without TLS, or with an old secret
                extra_tables = [*queues, server.outdated_callers()]
        number_rows = [(name.encode(), (value,)) for name, value in self._numbers(status).items()]
        limit_rows = [(name.encode(), (used, maximum)) for name, used, maximum in self.limits()]
        peer_rows = [
            (member.address.encode(), self._peer(member, status))
            for member in status.members
            if member.node_id != status.node_id
        ]
        tables = [
            Table(NUMBERS, ("value",), number_rows),
            Table(LIMITS, ("used", "maximum"), limit_rows),
            Table(PEERS, PEER_COLUMNS, peer_rows),
            Table(DURATIONS, durations.COLUMNS, duration_rows),
            *self._memory.disk_tables,  # a nearly full disk; Memory watches the disks too
            *self._access.expiring_tables(self._unix_ms()),  # the tokens that expire soon
            *extra_tables,
        ]
        return Statistics(self._state.address, VERSION, tables)

    def _unix_ms(self) -> int:
        return max(0, int(1000 * self._state.calendar.now_s()))

    def _numbers(self, status: NodeStatus) -> dict[str, int]:
        """Return the rows of the table NUMBERS, by name."""
        state = self._state
        gateway = self._gateway
        executor = state.machine.executor
        term_and_vote = state.raft or state.store.hard_state  # Raft is None outside a cluster
        leader_age_ms = 0  # for how long this node has known the current leader
        if status.leader:
            leader_age_ms = state.now_ms - state.leader_known_ms
        numbers = {
            "uptime_ms": state.now_ms,  # this clock starts at 0 with the node
            "unix_ms": self._unix_ms(),
            "starts": status.boot,  # how often this node has started
            "term": term_and_vote.current_term,
            "voted_for": term_and_vote.voted_for,
            "is_leader": int(state.leads),
            "has_leader": int(bool(status.leader)),
            "leader_changes": state.leader_changes,
            "counted_after": state.counted_after,  # the queues' counters begin after this entry
            "leader_known_ms": leader_age_ms,
            "replicated_ms": state.replicated_ms,  # the cluster's time, which the log carries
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
            numbers |= server.security or {}  # more named numbers, if the node has a secret
            if server.disk_free_bytes is not None:
                numbers["disk_free_bytes"] = server.disk_free_bytes
            if server.disk_size_bytes is not None:
                numbers["disk_size_bytes"] = server.disk_size_bytes
        refusals = state.refusals + gateway.refusals
        for code, count in sorted(refusals.items()):
            numbers[f"refused_{ErrorCode(code).name.lower()}"] = count
        return numbers

    def _schedule_late_ms(self) -> int:
        """Return how long the most overdue schedule is late, by this node's wall clock, or 0.

        While the machine is lent, its schedules cannot be read, so the last known time is used.
        """
        machine = self._state.machine
        if not machine.is_lent:
            # `by_next` is a sorted set with one tuple per schedule. The first field is the Unix
            # time of the next run. Start at 1, because 0 means that this time is not set yet.
            earliest = machine.executor.schedules.by_next.first_after((1,))
            self._next_run_s = 0
            if earliest is not None:
                self._next_run_s = earliest[0]
        if not self._next_run_s:
            return 0
        return max(0, int(1000 * (self._state.calendar.now_s() - self._next_run_s)))

    def _peer(self, member: MemberStatus, status: NodeStatus) -> list[int]:
        """Return a member's row of the peers table. Only the leader knows the member's indexes."""
        raft = self._state.raft
        match_index = next_index = entries_behind = NOT_KNOWN
        if raft is not None and member.node_id in raft.progress:
            progress = raft.progress[member.node_id]
            match_index = progress.match_index
            next_index = progress.next_index
            entries_behind = status.last_index - progress.match_index
        # The member's silence, its median round trip, and the 90th percentile of its round trips.
        # The status marks an unknown time with UNKNOWN_AGE, but a table uses NOT_KNOWN.
        times_ms = [
            NOT_KNOWN if ms == UNKNOWN_AGE else ms
            for ms in (member.silent_ms, member.rtt_ms, member.rtt_slow_ms)
        ]
        return [
            member.node_id,
            int(member.voter),
            int(member.reachable),
            match_index,
            next_index,
            entries_behind,
            *times_ms,
            member.loss_permille,
        ]

    def limits(self) -> list[Limit]:
        """Return each limit that users can reach, with its current usage."""
        machine = self._state.machine
        executor = machine.executor
        gateway = self._gateway
        shared = self._state.config.machine  # the limits of the replicated state
        own = self._state.config.gateway  # the limits of this node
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
            Limit("lock_waiters_max", self._lock_lines.count, own.lock_waiters_max),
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
        """Return the disk space of this node's log and snapshot.

        The result is at least the usual size of a log, because a smaller log will grow.
        """
        store = self._state.store
        snapshot_bytes = 0
        if store.snapshot is not None:
            snapshot_bytes = store.snapshot.meta.size
        return max(store.log_bytes + snapshot_bytes, self._state.config.snapshot.log_bytes_min)
