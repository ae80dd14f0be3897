"""MemoryClient: a Client whose cluster is the nodes' state machine, in this process.

A Client sends every request through one of two methods: `_send` for a command, and `_ask` for a
question such as a read. This subclass replaces both, and passes the request straight to a Machine.
queues.py and locks.py adapt the calls that use a connection in other ways, and offline.py refuses
the rest.

Two things differ from a real cluster. A request that would wait raises an error, because nothing
can happen while the caller waits. And schedules do not tick, because that is the work of the leader
and not of the state machine.
"""

import itertools
import math
import threading
import weakref
from collections.abc import Callable, Iterator
from typing import Any

from raftnet.client import (
    EntryKind,
    JobError,
    Leadership,
    LeasedMessage,
    Lock,
    Queue,
    RaftnetError,
)
from raftnet.client.calls import cancelling
from raftnet.client.calls.consuming import LoopSteps
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import PAUSE, Command, Question, result_of
from raftnet.client.calls.workflows import remove_leftovers
from raftnet.client.values.receipts import is_acknowledged
from raftnet.client.values.times import Time
from raftnet.limits import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.raft.entry import encode_entry
from raftnet.tasks.testing.locks import MemoryLeadership, MemoryLock
from raftnet.tasks.testing.offline import OfflineClient, no_nodes_error
from raftnet.tasks.testing.queues import RUN_FIRST, MemoryQueue
from raftnet.wire import commands, locklines, requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import STATE_VERSION

NO_LIMIT = 0xFFFF_FFFF  # the largest number of messages that `inspect` can be asked for
_CANNOT_WAIT = f"nothing can arrive while a test waits: {RUN_FIRST}"
_LEASE_MS_MAX = MachineConfig().lease_ms_max
_NS_PER_MS = 1_000_000
_TERM = 1  # of every log entry, because there are no elections
_KEEP_TIME_MS = 0  # the clock never moves back, so this time leaves it unchanged


class MemoryClient(OfflineClient):
    """Queues, keys and transactions without nodes. Any thread may use it."""

    def __init__(self) -> None:
        super().__init__()
        self._machine = Machine(MachineConfig(), WireConfig())
        self._machine.state_version = STATE_VERSION
        self._machine_lock = threading.RLock()
        self._session_numbers = itertools.count(1)
        # The locks and the leases of consume() loops, which `advance` renews.
        self._locks = weakref.WeakSet[MemoryLock]()
        self._held_leases = weakref.WeakSet[HeldLeases]()
        # If this is set, it is called after each command.
        self.after_command: Callable[[], None] | None = None
        self.set_time(1)

    def queue(self, name: str = "default") -> Queue:
        return MemoryQueue(self, name)

    def lock(self, name: str | bytes, ttl_s: Time = 10.0, wait_s: Time | None = None) -> Lock:
        return self._renewed(MemoryLock(self, name, ttl_s, wait_s))

    def leadership(
        self, key: str | bytes, ttl_s: Time = 10.0, wait_s: Time | None = None
    ) -> Leadership:
        return self._renewed(MemoryLeadership(self, key, ttl_s, wait_s))

    def _renewed[AnyLock: MemoryLock](self, lock: AnyLock) -> AnyLock:
        with self._machine_lock:
            self._locks.add(lock)
        return lock

    # --- virtual time

    @property
    def time_ms(self) -> int:
        """The cluster's clock, which only `set_time` moves."""
        return self._machine.time_ms

    def next_deadline_ms(self) -> int | None:
        """Return the next time at which a delay, lease or time to live ends, or a queue's rate
        limit allows another delivery. Return None if there is no such time."""
        with self._machine_lock:
            deadlines_ms = [
                end_ms
                for queue in self._machine.executor.queues.by_name
                if (end_ms := self._rate_wait_end_ms(queue))
            ]
            machine_deadline_ms = self._machine.next_deadline_ms()
            if machine_deadline_ms:
                deadlines_ms.append(machine_deadline_ms)
            return min(deadlines_ms, default=None)

    def _rate_wait_end_ms(self, name: bytes) -> int | None:
        """Return when a queue's rate limit allows a delivery, if a message is waiting for that."""
        queue = self._machine.executor.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return None
        free_ms = (queue.free_ns + _NS_PER_MS - 1) // _NS_PER_MS  # rounded up
        return free_ms if free_ms > self.time_ms else None

    def set_time(self, time_ms: int) -> None:
        """Move the clock forward, and let the machine carry out what is due by then."""
        self._apply(time_ms, [])

    def advance(self, end_ms: int) -> None:
        """Move the clock to the next deadline, but no further than `end_ms`. Locks and the leases
        of consume() loops last meanwhile, as their threads renew them on a real cluster."""
        with self._machine_lock:
            locks = [lock for lock in self._locks if lock.held]
            messages = [message for held in self._held_leases for message in held.attended()]
            if locks or messages:  # one renewal must outlast the step
                end_ms = min(end_ms, self.time_ms + _LEASE_MS_MAX // 2)
            ahead_s = max(end_ms - self.time_ms, 0) / 1000
            for lock in locks:
                lock.renew_ahead(ahead_s)
            for message in messages:
                message.extend(min(ahead_s + message.lease_s, _LEASE_MS_MAX / 1000))
            self.set_time(min(self.next_deadline_ms() or end_ms, end_ms))

    # --- in place of a worker pool

    def sweep(self, message: LeasedMessage) -> None:
        """Delete the keys that a job has left behind if it is acknowledged, as a pool does."""
        if is_acknowledged(message):
            self._perform(remove_leftovers(self._caller, message.queue, [message.id]))

    def complete_cancel(self, message: LeasedMessage) -> None:
        """Remove a cancelled job whose message is back in its queue, as a pool does."""
        self._perform(cancelling.carry_out(self._caller, message.queue, [message.id]))

    # --- for queues.py

    def consumed(self, steps: LoopSteps[None], held: HeldLeases) -> Iterator[Any]:
        """Run the steps of a consume() loop, whose leases are `held`, and yield their items."""
        with self._machine_lock:
            self._held_leases.add(held)
        return self._iterate(steps)

    def next_delivery_s(self, queue: bytes) -> float:
        """Return in how many seconds a delay, a lease or the rate limit of this queue next ends.
        The leases of consume() loops never end."""
        with self._machine_lock:
            renewed = {message.id for held in self._held_leases for message in held.attended()}
            name = queue.decode(errors="surrogateescape")
            now_ms, page = self.queue(name).inspect(NO_LIMIT, state="all", preview=1)
            times_ms = [message.due_ms for message in page if message.id not in renewed]
            times_ms.append(self._rate_wait_end_ms(queue) or 0)
        return min(((time_ms - now_ms) / 1000 for time_ms in times_ms if time_ms), default=math.inf)

    def reply_to(self, command: bytes, may_wait: bool = False) -> requests.Reply:
        """Apply an encoded command, and return its reply. Raises RaftnetError if it would wait."""
        if may_wait:
            # Only a session can wait. Closing it in the same entry leaves no waiter behind.
            session = next(self._session_numbers).to_bytes(requests.SESSION_BYTES)
            bodies = [_request(session, 1, command), _request(session, 2, commands.encode_close())]
        else:
            bodies = [_request(requests.NO_SESSION, 1, command)]
        reply = self._apply(_KEEP_TIME_MS, bodies)[0]
        if reply is None:
            raise RaftnetError(_CANNOT_WAIT)
        after_command = self.after_command  # read once, because another thread may reset it
        if after_command is not None:
            after_command()
        return requests.decode_reply(reply)

    # --- in place of the nodes

    def _apply(self, time_ms: int, bodies: list[bytes]) -> list[Any]:
        """Apply encoded requests as one log entry with this time, and return their replies."""
        with self._machine_lock:
            batch = commands.encode_batch(max(time_ms, self.time_ms), bodies)
            index = self._machine.applied_index + 1
            entry = encode_entry(index, _TERM, EntryKind.BATCH, batch)
            return self._machine.apply(entry).replies

    def _send(self, request: Command[Any], stop: Any = None) -> Any:
        """Apply a command at once, and return its result."""
        return result_of(request, self.reply_to(request.command, may_wait=request.wait_s > 0))

    def _ask(self, question: Question[Any]) -> Any:
        """Answer a read from the machine. Any other question raises an error."""
        if question.while_value is not None:
            return None  # the caller then reads the key
        if question.kind == Kind.WATCH:  # such as that of `job.result()` for a pending job
            raise JobError(f"the job is still pending: {RUN_FIRST}", "pending")
        if question.kind == Kind.LINE_UP:  # nobody waits for a lock in a test
            return question.read(self._caller, locklines.GO)
        if question.kind == PAUSE:
            raise RaftnetError(_CANNOT_WAIT)
        if question.kind == Kind.LOG:
            return question.read(self._caller, self._log_with_time())
        if question.kind != Kind.READ:
            raise no_nodes_error()
        with self._machine_lock:
            _mode, command = requests.decode_read(question.body)
            status, payload = self._machine.read(command)
            reply = requests.encode_read_reply(self._machine.applied_index, status, payload)
        return question.read(self._caller, reply)

    def _log_with_time(self) -> bytes:
        """Return a log of one empty entry, from which `kv_time_left_ms` reads the time."""
        entry = encode_entry(1, _TERM, EntryKind.BATCH, commands.encode_batch(self.time_ms, []))
        return requests.encode_log_reply(
            first_index=1, commit_index=1, next_index=2, entries=[entry.data]
        )


def _request(session: bytes, sequence: int, command: bytes) -> bytes:
    return requests.encode_request(session, sequence, acknowledged=0, commands=[command])
