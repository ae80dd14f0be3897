"""PURGE and REDRIVE, and their newer forms: they remove messages from a queue without delivering
them. PURGE drops the messages, and REDRIVE moves them to another queue, by default their *origin*,
the queue in which they became dead letters.

Each message that these commands remove or examine counts against `executor.moves`, the number of
messages that one request may move. REDRIVE examines messages from the head of the queue, ten for
each that it may move. REDRIVE_WITH skips *plain* messages, which have only an id and a body, at no
cost, and returns the position at which the next command should continue. Both leave a message where
it is if its original queue is on another shard.

An *item* is a ready message as (place, Message or plain body, priority). Messages are delivered by
highest priority, and then by lowest *place*. A message with *tags* is in a group or is a job. It is
*behind* while it waits for its turn in its group.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command.
`executor.room` is the number of bytes left in the reply. During a transaction, `executor.journal`
collects the calls that undo each change; otherwise it is None. The rules in queueoperations.py
apply here too.
"""

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.eventcounts import PURGED, PURGED_LEASED, count_events
from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Item, Queue
from raftnet.machine.operations import groupsandjobs
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.operations.handlers import (
    LIMIT,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    handles,
)
from raftnet.wire import queuecommands, queueresults
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event, Reason

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_REDRIVEN = int(Reason.REDRIVEN)
_RESULT_BYTES = 16  # the size of the result of PURGE and REDRIVE
_EXAMINED_PER_MOVED = 10  # messages that REDRIVE looks at for each that it may move
_UNLIMITED_BYTES = 1 << 62
_LOOKUP_BY_ID_SINCE = 4  # from this state version, REDRIVE_WITH examines only the given ids

# The arguments of a REDRIVE_WITH: the destination (empty: each message's origin), the limit, the
# (priority, place) after which to start, and the sorted ids (empty: all dead letters).
Choice = tuple[bytes, int, tuple[int, int] | None, list[int]]
_NonPlainItem = tuple[int, Message, int]


class PurgeRedrive:
    """The handlers of PURGE, PURGE_WITH, REDRIVE and REDRIVE_WITH."""

    __slots__ = ("_config", "_deliveries", "_executor")

    def __init__(self, executor: Executor, deliveries: Deliveries) -> None:
        self._executor = executor
        self._config = executor.config
        self._deliveries = deliveries

    # --- decode and check

    @handles(Operation.PURGE)
    def _prepare_purge(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_purge(command)
        return self._checked_purge(name, limit, leased=False)

    @handles(Operation.PURGE_WITH)
    def _prepare_purge_with(self, command: bytes) -> Prepared:
        return self._checked_purge(*queuecommands.decode_purge_with(command))

    def _checked_purge(self, name: bytes, limit: int, leased: bool) -> Prepared:
        """Check the limit, and return the purge or its refusal. With `leased`, it removes leased
        messages too."""
        if not 1 <= limit <= self._config.purge_count_max:
            return LIMIT, b"limit: 1 to purge_count_max"
        return OK, (self._purge, name, (limit, leased))

    @handles(Operation.REDRIVE)
    def _prepare_redrive(self, command: bytes) -> Prepared:
        name, to, limit = queuecommands.decode_redrive(command)
        refusal = self._refusal_of_redrive(name, to, limit)
        if refusal is not None:
            return refusal
        return OK, (self._redrive, name, (to, limit))

    @handles(Operation.REDRIVE_WITH)
    def _prepare_redrive_with(self, command: bytes) -> Prepared:
        name, to, limit, after, ids = queuecommands.decode_redrive_with(command)
        refusal = self._refusal_of_redrive(name, to, limit)
        if refusal is not None:
            return refusal
        # `ids` selects single messages, if it is not empty. There may be at most `limit` of them.
        if len(ids) > limit:
            return LIMIT, b"ids: as many as the limit"
        return OK, (self._redrive_with, name, (to, limit, after, sorted(set(ids))))

    def _refusal_of_redrive(self, name: bytes, to: bytes, limit: int) -> Prepared | None:
        """Return the refusal of a redrive with these arguments, or None if they are valid."""
        # LIMIT is the status for any argument that is not allowed.
        if to == name:
            return LIMIT, b"a queue's dead letters go to another queue"
        if not 1 <= limit <= self._config.redrive_count_max:
            return LIMIT, b"limit: 1 to redrive_count_max"
        return None

    # --- perform

    def _purge(self, name: bytes, arguments: tuple[int, bool]) -> Result:
        """Perform a PURGE. `arguments` is (limit, whether to remove leased messages too). The
        result has the number of removed messages, and the number that are left to remove."""
        executor = self._executor
        # REPLY_FULL also stands for a request that has spent its budget of `moves`.
        if executor.room < _RESULT_BYTES or not executor.moves:
            return REPLY_FULL, b""
        executor.room -= _RESULT_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None:
            return OK, queueresults.encode_purge_result(0, 0)
        limit, includes_leased = arguments
        limit = min(limit, executor.moves)
        # Mark the queue as changed, so that it is dropped afterwards if it is empty.
        executor.touched(name)
        removed = self._remove(name, queue, limit, includes_leased)
        if removed:
            count_events(executor, queue, PURGED, removed)
        executor.moves -= removed
        left = queue.held()
        if not includes_leased:
            left -= len(queue.leased or ())
        return OK, queueresults.encode_purge_result(removed, left)

    def _remove(self, name: bytes, queue: Queue, limit: int, includes_leased: bool) -> int:
        """Remove up to `limit` messages, and return their number.

        The messages that are behind in their groups go first, so that none of them becomes ready
        when another one leaves. Then follow the ready, the delayed and, if asked for, the leased
        messages.

        In a transaction, every removal needs an undo entry in the journal. `remove_behind`,
        `finish` and the other helpers write their own. `take_oldest` and `end_delay` only change
        the queue, so their two loops write the entries here.
        """
        executor = self._executor
        journal = executor.journal
        has_tags = queue.has_tags
        removed = 0
        while removed < limit and queue.groups is not None and queue.groups.behind:
            _, _, message = queue.groups.behind.first()
            executor.groups_and_jobs.remove_behind(queue, message)
            self._fail_job_and_leave_group(name, queue, message, holds_group_turn=False)
            removed += 1
        while removed < limit:
            # This takes the ready message with the lowest place, whatever its priority.
            item = queue.take_oldest()
            if item is None:
                break
            if journal is not None:
                journal.append((queue.put_back, [item]))
            if has_tags:
                self._fail_job_and_leave_group(name, queue, queue.message_of(item))
            removed += 1
        while removed < limit and queue.delayed:
            due_ms, message = queue.end_delay()  # removes the one that is due first
            if journal is not None:
                journal.append((queue.delay, due_ms, message))
            if has_tags:
                # A delayed message holds the turn of its group only if it waits for a retry.
                self._fail_job_and_leave_group(
                    name, queue, message, holds_group_turn=was_delivered(message)
                )
            removed += 1
        while removed < limit and includes_leased and queue.leased:
            lease = executor.leases.by_delivery[queue.leased.first()]
            self._deliveries.finish(lease)  # ends the lease without making the message ready again
            count_events(executor, queue, PURGED_LEASED)
            if has_tags:
                self._fail_job_and_leave_group(name, queue, lease.message)
            removed += 1
        return removed

    def _fail_job_and_leave_group(
        self, name: bytes, queue: Queue, message: Message, holds_group_turn: bool = True
    ) -> None:
        """Store a failure as the result of a purged message, if it is a job. If the message is in a
        group and held the group's turn, pass that turn to the group's next message."""
        self._executor.groups_and_jobs.fail(
            name, queue, message, groupsandjobs.PURGED, is_inside=holds_group_turn
        )

    def _redrive(self, name: bytes, arguments: tuple[bytes, int]) -> Result:
        """Perform a REDRIVE. `arguments` is (destination or b"", limit).

        Messages are taken from the head of the queue, and those that cannot move are put back.
        """
        executor = self._executor
        # REPLY_FULL also stands for a request that has spent its budget of `moves`.
        if executor.room < _RESULT_BYTES or not executor.moves:
            return REPLY_FULL, b""
        executor.room -= _RESULT_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None:
            return OK, queueresults.encode_redrive_result(0, 0)
        to, limit = arguments
        # Mark the queue as changed, so that it is dropped afterwards if it is empty.
        executor.touched(name)
        examined: list[Item] = []
        staying: list[Item] = []
        moving: list[tuple[bytes, Item]] = []
        for _ in range(min(limit * _EXAMINED_PER_MOVED, executor.moves)):
            items, _ = queue.take_mixed(1, _UNLIMITED_BYTES)  # the next ready message, in any form
            if not items:
                break
            examined += items
            destination = _destination(items[0], name, to)
            if destination and executor.shards.owns(destination):
                moving.append((destination, items[0]))
                if len(moving) == limit:
                    break
            else:
                staying += items
        executor.moves -= len(examined)
        queue.put_back(staying)
        if executor.journal is not None:
            # The journal is undone in reverse: take the staying ones out, then put all back.
            executor.journal.append((queue.put_back, examined))
            executor.journal.append((queue.take_mixed, len(staying), _UNLIMITED_BYTES))
        self._add_to_destinations(name, queue, moving)
        return OK, queueresults.encode_redrive_result(len(moving), queue.ready())

    def _redrive_with(self, name: bytes, choice: Choice) -> Result:
        """Perform a REDRIVE_WITH.

        `choice` is (destination, limit, position after which to start, ids). Without ids, all dead
        letters are chosen. The result has the number of moved messages, the number that are still
        ready, and the position at which to continue.
        """
        executor = self._executor
        to, _, after, ids = choice  # `to` is the destination, or b"" for each message's origin
        queue = executor.queues.by_name.get(name)
        # REPLY_FULL also stands for a request whose budget of `moves` is too small. With a
        # destination, the budget must cover all ids, because plain messages are moved in one step.
        if not executor.moves or (to and executor.moves < len(ids)):
            return REPLY_FULL, b""
        selected: list[_NonPlainItem] = []
        next_position = b""
        if queue is not None:
            selected, next_position = self._select(name, queue, choice)
        size = _RESULT_BYTES + 1 + len(next_position)  # one byte has the position's length
        if size > executor.room:
            return REPLY_FULL, b""
        executor.room -= size
        if queue is None:
            return OK, queueresults.encode_redrive_with_result(0, 0, b"")
        # Mark the queue as changed, so that it is dropped afterwards if it is empty.
        executor.touched(name)
        journal = executor.journal
        for place, message, priority in selected:
            queue.remove(message)
            if journal is not None:
                journal.append((queue.put, place, message, priority))
        items: Sequence[Item] = selected
        if to and ids and after is None:
            # Plain messages have no origin, so they move only by id and to a given destination. The
            # first command, which has no position yet, moves them all.
            plain = plainbyid.take_out(queue, ids)
            executor.moves = max(0, executor.moves - len(plain))
            if journal is not None:
                journal.append((plainbyid.put_back, queue, plain))
            # In the order of delivery: the highest priority first, then by place.
            items = sorted([*selected, *plain], key=lambda item: (-item[2], item[0]))
        self._add_to_destinations(
            name, queue, [(_destination(item, name, to), item) for item in items]
        )
        return OK, queueresults.encode_redrive_with_result(len(items), queue.ready(), next_position)

    def _select(
        self, name: bytes, queue: Queue, choice: Choice
    ) -> tuple[list[_NonPlainItem], bytes]:
        """Select the messages that a REDRIVE_WITH moves, among those that are not plain.

        `choice` is (destination, limit, position after which to start, ids). Returns the items, and
        the position at which to continue, which is b"" if all were examined.
        """
        executor = self._executor
        to, limit, after, ids = choice
        wanted_ids = frozenset(ids)
        candidates: Iterable[Message]
        if ids and executor.state_version >= _LOOKUP_BY_ID_SINCE:
            candidates = _ready_by_id(queue, ids, after)
        else:
            # All ready messages that are not plain and follow the position `after`. Despite its
            # name, this method has nothing to do with groups.
            candidates = queue.special_behind(after)

        selected: list[_NonPlainItem] = []
        previous = None
        for message in candidates:
            # Stop when the request's budget of moves is spent, or the limit is reached. The
            # position to return is that of the last examined message, so one must have been
            # examined.
            if previous is not None and (not executor.moves or len(selected) == limit):
                return selected, queuecommands.encode_position(previous.priority, previous.place)
            executor.moves -= 1
            previous = message
            if wanted_ids:
                if message.id not in wanted_ids:
                    continue
            elif not message.origin:  # without ids, only dead letters move
                continue
            destination = to or message.origin
            if destination not in (b"", name) and executor.shards.owns(destination):
                selected.append((message.place, message, message.priority))
        return selected, b""

    def _add_to_destinations(
        self, name: bytes, queue: Queue, moving: list[tuple[bytes, Item]]
    ) -> None:
        """Add messages that were removed from `queue` to their destinations, each with a REDRIVEN
        event in its history. `moving` has (destination, item) for each message."""
        executor = self._executor
        if moving:
            count_events(executor, queue, _REDRIVEN, len(moving))
        for destination, item in moving:
            message = queue.message_of(item)
            if message.tags:
                # The message leaves this queue unfinished. So it leaves its group here, and if it
                # is a job, its result under this queue's name becomes a failure.
                executor.groups_and_jobs.fail(name, queue, message, groupsandjobs.MOVED)
            event = Event(
                taken_ms=0,  # no lease is involved
                ended_ms=executor.now_ms,
                index=executor.index,
                deliveries=message.deliveries,
                reason=_REDRIVEN,
                consumer=b"",
                text=b"",
            )
            # This adds the message to the destination, which it creates if necessary. In a
            # transaction, it writes the undo entries for the added message. The message gets a new
            # place, and loses its origin and its delivery count.
            self._deliveries.send_back(destination, message, event)


def _ready_by_id(queue: Queue, ids: list[int], after: tuple[int, int] | None) -> list[Message]:
    """Look up the ready messages with these ids, except plain ones, and return them in the order of
    delivery. If `after` is a (priority, place), return only those that come after it."""
    # `indexed` looks a message up by id. It returns a Message only if the message is ready and not
    # plain, or is behind, which does not count as ready. The priority is negated, so that the
    # highest sorts first.
    ordered = sorted(
        (-entry.priority, entry.place, entry)
        for entry in map(queue.indexed, ids)
        if isinstance(entry, Message) and not queue.is_behind(entry)
    )
    if after is None:
        return [message for _, _, message in ordered]
    after_priority, after_place = after
    return [
        message
        for negated_priority, place, message in ordered
        if (negated_priority, place) > (-after_priority, after_place)
    ]


def _destination(item: Item, name: bytes, to: bytes) -> bytes:
    """Return the queue to which a message of the queue `name` is redriven: `to`, or else its
    origin. Returns b"" if the message stays."""
    _, message, _ = item
    destination = to
    if not to and isinstance(message, Message):
        destination = message.origin
    if destination == name:
        return b""
    return destination
