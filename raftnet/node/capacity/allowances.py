"""The leader's THROTTLE commands, which end the growth of stored messages while memory is short.

A message needs more memory with each failed delivery. So while the throttle is on, each delivery
costs its queue a *credit*, and an acknowledgement gives it back (machine/operations/throttle.py).
Once a second, a THROTTLE gives the queues an *allowance*: credits for half of the memory that is
left below the limit.

When no memory is left, each queue still gets a few credits, so that it recovers by itself once its
jobs succeed again. If these jobs fail too, the usage grows beyond the limit. Each percent of that
growth doubles the interval between allowances, so a year of failures adds about 20 %.

The throttle also limits the replies that sessions store for retries, which could otherwise fill a
small node by themselves. `pending_bytes` is the estimate for requests that are not measured yet.
"""

from raftnet.config import MIB
from raftnet.node.capacity.memory import Memory
from raftnet.node.serving.gateway import Gateway, Waiter
from raftnet.node.state import NodeState
from raftnet.wire.operations import Operation
from raftnet.wire.throttle import Allowance, encode_throttle

_INTERVAL_MS = 1_000
_CREDIT_BYTES = 1_000  # the memory for one delivery: a lease, and an event with the longest texts
_QUEUE_BYTES = 5_000  # the indexes for a queue's first failure, and its dead-letter queue
# The bounds of the number of queues that may draw credits.
_QUEUES_MIN = 256
_QUEUES_MAX = 1 << 30
# The few credits that a queue always gets: one per so many bytes of the limit, within the bounds.
_LIMIT_BYTES_PER_CREDIT = 8 * MIB
_FEW_MIN = 4
_FEW_MAX = 256
# Stored replies may use this fraction of the memory limit, and a smaller one if memory is full.
_REPLIES_DIVISOR = 4
_FULL_REPLIES_DIVISOR = 10
_REPLY_BYTES_MIN = 8 * MIB  # a dequeue may take a quarter of that


class Allowances:
    """Controls the throttle while this node is the leader."""

    def __init__(self, state: NodeState, gateway: Gateway, memory: Memory) -> None:
        self._state = state
        self._gateway = gateway
        self._memory = memory
        self._last_sent: Waiter | None = None  # the last THROTTLE of this term
        self._last_sent_ms = -_INTERVAL_MS

    def close(self) -> None:
        """Forget the term that has ended."""
        self._last_sent = None

    @property
    def is_due(self) -> bool:
        """Whether `update` may have something to do."""
        state = self._state
        if state.machine.executor.throttle.is_on or self._is_needed:
            return state.now_ms >= self._last_sent_ms + _INTERVAL_MS
        return False

    @property
    def _is_needed(self) -> bool:
        """Whether the throttle should be on, because memory is full or many replies are stored."""
        machine = self._state.machine
        reply_share = self._reply_bytes
        if not (machine.executor.queues.by_name or machine.sessions.by_id):
            # This node may be new. Once it has written an entry, it can no longer join a cluster.
            return False
        # Replies need the throttle only if their share of the memory is below their usual limit.
        # It starts when they use half of that share.
        return self._memory.is_full or (
            reply_share < machine.executor.config.kept_reply_bytes_max
            and reply_share < 2 * machine.sessions.kept_bytes
        )

    @property
    def _reply_bytes(self) -> int:
        """The share of the memory that stored replies may use, in bytes."""
        limit = self._memory.smallest_limit
        if not limit:  # no memory limit is known
            return self._state.config.machine.kept_reply_bytes_max
        if self._memory.is_full:
            return max(limit // _FULL_REPLIES_DIVISOR, _REPLY_BYTES_MIN)
        return max(limit // _REPLIES_DIVISOR, _REPLY_BYTES_MIN)

    def start(self, pending_bytes: int) -> None:
        """Turn the throttle on, ahead of a request that could fill the memory."""
        if not self._state.machine.executor.throttle.is_on:
            self._send(self._allowance(pending_bytes))

    def update(self, pending_bytes: int, excess_percent: int) -> None:
        """Turn the throttle on or off, or give new credits if any were used.

        `excess_percent` is how far the usage has grown above the limit. Each percent doubles the
        interval between two allowances.
        """
        state = self._state
        memory = self._memory
        throttle = state.machine.executor.throttle
        if not self._is_needed and pending_bytes <= max(0, memory.left_bytes(memory.full_percent)):
            if throttle.is_on:
                self._send(Allowance())  # an empty allowance turns the throttle off
            return
        # `throttle.left` is the rest of the current allowance. `throttle.credits` is empty until a
        # queue draws from it.
        has_new_reply_limit = throttle.left.reply_bytes != self._reply_bytes
        credits_due_ms = self._last_sent_ms + (_INTERVAL_MS << excess_percent)
        if has_new_reply_limit or (throttle.credits and state.now_ms >= credits_due_ms):
            self._send(self._allowance(pending_bytes))

    def _allowance(self, pending_bytes: int) -> Allowance:
        """Return an allowance for half of the memory that is left below the limit."""
        limit = self._memory.smallest_limit
        room = max(0, self._memory.left_bytes(percent=100) - pending_bytes) // 2
        # A queue gets `few_credits` even without room. Limit the number of queues that get them.
        few_credits = min(max(limit // _LIMIT_BYTES_PER_CREDIT, _FEW_MIN), _FEW_MAX)
        bytes_per_queue = few_credits * _CREDIT_BYTES + _QUEUE_BYTES
        queues = min(max(room // bytes_per_queue, _QUEUES_MIN), _QUEUES_MAX)
        shared_credits = room // _CREDIT_BYTES
        return Allowance(shared_credits, few_credits, queues, self._reply_bytes)

    def _send(self, allowance: Allowance) -> None:
        """Send a THROTTLE, unless the cluster is too old for it or the last one is not applied."""
        state = self._state
        if state.machine.state_version < Operation.THROTTLE.row.since:
            return
        if self._last_sent is None or self._last_sent.is_applied:
            self._last_sent = self._gateway.send_urgent([encode_throttle(allowance)])
            self._last_sent_ms = state.now_ms
