"""PURGE and REDRIVE, and their newer forms: messages leave a queue without being delivered, for
good or to another queue.

Rules: as in queueoperations.py. What they remove or look at counts against what a request may move.
REDRIVE looks at the messages from the head on, ten for each that it may move. REDRIVE_WITH passes
over those that were only enqueued, at no cost, and says where the next one is to go on.
Both leave a message where it is if its original queue is on another shard.
"""

from collections.abc import Sequence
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
_MOVED_BYTES = 16  # the result of PURGE and REDRIVE
_PASSED_PER_MOVED = 10  # messages that REDRIVE looks at for each that it may move
_NO_ROOM_LIMIT = 1 << 62
_INDEXED_SINCE = 4  # from this state version, REDRIVE_WITH examines only the given ids

# Of a REDRIVE_WITH: where to, limit, (priority, place) behind which to look, ids in their order.
Choice = tuple[bytes, int, tuple[int, int] | None, list[int]]
_Found = tuple[int, Message, int]  # an Item that is not plain


class PurgeRedrive:
    """The handlers of these commands."""

    __slots__ = ("_config", "_deliveries", "_executor")

    def __init__(self, executor: "Executor", deliveries: Deliveries) -> None:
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
        if not 1 <= limit <= self._config.purge_count_max:
            return LIMIT, b"limit: 1 to purge_count_max"
        return OK, (self._purge, name, (limit, leased))

    @handles(Operation.REDRIVE)
    def _prepare_redrive(self, command: bytes) -> Prepared:
        name, to, limit = queuecommands.decode_redrive(command)
        return self._checked_redrive(name, to, limit) or (OK, (self._redrive, name, (to, limit)))

    @handles(Operation.REDRIVE_WITH)
    def _prepare_redrive_with(self, command: bytes) -> Prepared:
        name, to, limit, after, ids = queuecommands.decode_redrive_with(command)
        refused = self._checked_redrive(name, to, limit)
        if refused is None and len(ids) > limit:
            refused = LIMIT, b"ids: as many as the limit"
        return refused or (OK, (self._redrive_with, name, (to, limit, after, sorted(set(ids)))))

    def _checked_redrive(self, name: bytes, to: bytes, limit: int) -> Prepared | None:
        if to == name:
            return LIMIT, b"a queue's dead letters go to another queue"
        if not 1 <= limit <= self._config.redrive_count_max:
            return LIMIT, b"limit: 1 to redrive_count_max"
        return None

    # --- perform

    def _purge(self, name: bytes, what: tuple[int, bool]) -> Result:
        executor = self._executor
        if executor.room < _MOVED_BYTES or not executor.moves:
            return REPLY_FULL, b""
        executor.room -= _MOVED_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None:
            return OK, queueresults.encode_purge_result(0, 0)
        limit, leased = min(what[0], executor.moves), what[1]
        executor.touched(name)
        removed = self._remove(name, queue, limit, leased)
        if removed:
            count_events(executor, queue, PURGED, removed)
        executor.moves -= removed
        left = queue.held() - (0 if leased else len(queue.leased or ()))
        return OK, queueresults.encode_purge_result(removed, left)

    def _remove(self, name: bytes, queue: Queue, limit: int, leased: bool) -> int:
        """Remove up to `limit` messages, and return their number. Those that are behind go first,
        so that none is let in."""
        executor = self._executor
        journal, has_tags = executor.journal, queue.has_tags
        removed = 0
        while removed < limit and queue.groups is not None and queue.groups.behind:
            message = queue.groups.behind.first()[2]
            executor.groups_and_jobs.remove_behind(queue, message)
            self._purged(name, queue, message, is_inside=False)
            removed += 1
        while removed < limit and (item := queue.take_oldest()) is not None:
            if journal is not None:
                journal.append((queue.put_back, [item]))
            if has_tags:
                self._purged(name, queue, queue.message_of(item))
            removed += 1
        while removed < limit and queue.delayed:
            due_ms, message = queue.end_delay()
            if journal is not None:
                journal.append((queue.delay, due_ms, message))
            if has_tags:
                self._purged(name, queue, message, was_delivered(message))
            removed += 1
        while removed < limit and leased and queue.leased:
            lease = executor.leases.by_delivery[queue.leased.first()]
            self._deliveries.finish(lease)
            count_events(executor, queue, PURGED_LEASED)
            if has_tags:
                self._purged(name, queue, lease.message)
            removed += 1
        return removed

    def _purged(self, name: bytes, queue: Queue, message: Message, is_inside: bool = True) -> None:
        self._executor.groups_and_jobs.fail(
            name, queue, message, groupsandjobs.PURGED, is_inside=is_inside
        )

    def _redrive(self, name: bytes, what: tuple[bytes, int]) -> Result:
        executor = self._executor
        if executor.room < _MOVED_BYTES or not executor.moves:
            return REPLY_FULL, b""
        executor.room -= _MOVED_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None:
            return OK, queueresults.encode_redrive_result(0, 0)
        to, limit = what
        executor.touched(name)
        passed: list[Item] = []
        stay: list[Item] = []
        moving: list[tuple[bytes, Item]] = []
        for _ in range(min(limit * _PASSED_PER_MOVED, executor.moves)):
            items, _ = queue.take_mixed(1, _NO_ROOM_LIMIT)
            if not items:
                break
            passed += items
            destination = _destination(items[0], name, to)
            if destination and executor.shards.owns(destination):
                moving.append((destination, items[0]))
                if len(moving) == limit:
                    break
            else:
                stay += items
        executor.moves -= len(passed)
        queue.put_back(stay)
        if executor.journal is not None:
            executor.journal.append((queue.put_back, passed))
            executor.journal.append((queue.take_mixed, len(stay), _NO_ROOM_LIMIT))
        self._send_back(name, queue, moving)
        return OK, queueresults.encode_redrive_result(len(moving), queue.ready())

    def _redrive_with(self, name: bytes, choice: Choice) -> Result:
        executor = self._executor
        to, _, after, ids = choice
        queue = executor.queues.by_name.get(name)
        if not executor.moves or to and executor.moves < len(ids):
            return REPLY_FULL, b""
        found: list[_Found] = []
        following = b""
        if queue is not None:
            found, following = self._look(name, queue, choice)
        size = _MOVED_BYTES + 1 + len(following)
        if size > executor.room:
            return REPLY_FULL, b""
        executor.room -= size
        if queue is None:
            return OK, queueresults.encode_redrive_with_result(0, 0, b"")
        executor.touched(name)
        journal = executor.journal
        for place, message, priority in found:
            queue.remove(message)
            if journal is not None:
                journal.append((queue.put, place, message, priority))
        items: Sequence[Item] = found
        if to and ids and after is None:
            plain = plainbyid.take_out(queue, ids)
            executor.moves = max(0, executor.moves - len(plain))
            if journal is not None:
                journal.append((plainbyid.put_back, queue, plain))
            items = sorted([*found, *plain], key=lambda item: (-item[2], item[0]))
        self._send_back(name, queue, [(_destination(item, name, to), item) for item in items])
        return OK, queueresults.encode_redrive_with_result(len(items), queue.ready(), following)

    def _look(self, name: bytes, queue: Queue, choice: Choice) -> tuple[list[_Found], bytes]:
        """The messages that are to go, of those that are not plain; and where to go on, empty where
        nothing is left to look at."""
        executor = self._executor
        to, limit, after, ids = choice
        wanted = frozenset(ids)
        found: list[_Found] = []
        last = None
        is_indexed = ids and executor.state_version >= _INDEXED_SINCE
        for message in _chosen(queue, ids, after) if is_indexed else queue.special_behind(after):
            if last is not None and (not executor.moves or len(found) == limit):
                return found, queuecommands.encode_position(last.priority, last.place)
            executor.moves -= 1
            last = message
            if wanted and message.id not in wanted or not wanted and not message.origin:
                continue
            destination = to or message.origin
            if destination not in (b"", name) and executor.shards.owns(destination):
                found.append((message.place, message, message.priority))
        return found, b""

    def _send_back(self, name: bytes, queue: Queue, moving: list[tuple[bytes, Item]]) -> None:
        executor = self._executor
        if moving:
            count_events(executor, queue, _REDRIVEN, len(moving))
        for destination, item in moving:
            message = queue.message_of(item)
            if message.tags:
                executor.groups_and_jobs.fail(name, queue, message, groupsandjobs.MOVED)
            self._deliveries.send_back(
                destination,
                message,
                Event(0, executor.now_ms, executor.index, message.deliveries, _REDRIVEN, b"", b""),
            )


def _chosen(queue: Queue, ids: list[int], after: tuple[int, int] | None) -> list[Message]:
    """Return those messages of `queue.special_behind(after)` that have one of these ids."""
    found = sorted(
        (-entry.priority, entry.place, entry)
        for entry in map(queue.indexed, ids)
        if isinstance(entry, Message) and not queue.is_behind(entry)
    )
    return [item[2] for item in found if after is None or item[:2] > (-after[0], after[1])]


def _destination(item: Item, name: bytes, to: bytes) -> bytes:
    """Where a message of the queue `name` is sent back to; empty: it stays."""
    what = item[1]
    destination = to or (what.origin if isinstance(what, Message) else b"")
    return b"" if destination == name else destination
