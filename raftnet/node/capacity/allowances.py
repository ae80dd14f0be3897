"""The leader's THROTTLE commands, which end the growth of stored messages while memory is short.

Once a second, the queues get credits (machine/operations/throttle.py) for half of the memory that
is left below the limit. When none is left, each still gets a few, so that it continues by itself
when its jobs succeed again. If these jobs fail too, the interval doubles with each further percent
of the limit, so a failure that lasts for a year adds about a fifth.

The throttle also limits stored replies, which could otherwise fill a small node by themselves.
"""

from raftnet.config import MIB
from raftnet.node.capacity.memory import Memory
from raftnet.node.serving.gateway import Gateway, Waiter
from raftnet.node.state import NodeState
from raftnet.wire.operations import Operation
from raftnet.wire.throttle import Allowance, encode_throttle

_INTERVAL_MS = 1_000
_CREDIT_BYTES = 1_000  # a lease, and an event with the longest texts
_QUEUE_BYTES = 5_000  # the indexes for a queue's first failure, and its dead-letter queue
_QUEUES_MIN, _QUEUES_MAX = 256, 1 << 30
_FEW_DIVISOR = 8 * MIB  # of the limit
_FEW_MIN, _FEW_MAX = 4, 256
_REPLIES_DIVISOR, _FULL_REPLIES_DIVISOR = 4, 10  # of the limit, for stored replies
_REPLY_BYTES_MIN = 8 * MIB  # a dequeue may take a quarter of that


class Allowances:
    """The throttle during one node's terms."""

    def __init__(self, state: NodeState, gateway: Gateway, memory: Memory) -> None:
        self._state = state
        self._gateway = gateway
        self._memory = memory
        self._sent: Waiter | None = None
        self._sent_ms = -_INTERVAL_MS

    def close(self) -> None:
        """Forget the term that has ended."""
        self._sent = None

    @property
    def is_due(self) -> bool:
        """Whether `update` may have something to do."""
        state = self._state
        return (
            state.machine.executor.throttle.is_on or self._is_needed
        ) and state.now_ms >= self._sent_ms + _INTERVAL_MS

    @property
    def _is_needed(self) -> bool:
        """Whether memory is full, or stored replies have half of their share."""
        machine, most = self._state.machine, self._reply_bytes
        if not (machine.executor.queues.by_name or machine.sessions.by_id):
            return False  # a new node that has written an entry could not join a cluster
        return self._memory.is_full or (
            most < machine.executor.config.kept_reply_bytes_max
            and most < 2 * machine.sessions.kept_bytes
        )

    @property
    def _reply_bytes(self) -> int:
        if not (limit := self._memory.smallest_limit):
            return self._state.config.machine.kept_reply_bytes_max
        return max(
            limit // (_FULL_REPLIES_DIVISOR if self._memory.is_full else _REPLIES_DIVISOR),
            _REPLY_BYTES_MIN,
        )

    def start(self, pending_bytes: int) -> None:
        """Turn the throttle on, ahead of a request that could fill the memory."""
        if not self._state.machine.executor.throttle.is_on:
            self._send(self._allowance(pending_bytes))

    def update(self, pending_bytes: int, excess_percent: int) -> None:
        """Turn the throttle on or off, or give new credits if any were used."""
        state, memory = self._state, self._memory
        throttle = state.machine.executor.throttle
        if not self._is_needed and pending_bytes <= max(0, memory.left_bytes(memory.full_percent)):
            if throttle.is_on:
                self._send(Allowance())
        elif (
            throttle.left.reply_bytes != self._reply_bytes
            or throttle.credits
            and (state.now_ms >= self._sent_ms + (_INTERVAL_MS << excess_percent))
        ):
            self._send(self._allowance(pending_bytes))

    def _allowance(self, pending_bytes: int) -> Allowance:
        limit = self._memory.smallest_limit
        room = max(0, self._memory.left_bytes(100) - pending_bytes) // 2
        few = min(max(limit // _FEW_DIVISOR, _FEW_MIN), _FEW_MAX)
        queues = min(max(room // (few * _CREDIT_BYTES + _QUEUE_BYTES), _QUEUES_MIN), _QUEUES_MAX)
        return Allowance(room // _CREDIT_BYTES, few, queues, self._reply_bytes)

    def _send(self, allowance: Allowance) -> None:
        state = self._state
        if state.machine.state_version >= Operation.THROTTLE.row.since and (
            self._sent is None or self._sent.is_applied
        ):
            self._sent = self._gateway.send_urgent([encode_throttle(allowance)])
            self._sent_ms = state.now_ms
