"""MemoryClient: a Client whose cluster is the nodes' state machine, in this process.

A Client sends every request through one of two methods: `_send` for a command, and `_ask` for a
question such as a read. This subclass replaces both, and passes the request straight to a Machine.

Two things differ from a real cluster. A request that would wait raises an error, because nothing
can happen while the caller waits. And schedules do not tick, because that is the work of the leader
and not of the state machine.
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
_NS_PER_MS = 1_000_000
_TERM = 1               # of every log entry, because there are no elections
_KEEP_TIME_MS = 0       # the clock never moves back, so this time leaves it unchanged


class MemoryClient(Client):
    """Queues, keys and transactions without nodes. Any thread may use it."""

    def __init__(self) -> None:
        super().__init__(Endpoint(("127.0.0.1:1",)))        # never contacted
        self._machine = Machine(MachineConfig(), WireConfig())
        self._machine.state_version = STATE_VERSION
        self._machine_lock = threading.Lock()
        # If this is set, it is called after each command, outside the lock.
        self.after_command: Callable[[], None] | None = None
        self.set_time(1)

    @property
    def time_ms(self) -> int:
        """The cluster's clock, which only `set_time` moves."""
        return self._machine.time_ms

    def next_deadline_ms(self) -> int | None:
        """Return the next time at which a delay, lease or time to live ends, or a queue's rate
        limit allows another delivery. Return None if there is no such time."""
        with self._machine_lock:
            deadlines_ms = []
            for queue in self._machine.executor.queues.by_name.values():
                if queue.ready():
                    # `free_ns` is the time at which the queue's rate limit allows a delivery.
                    next_delivery_ms = (queue.free_ns + _NS_PER_MS - 1) // _NS_PER_MS   # rounded up
                    if next_delivery_ms > self.time_ms:
                        deadlines_ms.append(next_delivery_ms)
            machine_deadline_ms = self._machine.next_deadline_ms()
            if machine_deadline_ms:
                deadlines_ms.append(machine_deadline_ms)
            return min(deadlines_ms, default=None)

    def set_time(self, time_ms: int) -> None:
        """Move the clock forward, and let the machine carry out what is due by then."""
        self._apply(time_ms, [])

    def sweep(self, message: LeasedMessage) -> None:
        """Delete the keys that a job has left behind if it is acknowledged, as a pool does."""
        if is_acknowledged(message):
            self._perform(remove_leftovers(self._caller, message.queue, [message.id]))

    def complete_cancel(self, message: LeasedMessage) -> None:
        """Remove a cancelled job whose message is back in its queue, as a pool does."""
        self._perform(cancelling.carry_out(self._caller, message.queue, [message.id]))

    def _apply(self, time_ms: int, bodies: list[bytes]) -> list[Any]:
        """Apply encoded requests as one log entry with this time, and return their replies."""
        with self._machine_lock:
            batch = commands.encode_batch(max(time_ms, self.time_ms), bodies)
            index = self._machine.applied_index + 1
            entry = encode_entry(index, _TERM, EntryKind.BATCH, batch)
            return self._machine.apply(entry).replies

    def _send(self, request: Command[Any], stop: Any = None) -> Any:
        """Apply a command at once, and return its result."""
        if request.wait_s > 0:
            raise RaftnetError(f"nothing can arrive while a test waits: {_ADVICE}")
        body = requests.encode_request(requests.NO_SESSION, first_sequence=1, acknowledged=0,
                                       commands=[request.command])
        (reply,) = self._apply(_KEEP_TIME_MS, [body])
        after_command = self.after_command      # read once, because another thread may reset it
        if after_command is not None:
            after_command()
        return result_of(request, requests.decode_reply(reply))

    def _ask(self, question: Question[Any]) -> Any:
        """Answer a read from the machine. Any other question raises an error."""
        if question.while_value is not None:
            return None     # the caller then reads the key
        if question.kind == Kind.WATCH:     # such as that of `job.result()` for a pending job
            raise JobError(f"the job is still pending: {_ADVICE}", "pending")
        if question.kind != Kind.READ:
            raise RaftnetError("the cluster of a test has no nodes: it serves only queues, keys "
                               "and transactions")
        with self._machine_lock:
            _mode, command = requests.decode_read(question.body)
            status, payload = self._machine.read(command)
            reply = requests.encode_read_reply(self._machine.applied_index, status, payload)
        return question.read(self._caller, reply)
