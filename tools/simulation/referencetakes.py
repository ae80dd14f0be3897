"""The reference model of dequeues, leases, waits, and the limits that hold them back. It shares no
code with raftnet/machine."""

from collections import Counter

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import commands, queuecommands, queueresults, receives
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Bound, Outcome
from tools.simulation.referencequeues import (
    RETURNED_BYTES,
    Lease,
    Message,
    ReferenceQueues,
    Wait,
)
from tools.simulation.referencerequest import (
    EMPTY,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    over_limit,
)

COUNT_TEXT = b"count: 1 to dequeue_count_max"
_WAIT_TEXT = b"a wait is alone in its request and has a session"
_LEASED_BYTES = 24  # the room that a leased message takes beside its bytes
TOLD_BYTES = 36  # the same in the result of a LEASE_WITH
_MS_NS = 10**6
_DAY_NS = 24 * 3600 * 10**9
_EARLY_MS = 100  # a delivery may be so much ahead of the rate


class ReferenceTakes(ReferenceQueues):
    """The commands that take messages, at once or after a wait."""

    def __init__(self, config: MachineConfig, wire: WireConfig) -> None:
        super().__init__(config, wire)
        self._served = Counter[int]()  # by entry: the messages that count against its bound

    def prepare_take(self, command: bytes) -> Prepared:
        """Prepare a DEQUEUE or a lease of any form that may not wait."""
        wait, wait_ms = self._decode(command)
        if text := _WAIT_TEXT if wait_ms else self._why_invalid(command, wait, wait_ms):
            return over_limit(text)

        def lease() -> Result:
            if self.queue(wait.queue).ready and not self.moves:
                return REPLY_FULL
            result, work = self.fetch(wait, min(wait.count, self.moves))
            self.moves = max(0, self.moves - work)
            return result

        return OK, (
            (lambda: self.with_all_room(lease))
            if wait.lease_ms
            else lambda: self.fetch(wait, wait.count)[0]
        )

    def take_or_wait(self, command: bytes, session: bytes, first: int) -> Result | None:
        """Execute such a command that is alone in its request. Returns None if it now waits."""
        wait, wait_ms = self._decode(command)
        if not wait_ms:
            status, action = self.prepare_take(command)
            return self.text(status, action) if isinstance(action, bytes) else action()
        if text := self._why_invalid(command, wait, wait_ms):
            return self.text(*over_limit(text))
        if self.may_give(wait):
            if wait.lease_ms:
                return self.with_all_room(lambda: self.fetch(wait, wait.count)[0])
            return self.fetch(wait, wait.count)[0]
        if len(self.waits) >= self.config.waiters_max:
            return self.text(*over_limit(b"waiters_max"))
        wait.session, wait.first = session, first
        self.make(wait.queue, touch=False)
        self.waits.append(wait)
        return None

    def _decode(self, command: bytes) -> tuple[Wait, int]:
        """Return what the command asks for, and how long it would wait."""
        lease_ms, consumer, options = 0, b"", 0
        if command[0] == Operation.DEQUEUE:
            name, count, wait_ms = commands.decode_dequeue(command)
        elif command[0] == Operation.RECEIVE:
            name, count, wait_ms, lease_ms, consumer, options = receives.decode_receive(command)
        else:
            name, count, wait_ms, lease_ms, consumer = queuecommands.decode_lease(command)
        return Wait(
            b"",
            0,
            self.now_ms + wait_ms,
            name,
            count,
            lease_ms,
            consumer,
            command[0] == Operation.LEASE_WITH,
            options,
        ), wait_ms

    def _why_invalid(self, command: bytes, wait: Wait, wait_ms: int) -> bytes:
        if not 1 <= wait.count <= self.config.dequeue_count_max:
            return COUNT_TEXT
        if wait_ms > self.config.wait_ms_max:
            return b"wait_ms_max"
        if command[0] != Operation.DEQUEUE and not 1 <= wait.lease_ms <= self.config.lease_ms_max:
            return b"lease_ms: 1 to lease_ms_max"
        return b""

    # --- limits

    def bound(self, name: bytes, is_lease: bool = True) -> Bound:
        """Return the limit that holds the queue's ready messages back now."""
        if not self.queue(name).ready:
            return Bound.NONE
        if self.setting(name, Setting.PAUSED):
            return Bound.PAUSED
        if 0 < self.setting(name, Setting.LEASED_MAX) <= len(self.leased(name)):
            return Bound.LEASED_MAX
        if self.now_ms < self._allowed_from_ms(name):
            return Bound.RATE
        return Bound.MEMORY if self.is_throttled(name, is_lease) else Bound.NONE

    def may_give(self, wait: Wait) -> bool:
        """Return whether a dequeue or lease may get a message now."""
        return (
            bool(self.queue(wait.queue).ready)
            and self.bound(wait.queue, wait.lease_ms > 0) == Bound.NONE
        )

    def leasable(self, name: bytes, count: int) -> int:
        """Return how many of `count` messages all limits allow the queue to lease now."""
        if self.setting(name, Setting.PAUSED):
            return 0
        count = min(count, self.credit(name), self.config.leases_max - len(self.leases))
        if most := self.setting(name, Setting.LEASED_MAX):
            count = min(count, most - len(self.leased(name)))
        if rate := self.setting(name, Setting.RATE_PER_DAY):
            first_ns = max(self.queue(name).free_ns, self.now_ms * _MS_NS)
            count = sum(
                first_ns + earlier * -(-_DAY_NS // rate) <= (self.now_ms + _EARLY_MS) * _MS_NS
                for earlier in range(count)
            )
        return count

    def count_in_rate(self, name: bytes) -> None:
        """Let one delivery use up an interval of the queue's rate."""
        if rate := self.setting(name, Setting.RATE_PER_DAY):
            queue = self.queues[name]
            queue.free_ns = max(queue.free_ns, self.now_ms * _MS_NS) + -(-_DAY_NS // rate)

    def _allowed_from_ms(self, name: bytes) -> int:
        """Return the first time at which the queue's rate allows a delivery."""
        return max(0, -(-self.queue(name).free_ns // _MS_NS) - _EARLY_MS)

    def change_rate(self, name: bytes, rate: int) -> None:
        """Prepare for a new rate: since version 5, its interval counts from the last delivery."""
        queue = self.queue(name)
        if queue.free_ns and rate and self.state_version >= 5:
            last_ns = queue.free_ns + -_DAY_NS // self.setting(name, Setting.RATE_PER_DAY)
            queue.free_ns = max(0, last_ns + -(-_DAY_NS // rate))
        else:
            queue.free_ns = 0

    def release_with_refund(self, lease: Lease) -> Outcome:
        """Release a lease. If it was the last delivery, its interval is free again."""
        if rate := self.setting(lease.queue, Setting.RATE_PER_DAY):
            last_ns = self.queue(lease.queue).free_ns + -_DAY_NS // rate
            if 0 <= last_ns <= (lease.taken_ms + _EARLY_MS) * _MS_NS:
                self.queue(lease.queue).free_ns = last_ns
        return self.release(lease, 0)

    def wake_times(self) -> list[tuple[int, bytes]]:
        """Return (time, name) of the queues whose waiters need nothing but time, in order."""
        return sorted(
            (self._allowed_from_ms(name), name)
            for name in {wait.queue for wait in self.waits}
            if self.queue(name).ready
            and self.bound(name) not in (Bound.LEASED_MAX, Bound.PAUSED)
            and not self.is_throttled(name, self.waiting(name)[0].lease_ms > 0)
        )

    # --- deliveries

    def fetch(self, wait: Wait, count: int) -> tuple[Result, int]:
        """Take up to `count` messages, one at a time. Returns the result and their number."""
        name = wait.queue
        if not self.may_give(wait):
            return EMPTY, 0
        if wait.lease_ms:
            count = min(count, self.config.leases_max - len(self.leases))
            if count <= 0:
                return over_limit(b"leases_max"), 0
        elif self.setting(name, Setting.LEASED_MAX):
            count = min(count, self.setting(name, Setting.LEASED_MAX) - len(self.leased(name)))
        overhead = (
            TOLD_BYTES if wait.tells_sent else _LEASED_BYTES if wait.lease_ms else RETURNED_BYTES
        )
        taken: list[Message] = []
        leases: list[Lease] = []
        while len(taken) < count and self.may_give(wait):
            message = self.in_order(name)[0]
            if not self.spend(message.size + overhead):
                break
            taken.append(message)
            self.make(name).ready.remove(message)
            self.count_in_rate(name)
            if wait.lease_ms:
                leases.append(self.lease(name, message, wait.lease_ms, wait.consumer))
            else:
                self.complete(name, message, "dequeued")
        if not taken:
            return REPLY_FULL, 0
        payload = self._encode(leases, wait.tells_sent) if leases else encode_messages(taken)
        return (OK, payload), len(taken)

    def _encode(self, leases: list[Lease], tells_sent: bool) -> bytes:
        rows = [(lease.message, lease.delivery) for lease in leases]
        if tells_sent:
            return queueresults.encode_lease_with_result(
                self.now_ms,
                [(m.id, delivery, m.deliveries, m.sent_ms, m.body, m.tags) for m, delivery in rows],
            )
        return queueresults.encode_lease_result(
            [(m.id, delivery, m.deliveries, m.body) for m, delivery in rows]
        )

    # --- waiters

    def end_wait(self, wait: Wait, result: Result) -> None:
        """Answer a waiter."""
        self.waits.remove(wait)
        self.ended.append((wait, result))

    def end_waits(self) -> None:
        """Answer the waiters whose time is up."""
        for wait in self.first_due(
            (wait.deadline_ms, number, wait) for number, wait in enumerate(self.waits)
        ):
            self.end_wait(wait, EMPTY)

    def serve(self) -> None:
        """Serve the waiters of the queues that have changed. The queues that get dead letters from
        a RECEIVE that is served follow in another round."""
        while self.touched:
            names, self.touched = dict.fromkeys(self.touched), []
            for name in names:
                if self.waiting(name) and self.queue(name).ready:
                    self._serve_queue(name)
                    self.touched = [other for other in self.touched if other != name]
        self.settle()

    def _serve_queue(self, name: bytes) -> None:
        """Serve all waiters that can be served, or only some if the work may be large."""
        if not (
            self.groups(name)
            or self.setting(name, Setting.LEASED_MAX)
            or self.setting(name, Setting.RATE_PER_DAY)
            or self.allowance.few
        ):
            while (
                (waits := self.waiting(name)) and self.may_give(waits[0]) and (not waits[0].options)
            ):
                self._serve_first(name)
        self._serve_some(name)

    def wake(self) -> None:
        """Serve the waiters whose time has come."""
        for time_ms, name in self.wake_times():
            if time_ms <= self.now_ms:
                self._serve_some(name)
        self.serve()

    def _serve_some(self, name: bytes) -> None:
        """Serve waiters until all queues together have given enough in this entry."""
        while (
            self.waiting(name)
            and self.may_give(self.waiting(name)[0])
            and self._served[self.index] < self.config.served_per_entry_max
        ):
            self._served[self.index] += self._serve_first(name) or 1  # a refusal is work too

    def _serve_first(self, name: bytes) -> int:
        wait = self.waiting(name)[0]
        room = self.room  # it has a reply of its own
        self.room = self.result_bytes_max if wait.lease_ms else self.stored_room
        result, work = self.fetch(wait, wait.count)
        self.end_wait(wait, self.explained(result))
        self.room = room
        return work


def encode_messages(messages: list[Message]) -> bytes:
    """Return the result of a DEQUEUE or PEEK."""
    return commands.encode_messages([(message.id, message.body) for message in messages])
