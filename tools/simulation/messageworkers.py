"""A simulated worker that also cancels, promotes and lists single messages.

It takes their ids from the committed state, as if it had just listed them. A message may still
change before the command arrives.
"""

from typing import Any

from raftnet.wire import jobs, queuecommands
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from tools.simulation.jobworkers import JobWorker
from tools.simulation.messagepicks import MessagePicks, Target
from tools.simulation.observations import targets_in
from tools.simulation.workers import QUEUES

_QUEUES = (*QUEUES, b"mail.dead")  # the plain clients must not lose their messages
_WORK = (("cancel", 18), ("promote", 14), ("enqueue_delayed", 8), ("retry_later", 8), ("READ", 16))
_TRANSACTION_PERCENT = 7
_DELAY_MS_MAX = 10_000


class MessageWorker(JobWorker):
    """A JobWorker that spends about a quarter of its requests on single messages."""

    WORDS = (*JobWorker.WORDS, *(word for word, share in _WORK for _ in range(share)))
    SINGLE_WORDS = tuple(word for word in WORDS if word.islower())

    def __init__(self, cluster: Any, number: int) -> None:
        self._picks = MessagePicks(cluster.scheduler.random, _QUEUES, self._targets)
        self._last_read = b""
        super().__init__(cluster, number)

    def _targets(self) -> list[Target]:
        return [
            one for one in targets_in(self.cluster.job_invariants.machine) if one.queue in _QUEUES
        ]

    def _next(self) -> None:
        if self._has_begun and not self.stopping and self.scheduler.chance(_TRANSACTION_PERCENT):
            self._request(
                [self._picks.transaction(lambda: self._command(self._pick(self.SINGLE_WORDS)))]
            )
        else:
            super()._next()

    # --- commands

    def _cancel(self) -> bytes:
        return self._picks.cancel()

    def _promote(self) -> bytes:
        return self._picks.promote()

    def _enqueue_delayed(self) -> bytes:
        chance, randint = self.scheduler.chance, self.scheduler.randint
        return jobs.encode_send(
            jobs.Send(
                self._pick((b"jobs", b"mail")),
                self._messages(),
                self._pick((0, 0, 4)),
                randint(1, _DELAY_MS_MAX),
                randint(50, 3_000) if chance(40) else 0,
                None,
                self._pick((b"", b"g", b"h")),
                randint(50, 5_000) if chance(50) else 0,
            )
        )

    def _retry_later(self) -> bytes:
        receipts, delay_ms = self._held(), self.scheduler.randint(1, _DELAY_MS_MAX)
        return self._pick(
            (
                queuecommands.encode_release(receipts, delay_ms),
                queuecommands.encode_nack(receipts, delay_ms, b"why"),
            )
        )

    def _look_command(self) -> bytes:
        if self.scheduler.chance(45):
            return super()._look_command()
        if self.scheduler.chance(70):
            return self._picks.listing()
        waits = self.cluster.job_invariants.machine.executor.waits.pending.values()
        return self._picks.waiters(sorted(wait.queue for wait in waits))

    # --- cursors

    def _ask(self, command: bytes, local: bool = False) -> None:
        self._last_read = command
        super()._ask(command, local)

    def _read_replied(self, status: int, payload: bytes) -> None:
        super()._read_replied(status, payload)
        self._learn(self._last_read[4:], status, payload)

    def _learn_from(self, command: bytes, status: int, payload: bytes) -> None:
        if command[0] == Operation.LIST_MESSAGES and status == Status.OK:
            self._picks.listed(command, payload)
        super()._learn_from(command, status, payload)
