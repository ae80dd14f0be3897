"""RECEIVE and SETTLE (protocol.md, Leases with options).

A RECEIVE is a lease with options, and a SETTLE ends or extends such leases. A *receipt* is a
message's id and the number of its delivery. The options last for one delivery:

With LATE, the receipt stays valid after the lease has expired, while the message stays ready.
`Message.receipt` records the delivery number for that. A message is *spent* if it has reached its
queue's delivery limit; a RECEIVE with LATE then *buries* it, that is, makes it a dead letter.

A message group normally delivers one message at a time. That message is *inside* the group, and the
others wait *behind* it, ordered by their *rank*. With BATCH, several consecutive messages of one
group can be leased together. `Message.turn` records the rank with which each returns to its group.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command. `room`
is the number of bytes left in the reply. During a transaction, `executor.journal` collects the
calls that undo each change; otherwise it is None. The rules in queueoperations.py apply here too.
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

BURIAL_WORK = 25  # making a dead letter takes as long as skipping this many messages

_Asked = tuple[int, int, bytes, int]  # count, lease_ms, consumer, options


class Receives:
    """The handlers of RECEIVE and SETTLE."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    # --- RECEIVE

    @handles(Operation.RECEIVE)
    def _prepare_receive(self, command: bytes) -> Prepared:
        name, count, wait_ms, lease_ms, consumer, options = receives.decode_receive(command)
        # A RECEIVE may wait only if it is alone in its request and has a session. The machine
        # starts such a wait itself, so any wait that gets here breaks that rule.
        if wait_ms:
            return LIMIT, b"a wait is alone in its request and has a session"
        # The name of the limit that the arguments exceed, or None.
        exceeded_limit = self._executor.queue_operations.checked_lease(count, wait_ms, lease_ms)
        if exceeded_limit:
            return LIMIT, exceeded_limit
        return OK, (self._receive, name, (count, lease_ms, consumer, options))

    def _receive(self, name: bytes, asked: _Asked) -> Result:
        """Perform a RECEIVE that does not wait, within the queue's delivery limits."""
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return EMPTY, b""
        if not executor.moves:  # the number of messages that the request may still handle
            return REPLY_FULL, b""
        # The node stores each reply for retries. When the space for that runs low, part of the room
        # is withheld. But a stored reply omits leased messages, so start again with all the room.
        if executor.withheld:
            return executor.with_all_room(self._receive, name, asked)
        count, lease_ms, consumer, options = asked
        # Lease the messages. `work` is their number, plus an amount for those that were skipped or
        # buried.
        result, executor.room, work = executor.limits.take(
            name,
            queue,
            min(count, executor.moves),
            executor.room,
            lease_ms,
            consumer,
            tells_sent=True,  # the result includes the enqueue times
            options=options,
        )
        executor.moves = max(0, executor.moves - work)
        return result

    def lease(self, name: bytes, queue: Queue, room: int, asked: _Asked) -> tuple[Result, int, int]:
        """Lease messages of a queue that has a ready one, in a result of up to `room` bytes.

        Returns (result, remaining room, work). The work counts 1 for each skipped message, and
        BURIAL_WORK for each buried one.
        """
        executor = self._executor
        config = executor.config
        count, lease_ms, consumer, options = asked
        count = min(count, config.leases_max - executor.leases.by_delivery.size)
        if count <= 0:
            return (LIMIT, b"leases_max"), room, 0
        queue.used_ms = executor.now_ms
        work = 0
        work_max = config.page_work_max  # the same limit as for one page of a listing
        is_reply_full = False
        picked: list[tuple[Message, Message]] = []  # each message before and after its delivery
        delivery = executor.leases.next_delivery
        if executor.shards.number:  # the store is sharded
            delivery += first_delivery(name)  # adds high bits that identify the queue's slot

        # Repeat if a pass only buried messages: that may have made others of their groups ready.
        while True:
            spent = []
            # `batch_rank` is 0 outside a batch, and None if the message must be skipped.
            for message, batch_rank in self._candidates(name, queue, options):
                if batch_rank is None:  # another batch of its group is still leased
                    work += 1
                elif options & LATE and self._is_spent(name, queue, message):
                    spent.append(message)
                    work += BURIAL_WORK
                else:
                    late_receipt = 0
                    if options & LATE:
                        late_receipt = delivery + len(picked)
                    delivered = message.delivered(late_receipt, batch_rank)
                    # The message's row in the result has fixed fields, the body, and encoded
                    # attributes such as the group (`row_end`).
                    size = len(message.body) + len(delivered.row_end()) + TOLD_OVERHEAD_BYTES
                    is_reply_full = size > room
                    if is_reply_full:
                        break
                    room -= size
                    picked.append((message, delivered))
                if len(picked) == count or work >= work_max:
                    break
            self._take_out(queue, [*spent, *(message for message, _ in picked)])
            for message in spent:
                executor.deliveries.bury_spent(name, queue, message)
            if picked or is_reply_full or not spent or work >= work_max:
                break
        if not picked:
            if is_reply_full:
                return (REPLY_FULL, b""), room, work
            return (EMPTY, b""), room, work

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
        """Yield (message, rank) for the messages that a RECEIVE may lease, in the order of
        delivery.

        The rank is the one with which a message of a batch returns to its group. It is 0 for a
        message that is not part of a batch, and None for one that must be skipped. A message's
        `place`, the number that orders it in the queue, can serve as a rank.
        """
        groups_with_leased_batch = self._executor.leases.held_groups
        delivers_one_at_a_time = (queue.settings or defaults_of(name)).group_limit == 1
        for message in map(queue.message_of, queue.items()):
            group = message.group
            groups = queue.groups
            if not (group and options & BATCH):
                yield message, 0
            elif (name, group) in groups_with_leased_batch:
                yield message, None
            elif message.origin:  # only a dead letter has a queue of origin
                # It does not return to a group, so its rank only marks it as part of a batch.
                yield message, message.place
            elif not delivers_one_at_a_time or groups is None or groups.inside[group] > 1:
                # A batch needs a group that delivers one message at a time, and has only this
                # message inside.
                yield message, 0
            else:
                # This message starts a batch, and needs a rank before those of the messages behind
                # it. Its own place in the queue would be too late, because it got that place only
                # when it became ready.
                next_in_group = groups.first_behind(group)
                if next_in_group is None:
                    first_rank = message.place
                else:
                    first_rank = next_in_group.rank - 1
                yield message, first_rank
                # A rank of 0 leaves the message outside any batch, and a spent message is buried.
                # In both cases, no batch starts.
                if not first_rank or (options & LATE and self._is_spent(name, queue, message)):
                    continue
                # The batch continues with the messages behind it, up to the first spent one.
                # `behind` is sorted, and `(group,)` sorts just before the entries of this group.
                for follower_group, rank, follower in groups.behind.after((group,)):
                    if follower_group != group:
                        break
                    if options & LATE and self._is_spent(name, queue, follower):
                        break
                    yield follower, rank

    def _is_spent(self, name: bytes, queue: Queue, message: Message) -> bool:
        """Return whether a message has used up its deliveries, and there is a dead-letter queue to
        bury it in."""
        limit = (queue.settings or defaults_of(name)).delivery_limit  # 0 means no limit
        if not 0 < limit <= message.deliveries:
            return False
        dead_letter_queue = self._executor.deliveries.dead_letters_of(name, queue)  # b"" if none
        return bool(dead_letter_queue)

    def _take_out(self, queue: Queue, messages: list[Message]) -> None:
        """Remove messages from the queue, to lease or bury them. A message that was behind in its
        group counts as inside the group afterwards."""
        executor = self._executor
        plain_ids = []
        for message in messages:
            if queue.is_behind(message):
                # This call adds its own entries to the journal.
                executor.groups_and_jobs.take_in(queue, message)
            elif queue.indexed(message.id) is None:  # it is stored as only its id and body
                plain_ids.append(message.id)
            else:
                queue.remove(message)
                if executor.journal is not None:
                    executor.journal.append((queue.put, message.place, message, message.priority))
        if plain_ids:
            items = plainbyid.take_out(queue, sorted(plain_ids))
            if executor.journal is not None:
                executor.journal.append((plainbyid.put_back, queue, items))

    # --- SETTLE

    @handles(Operation.SETTLE)
    def _prepare_settle(self, command: bytes) -> Prepared:
        settle = receives.decode_settle(command)
        config = self._executor.config
        if (settle.lease_ms or 0) > config.lease_ms_max:
            return LIMIT, b"lease_ms: 0 to lease_ms_max"
        if len(settle.receipts) > config.receipts_per_command_max:
            return LIMIT, b"receipts_per_command_max"
        return OK, (self._settle_all, settle.queue, settle)

    def _settle_all(self, name: bytes, settle: Settle) -> Result:
        """Perform a SETTLE, with one outcome for each receipt. A stale receipt makes a transaction
        fail."""
        queue = self._executor.queues.by_name.get(name)
        if queue is None:
            outcomes = [Outcome.STALE] * len(settle.receipts)
        else:
            outcomes = [self._settle(queue, settle, *receipt) for receipt in settle.receipts]
        status = OK
        if self._executor.journal is not None and Outcome.STALE in outcomes:
            status = STALE
        return status, queueresults.encode_outcomes_result(bytes(outcomes))

    def _settle(self, queue: Queue, settle: Settle, message_id: int, delivery: int) -> Outcome:
        """Apply a SETTLE to one receipt, and return its outcome.

        `settle.lease_ms` selects the action: None acknowledges the message, 0 returns it to the
        queue, and any other value extends the lease.
        """
        executor = self._executor
        deliveries = executor.deliveries
        entry = queue.indexed(message_id)  # a Lease if it is leased, a Message if it is ready
        # `entry.receipt` is 0 without a LATE receipt, so a `delivery` of 0 must not match it.
        if isinstance(entry, Message) and delivery and entry.receipt == delivery:
            # The lease has ended, but its LATE receipt is still valid. Restore the lease. An
            # extension is refused if the queue or the cluster has reached its limit of leases.
            if settle.lease_ms == 0:  # the message is back in the queue already
                return Outcome.DONE
            if settle.lease_ms and (  # an extension, not an acknowledgement
                is_leased_out(queue)  # the queue is at its limit of leases
                or executor.leases.by_delivery.size >= executor.config.leases_max
            ):
                return Outcome.STALE
            lease = self._resume(settle.queue, queue, entry)
        elif isinstance(entry, Lease) and entry.delivery == delivery:
            lease = entry
            if lease.deadline_ms <= executor.now_ms:  # the lease has expired
                if not lease.message.receipt:  # it has no LATE receipt
                    return Outcome.STALE
                # Only a message in a batch has a `turn`. Its receipt ends with its lease, even if
                # it is LATE.
                if lease.message.turn:
                    return Outcome.STALE
        else:
            return Outcome.STALE

        executor.touched(settle.queue)  # marks the queue of this name as changed
        if settle.lease_ms is None:
            deliveries.acknowledge(lease)
        elif settle.lease_ms:
            deliveries.extend(lease, settle.lease_ms)
        else:
            became_dead_letter = deliveries.give_back(
                lease,
                executor.now_ms,
                int(Reason.NACKED),  # the code of the reason
                settle.reason,  # the consumer's own text
                0,  # no delay
                keeps_receipt=True,
            )
            if became_dead_letter:
                return Outcome.DEAD_LETTERED
        return Outcome.DONE

    def _resume(self, queue_name: bytes, queue: Queue, message: Message) -> Lease:
        """Restore the ended lease of a ready message, and return that lease. Call this when a
        consumer settles the message with its LATE receipt.

        The event that recorded the end of the lease is removed from the history.
        """
        self._take_out(queue, [message])
        *earlier_events, lease_end = message.history
        resumed = Message(
            message.place,
            message.id,
            message.body,
            message.priority,
            message.deliveries,
            message.expires_ms,
            message.origin,
            pack(earlier_events),  # a Message stores its history in packed form
            message.sent_ms,
            message.ready_ms,
            message.tags,
            message.receipt,
        )
        lease = Lease(
            message.receipt,  # the delivery number of the ended lease
            resumed,
            queue_name,
            self._executor.now_ms,  # the deadline; the caller ends or extends the lease at once
            lease_end.taken_ms,
            lease_end.consumer,
        )
        self._executor.deliveries.lend(queue, lease)
        return lease
