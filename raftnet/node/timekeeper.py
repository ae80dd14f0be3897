"""Timekeeper: saves cluster time in the log, so that a restart does not set timers back.

A node that starts continues from the last stamp in its log (replicatedtime.py). So if there is a
timer and clients write nothing, the leader writes a TIME command:

- regularly, which limits the time that a crash loses;
- before it stops;
- when a member connects, because that member may have restarted, and may become the leader.

A *timer* is a deadline that a user can observe: a delay, a lease, the time to live of a message or
key, a deduplication window, the timeout of a waiting consumer, or the pause of a delivery rate. The
expiry of a session is not a timer: every client leaves a session behind, and a late expiry only
keeps its replies for longer. Schedules and tokens follow the wall clock.
"""

from raftnet.machine.machinestate import MachineState
from raftnet.machine.operations.deliverylimits import is_rate_used_up
from raftnet.node.serving.gateway import Gateway
from raftnet.node.state import NodeState

SAVE_EVERY_MS = 50_000  # leaves 10 s for the commit, so that a crash loses less than a minute
FRESH_MS = 200  # a stamp of at most this age need not be renewed
STOP_WAIT_MS = 250  # how long a node that stops waits for a fresh stamp


def has_timer(machine: MachineState) -> bool:
    """Return whether a timer was running at the last applied entry. This may look at every
    queue."""
    executor = machine.executor
    if executor.waits.pending:
        return True
    if executor.kv.earliest_ms() is not None or executor.deliveries.earliest_ms() is not None:
        return True
    # Two timers are in no index of deadlines: the rate of a queue without a waiting consumer, and
    # the times to live in a queue whose expiry the throttle holds back.
    if not executor.configured and not executor.throttle.is_on:
        return False
    return any(
        queue.expiries or is_rate_used_up(queue, machine.time_ms)
        for queue in executor.queues.by_name.values()
    )


class Timekeeper:
    """Decides when one node needs a new stamp."""

    def __init__(self, state: NodeState, gateway: Gateway) -> None:
        self._state = state
        self._gateway = gateway
        self._has_new_peer = False
        self._stop_deadline_ms: int | None = None
        # The last result of `has_timer`, and the index and digest of the state that it describes.
        self._has_timer = False
        self._checked_state: tuple[int, int] | None = None

    def peer_connected(self) -> None:
        """Renew the stamp at the next tick."""
        self._has_new_peer = True

    def tick(self) -> None:
        """Write a stamp if this node is the leader and one is due."""
        is_urgent = self._has_new_peer or self._is_waiting_to_stop()
        self._has_new_peer = False
        if self._state.why_not_serving() is not None:
            return
        if self._needs_stamp(FRESH_MS if is_urgent else SAVE_EVERY_MS):
            self._gateway.time_passes()

    def may_stop(self) -> bool:
        """Return whether a node that was asked to stop has saved the time, or has given up. Until
        then, call this after every turn.

        A follower waits too, because all nodes are often stopped at once, and the leader's last
        stamp must reach a quorum.
        """
        state = self._state
        if self._stop_deadline_ms is None:
            self._stop_deadline_ms = state.now_ms + STOP_WAIT_MS
            state.due_ms = 0  # tick in the next turn
        has_leader = state.raft is not None and state.raft.leader_id
        if not has_leader or not self._needs_stamp(FRESH_MS):
            self._stop_deadline_ms = 0
        if not self._is_waiting_to_stop():
            return True
        state.due_ms = min(state.due_ms, self._stop_deadline_ms)
        return False

    def _is_waiting_to_stop(self) -> bool:
        return self._stop_deadline_ms is not None and self._state.now_ms < self._stop_deadline_ms

    def _needs_stamp(self, age_ms_max: int) -> bool:
        """Return whether there is a timer, and the last stamp in the log is older than this."""
        state, machine = self._state, self._state.machine
        if state.time is None or state.disk_full or machine.is_lent:
            return False
        state.time.follow(state.now_ms, machine.time_ms)
        if state.time.at(state.now_ms) - state.time.stamp_ms <= age_ms_max:
            return False
        if self._checked_state != (machine.applied_index, machine.digest):
            self._checked_state = (machine.applied_index, machine.digest)
            self._has_timer = has_timer(machine)
        return self._has_timer
