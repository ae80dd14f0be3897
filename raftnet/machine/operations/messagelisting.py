"""LIST_MESSAGES and WAITERS, which only read (protocol.md, Listing messages).

A page examines a bounded number of messages, whether or not they match, and returns the *position*
after which the next page continues. States are bits, and a query selects them with a mask. A
message is BEHIND while it waits for its turn in its group. It is WAITING if a consumer released it
with a delay; unless the query asks for that state, it is reported as RETRYING.

A *plain* message is stored as only its id and body. A message's *place* is the number that orders
it in its queue. A `Found` is one message to examine: (state, place, priority, Message or plain
body, detail). The detail is the due time if it is delayed, the Lease if it is leased, and otherwise
0.

A `_prepare` method checks a command. It returns (OK, (function, name, argument)), with which the
executor then calls `function(name, argument)`, or else (status, text) to refuse the command.
`executor.room` is the number of bytes left in the reply. The rules in queueoperations.py apply here
too.
"""

from collections.abc import Iterable, Iterator
from heapq import merge
from itertools import accumulate, chain, islice, pairwise, repeat
from typing import TYPE_CHECKING

from raftnet.machine.contents import plainbyid
from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.leases import Lease, Leases
from raftnet.machine.contents.message import Message, Waiting
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.senttimes import Finder
from raftnet.machine.operations.handlers import (
    LIMIT,
    MALFORMED,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    handles,
)
from raftnet.machine.paging.page import Body, PagedBody, read_first
from raftnet.wire import commands, listings
from raftnet.wire.listings import DELAYED, START, Counts, Position, Query, State, Waiter
from raftnet.wire.operations import Operation
from raftnet.wire.queueresults import Event

if TYPE_CHECKING:
    from raftnet.machine.executor import Executor

_READY, _SCHEDULED, _RETRYING, _LEASED, _BEHIND, _WAITING = map(int, State)
_BYTES_PER_WORK = 1_024  # examining this many bytes of a body counts as examining one message
_WAITING_COUNT_BYTES = 8  # at the end of a page, if the query asks for WAITING

Found = tuple[int, int, int, Body | Message, int | Lease]


class MessageListing:
    """The handlers of LIST_MESSAGES and WAITERS."""

    __slots__ = ("_executor",)

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    @handles(Operation.LIST_MESSAGES)
    def _prepare_list(self, command: bytes) -> Prepared:
        query = listings.decode_list_messages(command)
        if _asks_for_waiting(query) and self._executor.state_version < listings.WAITING_SINCE:
            return MALFORMED, b""  # older nodes do not know this state, and all must reply alike
        return self._check_limit(query.limit, (self._list, query.queue, query))

    @handles(Operation.WAITERS)
    def _prepare_waiters(self, command: bytes) -> Prepared:
        name, limit = commands.decode_peek(command)
        return self._check_limit(limit, (self._waiters, name, limit))

    def _check_limit(self, limit: int, action: tuple) -> Prepared:
        """Accept the command with this action, or refuse it if its limit is out of range."""
        if not 1 <= limit <= self._executor.config.shown_count_max:
            return LIMIT, b"limit: 1 to shown_count_max"
        return OK, action

    def _begin_listing(self, name: bytes) -> Queue | None:
        """Use up one of the listings that a request may make, and return the queue to list.

        Returns None if the request has no listing left, and an empty queue if the name is unknown.
        """
        executor = self._executor
        if not executor.listings:  # the number of listings left
            return None
        executor.listings -= 1
        empty_queue = executor.queues.forgotten  # one shared Queue that never holds anything
        return executor.queues.by_name.get(name) or empty_queue

    def _finish(self, payload: bytes) -> Result:
        """Return the payload as the result, or a refusal if it does not fit into the reply."""
        if len(payload) > self._executor.room:
            return self._executor.no_room()
        self._executor.room -= len(payload)
        return OK, payload

    def _waiters(self, name: bytes, limit: int) -> Result:
        """Perform a WAITERS: return the number of waiting consumers, and the first `limit`."""
        queue = self._begin_listing(name)
        if queue is None:  # the request has made as many listings as it may
            return REPLY_FULL, b""
        total = 0
        shown = []
        if queue.waiters:
            total = len(queue.waiters)
            for wait in islice(queue.waiters.values(), limit):
                # `count` is the number of messages that the consumer asks for.
                shown.append(Waiter(wait.consumer, wait.count, wait.lease_ms))
        return self._finish(listings.encode_waiters_result(total, shown))

    def _list(self, name: bytes, query: Query) -> Result:
        """Perform a LIST_MESSAGES: return one page of the messages that match the query.

        The page ends when it reaches the query's limit, the limit on work, or the size of the
        reply.
        """
        queue = self._begin_listing(name)
        if queue is None:  # the request has made as many listings as it may
            return REPLY_FULL, b""
        executor = self._executor
        work_left = executor.config.page_work_max
        # Reserve the most bytes that a page can take apart from its rows.
        room = executor.room - listings.PAGE_BYTES_MAX
        states = query.states
        limit = query.limit
        text = query.find.lower()
        waiting_count = None
        if _asks_for_waiting(query):
            waiting_count = queue.released  # the number of WAITING messages
            room -= _WAITING_COUNT_BYTES

        candidates: Iterable[Found]
        if query.id:
            candidates = _by_id(queue, query.id)
        else:
            examined_max = work_left if text else limit
            # One more message shows whether another page follows.
            candidates = _in_order(queue, executor.leases, query, examined_max + 1)

        rows: list[bytes] = []
        last_examined = None
        if states & _READY and not (text or query.id):
            first = list(islice(candidates, limit))
            rows = _plain_rows(queue, first, query, room, work_left)
            if rows:  # the loop only has to see whether another page follows
                last_examined = first[-1]
            else:
                candidates = chain(first, candidates)
        continue_after = START  # the empty position; in a result, it means that no page follows
        for found in candidates:
            if last_examined is not None and (work_left <= 0 or len(rows) == limit):
                continue_after = _position(last_examined)
                break
            message = found[3]  # a Message, or a plain body
            if waiting_count and type(message) is Waiting:
                found = (_WAITING, *found[1:])  # replace its state
            if isinstance(message, Message):
                body, history = message.body, message.history
            else:
                body, history = message, ()
            # The state must be wanted, and the text must be in the body or in a failure reason.
            # (`bytes.find` is faster than the operator `in`.)
            if found[0] & states and (
                not text
                or bytes(body).lower().find(text) >= 0
                or (history and _has_reason(history, text))
            ):
                row = _encode_row(queue, found, query)
                if len(row) > room:
                    if last_examined is None:
                        return executor.no_room()
                    continue_after = _position(last_examined)
                    break
                room -= len(row)
                rows.append(row)
            # Count one unit of work for the message, each KiB of its body, and each event of its
            # history.
            work_left -= 1 + len(body) // _BYTES_PER_WORK + len(history)
            last_examined = found
        page = listings.encode_page(
            executor.now_ms, counts_of(queue), continue_after, rows, waiting_count
        )
        return self._finish(page)


def _asks_for_waiting(query: Query) -> bool:
    """Return whether the query wants WAITING reported as a state of its own. It says so with a bit
    above those of ALL_STATES."""
    return query.states > listings.ALL_STATES


def counts_of(queue: Queue) -> Counts:
    """Return the number of the queue's messages in each state."""
    return Counts(
        queue.ready(),
        len(queue.delayed or ()) - queue.retrying,  # scheduled: delayed, and never delivered
        queue.retrying,
        len(queue.leased or ()),
        queue.behind(),
    )


# --- the messages to examine


def _by_id(queue: Queue, message_id: int) -> list[Found]:
    """Return a list of the one message with this id, or [] if the queue does not have it."""
    entry = queue.indexed(message_id)
    if entry is None:  # plain messages are not in the index
        return [
            (_READY, place, priority, body, 0)
            for place, body, priority in plainbyid.find(queue, [message_id])
        ]
    if isinstance(entry, Lease):
        return [(_LEASED, entry.message.place, entry.message.priority, entry.message, entry)]
    if isinstance(entry, tuple):  # a delayed message
        return [_delayed(entry)]
    # Messages that are behind are listed by their *rank*, their order within the group. The rank
    # equals the place, except that a message that came back from a batch keeps its old rank.
    if queue.is_behind(entry):
        return [(_BEHIND, entry.rank, entry.priority, entry, 0)]
    return [(_READY, entry.rank, entry.priority, entry, 0)]


def _in_order(queue: Queue, leases: Leases, query: Query, most: int) -> Iterator[Found]:
    """Yield the messages after the query's position, in the order of a listing.

    That order is ready, delayed, leased, behind. A delayed message is SCHEDULED, RETRYING or
    WAITING. States that the query does not select are skipped.

    Only `most` plain messages are read from each priority. A caller that takes more than `most`
    messages would therefore miss some.
    """
    wanted = query.states
    # The last message of the previous page. `number` is its priority if it was ready, its due time
    # if delayed, and the number of its lease if leased. The values of the states rise in the order
    # of the listing.
    last_state, number, place, group = query.after
    if wanted & _READY and last_state <= _READY:
        yield from _ready(queue, query.after, most)
    # DELAYED is the mask SCHEDULED | RETRYING.
    if wanted & (DELAYED | _WAITING) and last_state < _LEASED and queue.delayed:
        start: tuple[int | bytes, ...] = ()
        # Delayed messages are sorted by (due time, place).
        if last_state & DELAYED:
            start = (number, place + 1)
        yield from map(_delayed, queue.delayed.after(start))
    if wanted & _LEASED and last_state <= _LEASED and queue.leased:
        lease_of = leases.by_delivery.get
        last_delivery = 0
        if last_state == _LEASED:
            last_delivery = number
        for delivery in queue.leased.after(last_delivery):
            lease = lease_of(delivery)
            message = lease.message
            yield _LEASED, message.place, message.priority, message, lease
    if wanted & _BEHIND and queue.groups:
        start = ()
        # These messages are sorted by group, and then by their *rank* within the group. For such a
        # message, the position has the rank in `place`.
        if last_state == _BEHIND:
            start = (group, place + 1)
        for _, rank, message in queue.groups.behind.after(start):
            yield _BEHIND, rank, message.priority, message, 0


def _ready(queue: Queue, after: Position, most: int) -> Iterator[Found]:
    """Yield the ready messages after a position, in the order of delivery.

    At most `most` plain messages are read from each priority, so the caller must not take more than
    `most` messages.
    """
    levels = {0: queue, **(queue.levels or {})}  # by priority; the queue itself holds priority 0
    for priority in sorted(levels, reverse=True):
        first_place = 0
        # `after` is the previous page's last message, or has the state 0 on the first page. For a
        # ready message, `after.number` is its priority.
        if after.state:
            if priority > after.number:
                continue
            if priority == after.number:
                first_place = after.place + 1
        level = levels[priority]
        # Merge the plain messages with the others, which are sorted (place, Message) pairs. A plain
        # message's id is also its place.
        special = level.special.after((first_place,)) if level.special else ()
        for place, message in merge(plainbyid.starting_at(level, first_place, most), special):
            yield _READY, place, priority, message, 0


def _delayed(entry: tuple[int, int, Message]) -> Found:
    """Convert an entry of `Queue.delayed` to a Found. A message that was delivered before is
    RETRYING, and any other is SCHEDULED."""
    due_ms, place, message = entry
    if was_delivered(message):
        return _RETRYING, place, message.priority, message, due_ms
    return _SCHEDULED, place, message.priority, message, due_ms


def _plain_rows(
    queue: Queue, candidates: list[Found], query: Query, room: int, work_max: int
) -> list[bytes]:
    """Return the rows of all candidates, faster than `_encode_row` does. Return [] unless all are
    plain, and certainly fit into the page without a cut."""
    if not candidates:
        return []
    _, ids, priorities, stored, _ = zip(*candidates, strict=True)
    if not {bytes, PagedBody}.issuperset(map(type, stored)):
        return []
    # Within this size, the bodies cannot exceed the limit on work either.
    size_max = min(room, (work_max - len(stored)) * _BYTES_PER_WORK)
    if len(stored[0]) > min(query.body_bytes_max, size_max // len(stored)):
        return []  # the others are probably too large too, so do not read them in vain
    sizes, pieces = read_first(list(stored), size_max, listings.PLAIN_ROW_BYTES)
    if len(sizes) < len(stored) or max(sizes) > query.body_bytes_max:
        return []
    data = b"".join(pieces)
    bodies = [data[start:end] for start, end in pairwise(accumulate(sizes, initial=0))]
    if any(priorities):
        sent_times = map(queue.sent_ms, ids, priorities)
    else:
        sent_times = map(Finder().time_of, repeat(queue.sent), ids)
    return listings.encode_plain_rows(zip(ids, priorities, sent_times, bodies, strict=True))


# --- one message


def _has_reason(history: tuple[Event, ...], search_text: bytes) -> bool:
    """Return whether `search_text`, which is in lower case, occurs in any event of the history.

    An event is searched by its `text`. If that is empty, the standard phrase for its `reason` code
    is searched instead, such as "lease expired".
    """
    return any(
        (event.text.lower() or listings.REASON_WORDS.get(event.reason, b"")).find(search_text) >= 0
        for event in history
    )


def _position(found: Found) -> Position:
    """Return the position with which the next page continues after this message."""
    state, place, priority, message, due_or_lease = found
    if isinstance(due_or_lease, Lease):
        due_ms, delivery = 0, due_or_lease.delivery
    else:
        due_ms, delivery = due_or_lease, 0
    group = b""
    if isinstance(message, Message):
        group = message.group
    return listings.position_of(state, priority, due_ms, delivery, place, group)


def _encode_row(queue: Queue, found: Found, query: Query) -> bytes:
    """Encode one message of a page, with as much of its body and history as the query wants."""
    state, place, priority, message_or_body, due_or_lease = found
    message = queue.message_of((place, message_or_body, priority))
    # `timing` is (lease deadline or due time, delivery number, start of the lease).
    if isinstance(due_or_lease, Lease):
        timing = (due_or_lease.deadline_ms, due_or_lease.delivery, due_or_lease.taken_ms)
        consumer = due_or_lease.consumer
    else:
        timing = (due_or_lease, 0, 0)
        consumer = b""
    history: tuple[Event, ...] = ()
    if query.events_max:
        history = message.history[-query.events_max :]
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
        (message.sent_ms, state, place, len(message.body), *timing),
        consumer,
        message.tags,
    )
