"""The commands that cancel single messages, or *promote* them, that is, end or change their delay
(protocol.md, Single messages).

The ids are handled in the command's order, and an id that is given twice is handled once. In a
transaction, each id must succeed.

`queue.indexed(id)` returns a Lease for a leased message, (due time, place, Message) for a delayed
one, and the Message for one that is ready or *behind*, waiting for its turn in its group. It
returns None for a *plain* message, which is stored as only its id and body.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command. During
a transaction, `executor.journal` collects the calls that undo each change; otherwise it is None.
The rules in queueoperations.py apply here too.
"""

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.eventcounts import PURGED, count_events
from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message, later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations.handlers import (
    LIMIT,
    OK,
    REPLY_FULL,
    WRONG_STATE,
    Prepared,
    Result,
    handles,
)
from raftnet.wire import jobs, messagecommands, queueresults
from raftnet.wire.messagecommands import NO_DELAY, IdOutcome, NewDelay
from raftnet.wire.operations import Operation

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_CANCELLED = b"cancelled"  # the reason in a job's result
# Reaching the middle of a long queue takes time, so this many ready messages count as one move.
_READY_PER_MOVE = 10_000

# Cancels or promotes the messages with these ids. Returns the outcome by id, without unknown ids.
Change = Callable[[bytes, Queue, list[int]], dict[int, IdOutcome]]


class MessageOperations:
    """The handlers of CANCEL_MESSAGES, PROMOTE and PROMOTE_WITH."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.CANCEL_MESSAGES, Operation.PROMOTE)
    def _prepare(self, command: bytes) -> Prepared:
        name, ids = messagecommands.decode_ids(command)
        if len(ids) > self._executor.config.ids_per_command_max:
            return LIMIT, b"ids_per_command_max"
        if command[0] == Operation.PROMOTE:
            return OK, (self._perform, name, (self._promote, ids))
        return OK, (self._perform, name, (self.cancel, ids))

    @handles(Operation.PROMOTE_WITH)
    def _prepare_promote_with(self, command: bytes) -> Prepared:
        name, ids, delay = messagecommands.decode_promote_with(command)
        if len(ids) > self._executor.config.ids_per_command_max:
            return LIMIT, b"ids_per_command_max"
        if delay.delay_ms > self._executor.config.delay_ms_max:
            return LIMIT, b"delay_ms_max"
        return OK, (self._perform, name, (partial(self._promote, delay=delay), ids))

    def _perform(self, name: bytes, arguments: tuple[Change, tuple[int, ...]]) -> Result:
        """Cancel or promote the messages with some ids, and return one outcome for each id.

        `arguments` is (the function that cancels or promotes, the ids). `executor.moves` is the
        request's budget: the number of messages that it may still handle. Each id counts against
        it, and so does the search through a long queue.
        """
        executor = self._executor
        change, ids = arguments
        if executor.moves < len(ids):
            # A spent budget has the same status as a full reply: the client must use another
            # request.
            return REPLY_FULL, b""
        executor.moves -= len(ids)
        queue = executor.queues.by_name.get(name)
        outcome_by_id = {}
        if queue is not None:
            executor.moves = max(0, executor.moves - queue.ready() // _READY_PER_MOVE)
            distinct_ids = list(dict.fromkeys(ids))
            outcome_by_id = change(name, queue, distinct_ids)
        outcomes = bytes(outcome_by_id.get(message_id, IdOutcome.UNKNOWN) for message_id in ids)
        status = OK
        if executor.journal is not None and any(outcomes):  # in a transaction; 0 means success
            status = WRONG_STATE
        return status, queueresults.encode_outcomes_result(outcomes)

    def cancel(
        self, name: bytes, queue: Queue, ids: list[int], reason: bytes = _CANCELLED
    ) -> dict[int, IdOutcome]:
        """Remove these messages unless they are leased, and return the outcome by id. Their jobs
        fail with the reason."""
        executor = self._executor
        plain = plainbyid.take_out(queue, _not_indexed(queue, ids))
        if plain:
            self._record_undo(plainbyid.put_back, queue, plain)
        outcomes = {plain_id: IdOutcome.DONE for plain_id, _, _ in plain}
        for message_id in ids:
            entry = queue.indexed(message_id)
            if isinstance(entry, Lease):
                outcomes[message_id] = IdOutcome.LEASED
            elif entry is not None:
                self._remove(name, queue, entry, reason)
                outcomes[message_id] = IdOutcome.DONE
        removed = list(outcomes.values()).count(IdOutcome.DONE)
        if removed:
            count_events(executor, queue, PURGED, removed)
            executor.touched(name)
        return outcomes

    def _remove(
        self, name: bytes, queue: Queue, entry: Message | tuple[int, int, Message], reason: bytes
    ) -> None:
        """Remove a message that is neither plain nor leased. `entry` is the result of
        `queue.indexed`. If the message is a job, the job fails with this reason."""
        groups_and_jobs = self._executor.groups_and_jobs
        if isinstance(entry, tuple):
            due_ms, _, message = entry
            self._remove_from_delayed(queue, due_ms, message)
            # While a message waits for a retry, it still holds the turn of its group.
            holds_group_turn = was_delivered(message)
        else:
            message = entry
            is_ready = not queue.is_behind(entry)
            holds_group_turn = is_ready  # matters only if the message has a group
            if is_ready:
                queue.remove(message)
                self._record_undo(queue.put, message.place, message, message.priority)
            else:
                groups_and_jobs.remove_behind(queue, message)
        if message.tags:  # it is in a group, or is a job
            groups_and_jobs.leave(name, queue, message, jobs.FAILED, reason, holds_group_turn)

    def _promote(
        self, name: bytes, queue: Queue, ids: list[int], delay: NewDelay = NO_DELAY
    ) -> dict[int, IdOutcome]:
        """Give the delayed messages among `ids` a new delay; by default they become ready now.

        Returns the outcome by id: DONE for a delayed message, and for any other its current state.
        """
        plain_ids = plainbyid.present(queue, _not_indexed(queue, ids))
        outcomes = dict.fromkeys(plain_ids, IdOutcome.READY)
        for message_id in ids:
            entry = queue.indexed(message_id)
            if entry is None:  # plain or unknown
                continue
            if isinstance(entry, tuple):
                due_ms, _, message = entry
                self._replace_delay(name, queue, due_ms, message, delay)
                outcomes[message_id] = IdOutcome.DONE
            elif isinstance(entry, Lease):
                outcomes[message_id] = IdOutcome.LEASED
            elif queue.is_behind(entry):
                outcomes[message_id] = IdOutcome.BEHIND
            else:
                outcomes[message_id] = IdOutcome.READY
        return outcomes

    def _replace_delay(
        self, name: bytes, queue: Queue, old_due_ms: int, message: Message, delay: NewDelay
    ) -> None:
        """Give a delayed message a new due time, or end its delay if that time has passed."""
        now_ms = self._executor.now_ms
        start_ms = now_ms
        if delay.since_enqueue and message.sent_ms:  # `sent_ms` is 0 if the time is unknown
            start_ms = message.sent_ms
        due_ms = later(start_ms, delay.delay_ms)  # the sum, capped at 64 bits
        if due_ms <= now_ms:
            self._end_delay(name, queue, old_due_ms, message)
            return
        self._remove_from_delayed(queue, old_due_ms, message)
        if message.expires_ms and was_delivered(message):
            # The time to live is already running, and the delay must not outlast it.
            due_ms = min(due_ms, message.expires_ms)
        elif message.expires_ms:
            # The time to live starts when the delay ends, so the expiry moves with the due time.
            message = message.expiring(later(due_ms, message.expires_ms - old_due_ms))
        self._executor.deliveries.delay(name, queue, due_ms, message)

    def _end_delay(self, name: bytes, queue: Queue, due_ms: int, message: Message) -> None:
        """End the delay of a message now. `due_ms` is when the delay would have ended."""
        executor = self._executor
        self._remove_from_delayed(queue, due_ms, message)
        executor.touched(name)
        # `due_ms` may be in the past, if the machine has not yet got round to this message.
        ready_ms = min(due_ms, executor.now_ms)
        if message.expires_ms and not was_delivered(message):
            # The time to live starts when the message is first ready. The expiry time assumed that
            # this would be at `due_ms`, so move it earlier by the part of the delay that is
            # skipped.
            skipped_ms = due_ms - ready_ms
            message = message.expiring(message.expires_ms - skipped_ms)
        executor.deliveries.after_delay(name, queue, ready_ms, message)

    def _remove_from_delayed(self, queue: Queue, due_ms: int, message: Message) -> None:
        """Remove a message from the queue's delayed messages."""
        queue.undo_delay(due_ms, message)  # the inverse of `queue.delay`
        self._record_undo(queue.delay, due_ms, message)

    def _record_undo(self, *undo: object) -> None:
        """Record the call that undoes a change, if a transaction is running."""
        if self._executor.journal is not None:
            self._executor.journal.append(undo)


def _not_indexed(queue: Queue, ids: list[int]) -> list[int]:
    """Return, in ascending order, the ids that may belong to plain messages."""
    return sorted(message_id for message_id in ids if queue.indexed(message_id) is None)
