"""A simulated worker that also leases with the options LATE and BATCH, and sends SETTLE."""

from collections import deque
from typing import Any

from raftnet.wire import jobs, queueresults, receives
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.receives import BATCH, LATE, Settle
from tools.simulation.messageworkers import MessageWorker
from tools.simulation.observations import receipts_in

_WORK = (("receive", 50), ("settle", 50), ("enqueue_group", 14))
_LEASES_MS = ((1, 50), (50, 400), (300, 2_000))  # many expire before the next request
_OPTIONS = (LATE, LATE, BATCH, LATE | BATCH, LATE | BATCH)


class ReceiveWorker(MessageWorker):
    """A MessageWorker that spends about a quarter of its requests on these commands."""

    WORDS = (*MessageWorker.WORDS, *(word for word, share in _WORK for _ in range(share)))
    SINGLE_WORDS = tuple(word for word in WORDS if word.islower())

    def __init__(self, cluster: Any, number: int) -> None:
        # Queue, id and delivery of its last receipts. It keeps them after it has used them.
        self._received: deque[tuple[bytes, int, int]] = deque([(b"jobs", 1, 1)], maxlen=8)
        super().__init__(cluster, number)

    def _lease(self, wait_ms: int = 0) -> bytes:
        return self._receive(wait_ms) if self.scheduler.chance(50) else super()._lease(wait_ms)

    def _receive(self, wait_ms: int = 0) -> bytes:
        randint = self.scheduler.randint
        return receives.encode_receive(
            self._queue(),
            randint(1, 5),
            wait_ms,
            randint(*self._pick(_LEASES_MS)),
            self.name.encode(),
            self._pick(_OPTIONS),
        )

    def _settle(self) -> bytes:
        """Return a SETTLE of its own receipts, or of late ones that another worker handed over."""
        chance, randint = self.scheduler.chance, self.scheduler.randint
        late = receipts_in(self.cluster.job_invariants.machine)[1] if chance(30) else []
        known = late or self._received
        queue = self._pick(known)[0]
        receipts = [(number, delivery) for name, number, delivery in known if name == queue]
        return receives.encode_settle(
            Settle(
                queue,
                [self._pick(receipts) for _ in range(self._pick((1, 1, 2, 3)))],
                self._pick((None, None, 0, randint(1, 2_000))),
                self._pick((b"", b"why")),
            )
        )

    def _enqueue_group(self) -> bytes:
        return jobs.encode_send(
            jobs.Send(
                self._queue(), self._messages() + self._messages(), group=self._pick((b"g", b"h"))
            )
        )

    def _learn_from(self, command: bytes, status: int, payload: bytes) -> None:
        if command[0] == Operation.RECEIVE and status == Status.OK:
            queue = receives.decode_receive(command)[0]
            for leased in queueresults.decode_lease_with_result(payload)[1]:
                self.receipts.append((leased.id, leased.delivery))
                self._received.append((queue, leased.id, leased.delivery))
        super()._learn_from(command, status, payload)
