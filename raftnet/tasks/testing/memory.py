"""MemoryClient: a Client whose cluster is the nodes' state machine, in this process.

It replaces the two methods by which a Client sends a request. Nothing can happen while a caller
waits, so no request waits. Schedules do not tick, because the leader does that, not the machine.
"""

import threading
from collections.abc import Callable
from typing import Any

from raftnet.client import (
    Client,
    Endpoint,
    EntryKind,
    JobError,
    LeasedMessage,
    RaftnetError,
)
from raftnet.client.calls import cancelling
from raftnet.client.calls.steps import Command, Question, result_of
from raftnet.client.calls.workflows import remove_leftovers
from raftnet.client.values.receipts import is_acknowledged
from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.raft.entry import encode_entry
from raftnet.wire import commands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import STATE_VERSION

_ADVICE = "time passes only in cluster.run(), so call that first"


class MemoryClient(Client):
    """Queues, keys and transactions without nodes. Any thread may use it."""

    def __init__(self) -> None:
        super().__init__(Endpoint(("127.0.0.1:1",)))        # never contacted
        self._machine = Machine(MachineConfig(), WireConfig())
        self._machine.state_version = STATE_VERSION
        self._applying = threading.Lock()
        self.after_command: Callable[[], None] | None = None
        self.set_time(1)

    @property
    def time_ms(self) -> int:
        """The replicated time."""
        return self._machine.time_ms

    def next_deadline_ms(self) -> int | None:
        """Return when the next delay, lease or time to live ends, or a rate allows a delivery."""
        with self._applying:
            machine = self._machine
            rates = [-(-queue.free_ns // 1_000_000)
                     for queue in machine.executor.queues.by_name.values() if queue.ready()]
            return min(filter(None, [machine.next_deadline_ms(),
                                     *(due for due in rates if due > self.time_ms)]), default=None)

    def set_time(self, time_ms: int) -> None:
        """Move the clock forward."""
        self._apply(time_ms, [])

    def sweep(self, message: LeasedMessage) -> None:
        """Remove what a job has left behind if it has been acknowledged, as a pool does."""
        if is_acknowledged(message):
            self._perform(remove_leftovers(self._caller, message.queue, [message.id]))

    def complete_cancel(self, message: LeasedMessage) -> None:
        """Remove a cancelled job that has been given back, as a pool does."""
        self._perform(cancelling.carry_out(self._caller, message.queue, [message.id]))

    def _apply(self, time_ms: int, bodies: list[bytes]) -> list[Any]:
        with self._applying:
            batch = commands.encode_batch(max(time_ms, self.time_ms), bodies)
            return self._machine.apply(encode_entry(
                self._machine.applied_index + 1, 1, EntryKind.BATCH, batch)).replies

    def _send(self, request: Command[Any], stop: Any = None) -> Any:
        if request.wait_s > 0:
            raise RaftnetError(f"nothing can arrive while a test waits: {_ADVICE}")
        (reply,) = self._apply(0, [requests.encode_request(requests.NO_SESSION, 1, 0,
                                                           [request.command])])
        if (after := self.after_command) is not None:
            after()
        return result_of(request, requests.decode_reply(reply))

    def _ask(self, question: Question[Any]) -> Any:
        if question.kind == Kind.WATCH:
            raise JobError(f"the job is still pending: {_ADVICE}", "pending")
        if question.kind != Kind.READ:
            raise RaftnetError("the cluster of a test has no nodes: it serves only queues, keys "
                               "and transactions")
        with self._applying:
            reply = requests.encode_read_reply(self._machine.applied_index, *self._machine.read(
                requests.decode_read(question.body)[1]))
        return question.read(self._caller, reply)
