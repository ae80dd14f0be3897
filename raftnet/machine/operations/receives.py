"""RECEIVE and SETTLE (protocol.md, Leases with options). The rules are those of queueoperations.py.

The options last for one delivery, and two fields of its message record them. LATE sets `receipt`,
which stays if the lease expires. BATCH sets `turn`, with which the message returns to its group.
"""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.history import pack
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message, later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.settings import defaults_of
from raftnet.machine.operations.deliveries import TOLD_OVERHEAD_BYTES
from raftnet.machine.operations.deliverylimits import is_leased_out
from raftnet.machine.operations.handlers import (
    EMPTY,
    LIMIT,
    OK,
    REPLY_FULL,
    STALE,
    Prepared,
    Result,
    handles,
)
from raftnet.wire import queueresults, receives
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Outcome, Reason
from raftnet.wire.receives import BATCH, LATE, Settle
from raftnet.wire.slots import first_delivery

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

BURIAL_WORK = 25  # a dead letter takes as long as skipping so many messages

_Asked = tuple[int, int, bytes, int]  # count, lease_ms, consumer, options


class Receives:
    """The handlers of these commands."""

    __slots__ = ("_executor",)

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor

    # --- RECEIVE

    @handles(Operation.RECEIVE)
    def _prepare_receive(self, command: bytes) -> Prepared:
        name, count, wait_ms, lease_ms, consumer, options = receives.decode_receive(command)
        if wait_ms:
            return LIMIT, b"a wait is alone in its request and has a session"
        if over := self._executor.queue_operations.checked_lease(count, wait_ms, lease_ms):
            return LIMIT, over
        return OK, (self._receive, name, (count, lease_ms, consumer, options))

    def _receive(self, name: bytes, asked: _Asked) -> Result:
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return EMPTY, b""
        if not executor.moves:
            return REPLY_FULL, b""
        if executor.withheld:
            return executor.with_all_room(self._receive, name, asked)
        count, lease_ms, consumer, options = asked
        result, executor.room, work = executor.limits.take(
            name,
            queue,
            min(count, executor.moves),
            executor.room,
            lease_ms,
            consumer,
            True,
            options,
        )
        executor.moves = max(0, executor.moves - work)
        return result

    def lease(self, name: bytes, queue: Queue, room: int, asked: _Asked) -> tuple[Result, int, int]:
        """Lease messages of a queue that has a ready one. Returns the result, the room that is
        left, and the work for the messages that were not delivered."""
        executor, config = self._executor, self._executor.config
        count, lease_ms, consumer, options = asked
        count = min(count, config.leases_max - executor.leases.by_delivery.size)
        if count <= 0:
            return (LIMIT, b"leases_max"), room, 0
        queue.used_ms = executor.now_ms
        work, is_full = 0, False
        picked: list[tuple[Message, Message]] = []  # as it is now, and as it is delivered
        delivery = executor.leases.next_delivery + (
            first_delivery(name) if executor.shards.number else 0
        )
        while True:
            spent = []
            for message, turn in self._candidates(name, queue, options):
                if turn is None:
                    work += 1
                elif options & LATE and self._is_spent(name, queue, message):
                    spent.append(message)
                    work += BURIAL_WORK
                else:
                    delivered = message.delivered(
                        delivery + len(picked) if options & LATE else 0, turn
                    )
                    size = len(message.body) + len(delivered.row_end()) + TOLD_OVERHEAD_BYTES
                    if is_full := size > room:
                        break
                    room -= size
                    picked.append((message, delivered))
                if len(picked) == count or work >= config.page_work_max:
                    break
            self._take_out(queue, [*spent, *(message for message, _ in picked)])
            for message in spent:  # each may let the next message of its group in
                executor.deliveries.bury_spent(name, queue, message)
            if picked or is_full or not spent or work >= config.page_work_max:
                break
        if not picked:
            return (REPLY_FULL if is_full else EMPTY, b""), room, work
        now_ms = executor.now_ms
        executor.leases.next_delivery += len(picked)
        rows = []
        for number, (_, message) in enumerate(picked, delivery):
            executor.deliveries.lend(
                queue, Lease(number, message, name, later(now_ms, lease_ms), now_ms, consumer)
            )
            rows.append(
                (
                    message.id,
                    number,
                    message.deliveries,
                    message.sent_ms,
                    bytes(message.body),
                    message.row_end(),
                )
            )
        return (OK, queueresults.encode_lease_with_result(now_ms, rows)), room, work

    def _candidates(
        self, name: bytes, queue: Queue, options: int
    ) -> Iterator[tuple[Message, int | None]]:
        """Yield messages in the order of delivery, each with the `turn` of its lease. That is None
        if an earlier batch holds its group."""
        held = self._executor.leases.held_groups
        is_serial = (queue.settings or defaults_of(name)).group_limit == 1
        for message in map(queue.message_of, queue.items()):
            group, groups = message.group, queue.groups
            if not (group and options & BATCH):
                yield message, 0
            elif (name, group) in held:
                yield message, None
            elif message.origin:  # it is in no group, so its turn only marks the lease
                yield message, message.place
            elif not is_serial or groups is None or groups.inside[group] > 1:
                yield message, 0
            else:
                # Its place is from when it was let in, and so is later than those behind it.
                following = groups.first_behind(group)
                turn = message.place if following is None else following.rank - 1
                yield message, turn
                if turn and not (options & LATE and self._is_spent(name, queue, message)):
                    for its_group, rank, other in groups.behind.after((group,)):
                        if its_group != group or (
                            options & LATE and self._is_spent(name, queue, other)
                        ):
                            break
                        yield other, rank

    def _is_spent(self, name: bytes, queue: Queue, message: Message) -> bool:
        """Return whether a message has used up its deliveries, and can become a dead letter."""
        return 0 < (
            queue.settings or defaults_of(name)
        ).delivery_limit <= message.deliveries and bool(
            self._executor.deliveries.dead_letters_of(name, queue)
        )

    def _take_out(self, queue: Queue, messages: list[Message]) -> None:
        """Remove messages that are ready or behind. The latter are then inside their group."""
        executor, plain = self._executor, []
        for message in messages:
            if queue.is_behind(message):
                executor.groups_and_jobs.take_in(queue, message)
            elif queue.indexed(message.id) is None:
                plain.append(message.id)
            else:
                queue.remove(message)
                if executor.journal is not None:
                    executor.journal.append((queue.put, message.place, message, message.priority))
        if plain:
            items = plainbyid.take_out(queue, sorted(plain))
            if executor.journal is not None:
                executor.journal.append((plainbyid.put_back, queue, items))

    # --- SETTLE

    @handles(Operation.SETTLE)
    def _prepare_settle(self, command: bytes) -> Prepared:
        settle, config = receives.decode_settle(command), self._executor.config
        if (settle.lease_ms or 0) > config.lease_ms_max:
            return LIMIT, b"lease_ms: 0 to lease_ms_max"
        if len(settle.receipts) > config.receipts_per_command_max:
            return LIMIT, b"receipts_per_command_max"
        return OK, (self._settle_all, settle.queue, settle)

    def _settle_all(self, name: bytes, settle: Settle) -> Result:
        queue = self._executor.queues.by_name.get(name)
        outcomes = [
            Outcome.STALE if queue is None else self._settle(queue, settle, *receipt)
            for receipt in settle.receipts
        ]
        is_stale = self._executor.journal is not None and Outcome.STALE in outcomes
        return STALE if is_stale else OK, queueresults.encode_outcomes_result(bytes(outcomes))

    def _settle(self, queue: Queue, settle: Settle, message_id: int, delivery: int) -> Outcome:
        executor, deliveries = self._executor, self._executor.deliveries
        lease = queue.indexed(message_id)
        if isinstance(lease, Message) and delivery and lease.receipt == delivery:
            if settle.lease_ms == 0:
                return Outcome.DONE
            if settle.lease_ms and (
                is_leased_out(queue)
                or executor.leases.by_delivery.size >= executor.config.leases_max
            ):
                return Outcome.STALE
            lease = self._resume(settle.queue, queue, lease)
        elif not (
            isinstance(lease, Lease)
            and lease.delivery == delivery
            and (
                lease.deadline_ms > executor.now_ms
                or lease.message.receipt
                and not lease.message.turn
            )
        ):
            return Outcome.STALE
        executor.touched(settle.queue)
        if settle.lease_ms is None:
            deliveries.acknowledge(lease)
        elif settle.lease_ms:
            deliveries.extend(lease, settle.lease_ms)
        elif deliveries.give_back(
            lease, executor.now_ms, int(Reason.NACKED), settle.reason, 0, keeps_receipt=True
        ):
            return Outcome.DEAD_LETTERED
        return Outcome.DONE

    def _resume(self, name: bytes, queue: Queue, message: Message) -> Lease:
        """Restore the last lease of a ready message, and remove its end from the history."""
        self._take_out(queue, [message])
        *earlier, ended = message.history
        resumed = Message(
            message.place,
            message.id,
            message.body,
            message.priority,
            message.deliveries,
            message.expires_ms,
            message.origin,
            pack(earlier),
            message.sent_ms,
            message.ready_ms,
            message.tags,
            message.receipt,
        )
        lease = Lease(
            message.receipt, resumed, name, self._executor.now_ms, ended.taken_ms, ended.consumer
        )
        self._executor.deliveries.lend(queue, lease)
        return lease
