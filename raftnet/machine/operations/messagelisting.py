"""LIST_MESSAGES and WAITERS, which only read (protocol.md, Listing messages).

A page examines a bounded number of messages, whether or not they match, and says where the next
page continues. The other rules are those of queueoperations.py.
"""

from collections.abc import Iterator
from heapq import merge
from itertools import islice
from typing import TYPE_CHECKING

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.leases import Lease, Leases
from raftnet.machine.contents.message import Message, Waiting
from raftnet.machine.contents.queue import Queue
from raftnet.machine.operations.handlers import (
    LIMIT,
    MALFORMED,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    handles,
)
from raftnet.machine.paging.page import Body
from raftnet.wire import commands, listings
from raftnet.wire.listings import DELAYED, START, Counts, Position, Query, State, Waiter
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event, Reason

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_READY, _SCHEDULED, _RETRYING, _LEASED, _BEHIND, _WAITING = map(int, State)
_BYTES_PER_WORK = 1_024
# A search also finds the reasons that have no text.
_REASON_WORDS: dict[int, bytes] = {
    Reason.LEASE_EXPIRED: b"lease expired",
    Reason.TTL_EXPIRED: b"ttl expired",
    Reason.OVERFLOW: b"overflow",
}

# State, place, priority, the message (its body if it is plain), and its due time or its lease.
Found = tuple[int, int, int, Body | Message, int | Lease]


class MessageListing:
    """The handlers of these commands."""

    __slots__ = ("_executor",)

    def __init__(self, executor: "Executor") -> None:
        self._executor = executor

    @handles(Operation.LIST_MESSAGES)
    def _prepare_list(self, command: bytes) -> Prepared:
        query = listings.decode_list_messages(command)
        if _tells_waiting(query) and self._executor.state_version < listings.WAITING_SINCE:
            return MALFORMED, b""  # as on older nodes
        return self._limited(query.limit, (self._list, query.queue, query))

    @handles(Operation.WAITERS)
    def _prepare_waiters(self, command: bytes) -> Prepared:
        name, limit = commands.decode_peek(command)
        return self._limited(limit, (self._waiters, name, limit))

    def _limited(self, limit: int, action: tuple) -> Prepared:
        if not 1 <= limit <= self._executor.config.shown_count_max:
            return LIMIT, b"limit: 1 to shown_count_max"
        return OK, action

    def _begin(self, name: bytes) -> Queue | None:
        """Count a listing, and return its queue. Returns None if the request has too many."""
        executor = self._executor
        if not executor.listings:
            return None
        executor.listings -= 1
        return executor.queues.by_name.get(name) or executor.queues.forgotten  # always empty

    def _finish(self, payload: bytes) -> Result:
        if len(payload) > self._executor.room:
            return self._executor.no_room()
        self._executor.room -= len(payload)
        return OK, payload

    def _waiters(self, name: bytes, limit: int) -> Result:
        if (queue := self._begin(name)) is None:
            return REPLY_FULL, b""
        waits = islice(queue.waiters.values() if queue.waiters else (), limit)
        return self._finish(
            listings.encode_waiters_result(
                len(queue.waiters or ()),
                [Waiter(wait.consumer, wait.count, wait.lease_ms) for wait in waits],
            )
        )

    def _list(self, name: bytes, query: Query) -> Result:
        if (queue := self._begin(name)) is None:
            return REPLY_FULL, b""
        executor = self._executor
        work, room = executor.config.page_work_max, executor.room - listings.PAGE_BYTES_MAX
        states, limit, text = query.states, query.limit, query.find.lower()
        waiting = queue.released if _tells_waiting(query) else None
        room -= 0 if waiting is None else 8
        rows: list[bytes] = []
        last, following = None, START
        for found in (
            _by_id(queue, query.id)
            if query.id
            else _in_order(queue, executor.leases, query, 1 + (work if text else limit))
        ):
            if last is not None and (work <= 0 or len(rows) == limit):
                following = _position(last)
                break
            what = found[3]
            if waiting and type(what) is Waiting:
                found = (_WAITING, *found[1:])
            body, history = (what.body, what.history) if isinstance(what, Message) else (what, ())
            # `find` is faster than `in`, which first tries to read the text as a number.
            if found[0] & states and (
                not text
                or bytes(body).lower().find(text) >= 0
                or history
                and _has_reason(history, text)
            ):
                row = _encode_row(queue, found, query)
                if len(row) > room:
                    if last is None:
                        return executor.no_room()
                    following = _position(last)
                    break
                room -= len(row)
                rows.append(row)
            work -= 1 + len(body) // _BYTES_PER_WORK + len(history)
            last = found
        page = listings.encode_page(executor.now_ms, counts_of(queue), following, rows, waiting)
        return self._finish(page)


def _tells_waiting(query: Query) -> bool:
    return query.states > listings.ALL_STATES


def counts_of(queue: Queue) -> Counts:
    """Return the number of the queue's messages in each state."""
    return Counts(
        queue.ready(),
        len(queue.delayed or ()) - queue.retrying,
        queue.retrying,
        len(queue.leased or ()),
        queue.behind(),
    )


# --- the messages to examine


def _by_id(queue: Queue, message_id: int) -> list[Found]:
    entry = queue.indexed(message_id)
    if entry is None:
        return [
            (_READY, place, priority, body, 0)
            for place, body, priority in plainbyid.find(queue, [message_id])
        ]
    if isinstance(entry, Lease):
        return [(_LEASED, entry.message.place, entry.message.priority, entry.message, entry)]
    if isinstance(entry, tuple):
        return [_delayed(entry)]
    return [(_BEHIND if queue.is_behind(entry) else _READY, entry.rank, entry.priority, entry, 0)]


def _in_order(queue: Queue, leases: Leases, query: Query, most: int) -> Iterator[Found]:
    """Yield the messages after the query's position. The caller takes at most `most` ready ones."""
    states, (state, number, place, group) = query.states, query.after
    if states & _READY and state <= _READY:
        yield from _ready(queue, query.after, most)
    if states & (DELAYED | _WAITING) and state < _LEASED and queue.delayed:
        first = (number, place + 1) if state & DELAYED else ()
        yield from map(_delayed, queue.delayed.after(first))
    if states & _LEASED and state <= _LEASED and queue.leased:
        lease_of = leases.by_delivery.get
        for delivery in queue.leased.after(number if state == _LEASED else 0):
            lease = lease_of(delivery)
            message = lease.message
            yield _LEASED, message.place, message.priority, message, lease
    if states & _BEHIND and queue.groups:
        for _, rank, message in queue.groups.behind.after(
            (group, place + 1) if state == _BEHIND else ()
        ):
            yield _BEHIND, rank, message.priority, message, 0


def _ready(queue: Queue, after: Position, most: int) -> Iterator[Found]:
    levels = {0: queue, **(queue.levels or {})}
    for priority in sorted(levels, reverse=True):
        if after.state and priority > after.number:
            continue
        level = levels[priority]
        first = after.place + 1 if after.state and priority == after.number else 0
        special = level.special.after((first,)) if level.special else ()
        for place, what in merge(plainbyid.starting_at(level, first, most), special):
            yield _READY, place, priority, what, 0


def _delayed(entry: tuple[int, int, Message]) -> Found:
    due_ms, place, message = entry
    return (
        _RETRYING if was_delivered(message) else _SCHEDULED,
        place,
        message.priority,
        message,
        due_ms,
    )


# --- one message


def _has_reason(history: tuple[Event, ...], text: bytes) -> bool:
    """Return whether a failure reason contains the text, which is in lower case."""
    return any(
        (event.text.lower() or _REASON_WORDS.get(event.reason, b"")).find(text) >= 0
        for event in history
    )


def _position(found: Found) -> Position:
    state, place, priority, what, until = found
    due_ms, delivery = (0, until.delivery) if isinstance(until, Lease) else (until, 0)
    return listings.position_of(
        state, priority, due_ms, delivery, place, what.group if isinstance(what, Message) else b""
    )


def _encode_row(queue: Queue, found: Found, query: Query) -> bytes:
    state, place, priority, what, until = found
    message = queue.message_of((place, what, priority))
    times, consumer = (
        ((until.deadline_ms, until.delivery, until.taken_ms), until.consumer)
        if isinstance(until, Lease)
        else ((until, 0, 0), b"")
    )
    history = message.history[-query.events_max :] if query.events_max else ()
    return listings.encode_row(
        (
            message.id,
            priority,
            message.deliveries,
            message.expires_ms,
            message.origin,
            history,
            bytes(message.body)[: query.body_bytes_max],
        ),
        (message.sent_ms, state, place, len(message.body), *times),
        consumer,
        message.tags,
    )
