"""The consumers of count.py: the requests that consume(), a worker pool and compare.py send.

A *cycle* is a list of steps that is repeated. In a step, every producer or every consumer sends one
request. An operation is a message that was enqueued, leased and acknowledged.
"""

import argparse
from collections import deque
from collections.abc import Callable
from typing import NamedTuple

from raftnet.client.core.endpoint import Endpoint
from raftnet.wire import commands, jobs, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.requests import Reply
from tools.benchmarks.loads.benchload import Load, LoadClient

_QUEUE = b"count-consumers"
_MESSAGE = b"m" * 100
_LEASE_MS = _WAIT_MS = _KEEP_MS = 3_600_000
_PREFETCH = 10  # the default of consume()
_OPERATION_AT = 4  # in a command, after its length

type Receipts = deque[tuple[int, int]]


class Step(NamedTuple):
    """One request of each producer, or of each consumer."""

    commands: Callable[[Receipts], list[bytes]]  # gets the receipts that the sender holds
    by_producers: bool = False
    waits: bool = False  # the producers' next step causes the reply


def _produce(command: bytes) -> Step:
    return Step(lambda _: [command], by_producers=True)


def _lease_command(count: int, wait_ms: int) -> bytes:
    return queuecommands.encode_lease(_QUEUE, _LEASE_MS, count, wait_ms, b"host:12345")


def _lease(count: int, waits: bool) -> Step:
    """A lease that would wait for messages. `waits` says that the queue is empty, so it does."""
    command = queuecommands.newest_form(_lease_command(count, _WAIT_MS))
    return Step(lambda _: [command], waits=waits)


def _ack_commands(held: Receipts) -> list[bytes]:
    return [queuecommands.encode_ack([held.popleft()])] if held else []


def _ack_and(lease: bytes) -> Step:
    return Step(lambda held: [*_ack_commands(held), lease])


_ACK = Step(_ack_commands)
_ENQUEUE = _produce(commands.encode_enqueue(_QUEUE, [_MESSAGE]))
_ENQUEUE_BATCH = _produce(commands.encode_enqueue(_QUEUE, [_MESSAGE] * _PREFETCH))
_ENQUEUE_TASK = _produce(jobs.encode_send(jobs.Send(_QUEUE, [_MESSAGE], keep_ms=_KEEP_MS)))

CYCLES = {
    "lease-ack": [_ENQUEUE, _ack_and(_lease_command(1, 0))],
    "consume": [_ENQUEUE_BATCH, _lease(_PREFETCH, waits=False), *[_ACK] * _PREFETCH],
    "consume-waiting": [_lease(_PREFETCH, waits=True), _ENQUEUE, _ACK],
    "pool": [_ENQUEUE_TASK, _ack_and(queuecommands.newest_form(_lease_command(1, 0)))],
    "pool-waiting": [_lease(1, waits=True), _ENQUEUE_TASK, _ACK],
}


class ConsumerLoad(Load):
    """`arguments.clients` clients, of which every second one is a producer. They send the requests
    of `step`, which the caller sets."""

    def __init__(self, endpoint: Endpoint, arguments: argparse.Namespace) -> None:
        super().__init__(endpoint, arguments)
        self.step = _ACK
        self._held: list[Receipts] = [deque() for _ in self.clients]
        self._operations: list[list[int]] = [[] for _ in self.clients]  # of each one's request

    def commands(self, client: LoadClient, count: int) -> list[bytes]:
        is_producer = client.number % 2 == 1
        if is_producer != self.step.by_producers:
            return []
        found = self.step.commands(self._held[client.number])
        self._operations[client.number] = [command[_OPERATION_AT] for command in found]
        return found

    def acknowledged(self, client: LoadClient, reply: Reply, now: float, latency: float) -> None:
        if reply.results is None:  # the short reply to an ENQUEUE
            return
        held = self._held[client.number]
        operations = self._operations[client.number]
        for operation, (status, payload) in zip(operations, reply.results, strict=True):
            if status != Status.OK:
                self.errors += 1
            elif operation == Operation.LEASE:
                held.extend(row[:2] for row in queueresults.decode_lease_result(payload))
            elif operation == Operation.LEASE_WITH:
                held.extend(row[:2] for row in queueresults.decode_lease_with_result(payload)[1])
            elif operation == Operation.ACK:
                (outcome,) = queueresults.decode_outcomes_result(payload)
                if outcome == queueresults.Outcome.DONE:
                    self.operations += 1
                else:
                    self.errors += 1

    def finish(self, serve: Callable[[Load], None]) -> None:
        """Acknowledge the messages that are still leased, so that the next series finds none."""
        self.step = _ACK
        serve(self)
