"""The reference model of RECEIVE and SETTLE. It shares no code with raftnet/machine."""

from collections.abc import Iterator
from dataclasses import replace

from raftnet.wire import queueresults, receives
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Outcome, Reason
from raftnet.wire.receives import BATCH, LATE, Settle
from tools.simulation.referencequeues import Lease, Message, Wait
from tools.simulation.referencerequest import (
    EMPTY,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    over_limit,
)
from tools.simulation.referencetakes import TOLD_BYTES, ReferenceTakes

_SKIP_WORK, _DEAD_LETTER_WORK = 1, 25  # in the units of page_work_max


class ReferenceReceives(ReferenceTakes):
    """Leases with the options LATE and BATCH, and the command that accepts late receipts."""

    # --- RECEIVE

    def fetch(self, wait: Wait, count: int) -> tuple[Result, int]:
        """Take up to `count` messages. The work includes skipped messages and dead letters."""
        if not wait.options or not self.may_give(wait):
            return super().fetch(wait, count)
        if len(self.leases) >= self.config.leases_max:
            return over_limit(b"leases_max"), 0
        name, work = wait.queue, 0
        count = self.leasable(name, count)
        while True:
            chosen, spent, work, is_full = self._examine(wait, count, work)
            leases = [self._deliver(wait, message, turn) for message, turn in chosen]
            for message in spent:
                self.make(name).ready.remove(message)
                self.fail(name, message, b"dead")
                self.bury(name, self.dead_letters_of(name), message, None)
            if leases:
                return (OK, encode_received(self.now_ms, leases)), work + len(leases)
            # Each dead letter may have let the next message of its group in.
            if is_full or not spent or work >= self.config.page_work_max:
                return REPLY_FULL if is_full else EMPTY, work

    def _examine(
        self, wait: Wait, count: int, work: int
    ) -> tuple[list[tuple[Message, int]], list[Message], int, bool]:
        """Go through the ready messages once, and use up room in the reply. Returns the messages
        to deliver with their turns, the new dead letters, the work, and whether room ran out."""
        chosen: list[tuple[Message, int]] = []
        spent: list[Message] = []
        for message, turn in self._offered(wait):
            if turn is None:
                work += _SKIP_WORK
            elif self._is_spent(wait, message):
                spent.append(message)
                work += _DEAD_LETTER_WORK
            elif self.spend(
                TOLD_BYTES + len(message.body) + len(_row_end(message, bool(wait.options & LATE)))
            ):
                chosen.append((message, turn))
            else:
                return chosen, spent, work, True
            if len(chosen) == count or work >= self.config.page_work_max:
                break
        return chosen, spent, work, False

    def _offered(self, wait: Wait) -> Iterator[tuple[Message, int | None]]:
        """Yield each message with its turn in a batch: 0 if it is in none, None to skip it."""
        name = wait.queue
        held = {lease.message.group for lease in self.leased(name) if lease.message.turn}
        for message in self.in_order(name):
            if not (wait.options & BATCH and message.group):
                yield message, 0
            elif message.group in held:
                yield message, None
            elif message.origin:
                yield message, message.place
            elif (
                self.setting(name, Setting.GROUP_LIMIT) == 1
                and self.groups(name).count(message.group) == 1
            ):
                yield from self._batch(wait, message)
            else:
                yield message, 0

    def _batch(self, wait: Wait, first: Message) -> Iterator[tuple[Message, int]]:
        """Yield the only message inside a group, and then those that may follow it."""
        behind = self.behind(wait.queue, first.group)
        turn = behind[0].rank - 1 if behind else first.place
        yield first, turn
        if turn and not self._is_spent(wait, first):
            for message in behind:
                if self._is_spent(wait, message):
                    break
                yield message, message.rank

    def _is_spent(self, wait: Wait, message: Message) -> bool:
        """Return whether this RECEIVE would make the message a dead letter."""
        return bool(
            wait.options & LATE
            and self.dead_letters_of(wait.queue)
            and 0 < self.setting(wait.queue, Setting.DELIVERY_LIMIT) <= message.deliveries
        )

    def _deliver(self, wait: Wait, message: Message, turn: int) -> Lease:
        queue = self.make(wait.queue)
        if message in queue.behind:
            queue.behind.remove(message)
            message = replace(message, inside=True)
        else:
            queue.ready.remove(message)
        self.count_in_rate(wait.queue)
        return self.lease(
            wait.queue,
            message,
            wait.lease_ms,
            wait.consumer,
            self.next_delivery if wait.options & LATE else 0,
            turn,
        )

    # --- SETTLE

    def prepare_settle(self, command: bytes) -> Prepared:
        """Prepare a SETTLE."""
        settle = receives.decode_settle(command)
        if settle.lease_ms and settle.lease_ms > self.config.lease_ms_max:
            return over_limit(b"lease_ms: 0 to lease_ms_max")
        if len(settle.receipts) > self.config.receipts_per_command_max:
            return over_limit(b"receipts_per_command_max")
        return OK, lambda: (
            OK,
            queueresults.encode_outcomes_result(
                [self._settle_one(settle, *receipt) for receipt in settle.receipts]
            ),
        )

    def _settle_one(self, settle: Settle, message_id: int, delivery: int) -> Outcome:
        name = settle.queue
        late = [
            message
            for message in self.queue(name).ready
            if delivery and (message.id, message.receipt) == (message_id, delivery)
        ]
        if late:
            if settle.lease_ms == 0:
                return Outcome.DONE
            if settle.lease_ms and (
                len(self.leases) >= self.config.leases_max
                or 0 < self.setting(name, Setting.LEASED_MAX) <= len(self.leased(name))
            ):
                return Outcome.STALE
            lease = self._resume(name, late[0])
        elif (found := self._settled_lease(name, message_id, delivery)) is not None:
            lease = found
        else:
            return Outcome.STALE
        self.touched.append(name)
        if settle.lease_ms is None:
            return self.ack(lease)
        if settle.lease_ms:
            return self.extend(lease, settle.lease_ms)
        return self.give_back(lease, self.now_ms, Reason.NACKED, settle.reason, 0, is_late=True)

    def _settled_lease(self, name: bytes, message_id: int, delivery: int) -> Lease | None:
        """Return the receipt's lease if it is active, or if its expiry leaves a late receipt."""
        for lease in self.leased(name):
            message = lease.message
            if (message.id, lease.delivery) == (message_id, delivery) and (
                lease.deadline_ms > self.now_ms or message.receipt and not message.turn
            ):
                return lease
        return None

    def _resume(self, name: bytes, message: Message) -> Lease:
        """Restore the last lease of a ready message, and forget the event that ended it."""
        self.queues[name].ready.remove(message)
        ended = message.history[-1]
        lease = Lease(
            replace(message, history=message.history[:-1]),
            name,
            message.receipt,
            self.now_ms,
            ended.taken_ms,
            ended.consumer,
        )
        self.leases[lease.delivery] = lease
        return lease


def _row_end(message: Message, is_late: bool) -> bytes:
    if is_late:
        return receives.encode_row_end(message.tags, message.origin, message.history)
    return message.tags


def encode_received(now_ms: int, leases: list[Lease]) -> bytes:
    """Return the result of a RECEIVE."""
    return queueresults.encode_lease_with_result(
        now_ms,
        [
            (m.id, delivery, m.deliveries, m.sent_ms, m.body, _row_end(m, bool(m.receipt)))
            for m, delivery in ((lease.message, lease.delivery) for lease in leases)
        ],
    )
