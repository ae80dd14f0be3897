"""The section of a snapshot with all messages that are not ready and plain.

Rules: as in sections.py. Queues are in order of their names. Each has its leased messages by
delivery, the delayed ones by due time, the ready ones by priority and place, and those that wait
for their turn by group and rank. Ready messages are compared with the plain ones of their
priority, which were loaded before, in one pass along both. An item ends with the enqueue time
(since version 3 of the replicated state) and the tags (since version 4), and may have the marks of
a RECEIVE (since version 5). A flag stands for the history WAITED (since version 7). If the snapshot
refers to pages, each queue begins with its compact messages (expiring.py), in packed items.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator
from itertools import chain, islice

from raftnet.errors import MalformedError
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents.expiring import ExpiringSet
from raftnet.machine.contents.groups import Groups, was_delivered
from raftnet.machine.contents.history import WAITED, History, pack, shared
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message, Waiting, later
from raftnet.machine.contents.queue import Level, Queue
from raftnet.machine.machinestate import MachineState
from raftnet.machine.paging.page import Body
from raftnet.machine.snapshot.bodies import REFERENCE, BodyReader, BodyWriter
from raftnet.machine.snapshot.queuesections import JOBS_SINCE, RECEIVE_SINCE, check_may_hold_back
from raftnet.machine.snapshot.sectionitems import (PIECE_BYTES, ROWS_MAX, ascending, name_item,
                                                   packed_item, take, take_name, take_packed,
                                                   take_text)
from raftnet.wire.listings import WAITING_SINCE
from raftnet.wire.operations import BEGUN_WORK_SINCE, Operation
from raftnet.wire.queueresults import Event, Reason, encode_history, take_history
from raftnet.wire.slots import COUNTER_MASK, first_delivery

# Where it is, place, id, priority, deliveries, expiry, due or deadline, delivery (1 for a waiting
# message), taken; then consumer, origin, history and the bytes.
_MESSAGE = struct.Struct(">BQQBIQQQQ")
# The same for a ready message that has only a time to live, after "where": place, id, priority,
# deliveries, expiry; the fields that must be zero; the length of the bytes.
_EXPIRING = struct.Struct(">QQBIQ27sI")
_ZEROS = bytes(27)
_U32 = struct.Struct(">I")
_SENT = _KEEP = struct.Struct(">Q")
_TAGGED, _MARKED = 1, 2     # the flags that say what follows
_WAITED = 4                 # the flag for the history WAITED
_MARKS = struct.Struct(">QQ")       # Message.receipt, Message.turn
SENT_SINCE = 3          # the version of the replicated state
_RELEASE_SINCE, _REJECT_SINCE = Operation.RELEASE.row.since, Operation.REJECT.row.since
_COMPACT, _LEASED, _DELAYED, _READY, _BEHIND = range(5)     # where a message is, in this order
_REASONS = frozenset(map(int, Reason))
_TEXTS_MAX = 1_000      # different tags that are remembered while loading
_RUN_PLACES = 4_096     # of plain messages that are passed at a time


def message_items(machine: MachineState, bodies: BodyWriter) -> Iterator[bytes]:
    """Yield all messages that are not both ready and plain."""
    executor, version = machine.executor, machine.state_version

    def item(head: bytes, where: int, message: Message, until_ms: int = 0, delivery: int = 0,
             taken_ms: int = 0, consumer: bytes = b"") -> bytes:
        length, body = bodies.encode(message.body)
        texts = (name_item(consumer) + name_item(message.origin) + encode_history(message.history)
                 if consumer or message.origin or message.events else b"\0\0\0")
        return b"".join((
            head, _MESSAGE.pack(where, message.place, message.id, message.priority,
                                message.deliveries, message.expires_ms, until_ms, delivery,
                                taken_ms), texts,
            _U32.pack(length), body, _SENT.pack(message.sent_ms) if version >= SENT_SINCE else b"",
            b"" if version < JOBS_SINCE
            else _flagged(message) if message.receipt or message.turn or message.events == WAITED
            else b"\1" + message.tags if message.tags else b"\0"))

    by_name = executor.queues.by_name
    for name in sorted(by_name):
        queue = by_name[name]
        head = name_item(name)
        ready = []
        for priority, level in ((0, queue), *sorted((queue.levels or {}).items())):
            if bodies.refers and type(level.special) is ExpiringSet:
                yield from _compact_items(head + bytes((_COMPACT, priority)), level.special, bodies)
                ready.append(level.special.others())
            elif level.special is not None:
                ready.append(level.special)
        for lease in queue.leases(executor.leases):
            yield item(head, _LEASED, lease.message, lease.deadline_ms, lease.delivery,
                       lease.taken_ms, lease.consumer)
        for due_ms, _, message in queue.delayed or ():
            yield item(head, _DELAYED, message, due_ms, type(message) is Waiting)
        for _, message in chain.from_iterable(ready):
            yield item(head, _READY, message)
        for _, _, message in queue.groups.behind if queue.groups else ():
            yield item(head, _BEHIND, message)


def _flagged(message: Message) -> bytes:
    marks = _MARKS.pack(message.receipt, message.turn) if message.receipt or message.turn else b""
    flags = (_TAGGED * bool(message.tags) + _MARKED * bool(marks)
             + _WAITED * (message.events == WAITED))
    return bytes((flags,)) + message.tags + marks


def _compact_items(head: bytes, messages: ExpiringSet, bodies: BodyWriter) -> Iterator[bytes]:
    for numbers, batch in messages.batches(ROWS_MAX):
        values, end = iter(batch), 0
        while (rows := bodies.encode_rows(values, PIECE_BYTES))[0]:
            start, end = end, end + len(rows[0])
            yield packed_item(head, [column[start:end] for column in numbers], *rows)


class MessageLoader:
    """Loads them."""

    def __init__(self, machine: MachineState, bodies: BodyReader):
        self._machine = machine
        self._bodies = bodies
        self._executor = executor = machine.executor
        self._config = executor.config
        self._deadline_ms_max = later(machine.time_ms, executor.config.lease_ms_max)
        self._due_ms_max = later(machine.time_ms, executor.config.delay_ms_max)
        self._tells_sent = machine.state_version >= SENT_SINCE
        self._has_tags = machine.state_version >= JOBS_SINCE
        self._flags_max = (_TAGGED + _MARKED * (machine.state_version >= RECEIVE_SINCE)
                           + _WAITED * (machine.state_version >= BEGUN_WORK_SINCE))
        self._reasons = (_REASONS if machine.state_version >= _REJECT_SINCE
                         else _REASONS - {Reason.REJECTED})
        self._sent_ms = 0               # of the last message: mostly the same object serves
        self._times = (0, 0, 0)         # likewise its expiry, due time and time of the lease,
        self._history: tuple[Event, ...] = ()       # and the last history
        self._events: History = ()
        self._name = b""                # of the queue of the last item
        self._ready_head = b"\0"        # how its ready items begin; no name is empty
        self._queue: Queue | None = None
        self._order = (0, 0, 0)         # of the last item in its queue
        self._consumer = b""            # of the last lease: mostly the same object serves
        self._texts: dict[bytes, bytes] = {}    # so that equal tags share one object
        self._places = SortedSet()            # of the queue's messages that were loaded here
        self._highest: dict[int, int] = {}      # the highest leased place by priority
        self._last_kept = 0             # the highest of `_places`; no id of theirs is higher
        # Place, body, expiry and enqueue time of this piece's compact messages, to add together.
        self._expiring: list[tuple[int, Body, int, int]] = []
        self._compact: dict[int, ExpiringSet] = {}      # of the queue's packed items, by priority
        # Places of the plain messages of the priority that ready ones are loaded into: some that
        # may lie around the last one's, and the later ones.
        self._run: list[int] = []
        self._later: Iterator[int] = iter(())

    def item(self, piece: bytes, offset: int, _: bool) -> int:
        """One message; the offset behind it."""
        if self._executor.pager.is_paging and (end := self._expiring_item(piece, offset)):
            return end
        if self._expiring:
            self._put_expiring()
        name, offset = take_name(piece, offset)
        if piece[offset:offset + 1] == b"\0":
            return self._compact_item(name, piece, offset + 1)
        (where, place, message_id, priority, deliveries, expires_ms, until_ms, delivery,
         taken_ms) = take(_MESSAGE, piece, offset)
        consumer, offset = take_text(piece, offset + _MESSAGE.size)
        origin, offset = take_text(piece, offset)
        events: History = ()
        if piece[offset:offset + 1] == b"\0":       # nearly always
            offset += 1
        else:
            history, offset = take_history(piece, offset)
            if history != self._history:
                self._check_history(history)
                self._history, self._events = history, pack(history)
            events, origin = self._events, shared(origin)
        body, offset = self._bodies.take(piece, offset + _U32.size, take(_U32, piece, offset)[0],
                                         name, place)
        if self._tells_sent:
            (sent_ms,) = take(_SENT, piece, offset)
            offset += _SENT.size
            if sent_ms != self._sent_ms:
                self._sent_ms = sent_ms
            if sent_ms > self._machine.time_ms:
                raise MalformedError("invalid snapshot: a message's enqueue time is in the future")
        tags, marks = b"", ()
        if self._has_tags:
            tags, marks, events, offset = self._take_flagged(piece, offset, events)
        if name != self._name:
            self._begin(name)
        if not (1 <= message_id <= place < self._executor.next_message_id
                and priority < self._config.priorities):
            raise MalformedError("invalid snapshot: a message has an invalid position or priority")
        # A message with a new place was delayed or redriven, at the latest when this was saved.
        ready_ms = self._machine.time_ms if place != message_id and not origin else 0
        if (expires_ms, until_ms, taken_ms) != self._times:
            self._times = expires_ms, until_ms, taken_ms
        expires_ms, until_ms, taken_ms = self._times
        message = Message(place, place if place == message_id else message_id, body, priority,
                          deliveries, expires_ms, origin, events, self._sent_ms, ready_ms, tags,
                          *marks)
        if marks:
            self._check_marks(message, where, delivery)
        if (where == _DELAYED and delivery == 1 and was_delivered(message)
                and self._machine.state_version >= WAITING_SINCE):
            message.__class__, delivery = Waiting, 0
        order = ((_LEASED, delivery, 0) if where == _LEASED else
                 (_DELAYED, until_ms, place) if where == _DELAYED else
                 (_READY, priority, place) if where == _READY
                 else (_BEHIND, message.group, message.rank))
        if (order <= self._order or not _LEASED <= where <= _BEHIND or where != _LEASED
                and (delivery or taken_ms or consumer or where != _DELAYED and until_ms)):
            raise MalformedError("invalid snapshot: messages are out of order, or a message has "
                                 "invalid fields")
        if self._executor.pager.has_pages and self._queue.indexed(message_id) is not None:
            raise MalformedError("invalid snapshot: two messages have the same id")
        if place != message_id and any(each.find(place) for each in self._compact.values()):
            raise MalformedError("invalid snapshot: two messages have the same position")
        if where == _LEASED:
            self._lend(message, until_ms, delivery, taken_ms, consumer)
        elif where == _DELAYED:
            self._delay(message, until_ms)
        elif where == _READY:
            self._make_ready(message)
        else:
            self._put_behind(message)
        if self._queue.by_id.size != self._places.size:
            raise MalformedError("invalid snapshot: two messages have the same id")
        if tags and not origin:
            self._queue.has_tags = True
            if where != _BEHIND and (where != _DELAYED or was_delivered(message)):
                self._count_inside(message.group)
        self._order = order
        return offset

    def _compact_item(self, name: bytes, piece: bytes, offset: int) -> int:
        """Load a packed item of messages that have only a time to live."""
        (places, expires, sent), bodies, end = take_packed(piece, offset + 1, 3, self._bodies, name)
        priority = piece[offset]
        if name != self._name:
            self._begin(name)
        if not ((_COMPACT, priority, places[0]) > self._order and ascending(places.tolist())
                and 0 < places[0] <= places[-1] < self._executor.next_message_id
                and priority < self._config.priorities and all(expires)
                and max(sent) <= self._machine.time_ms):
            raise MalformedError("invalid snapshot: messages are out of order, or a message has "
                                 "invalid fields")
        if priority not in self._compact:
            self._begin_plain(priority)
        for place in places:
            if not self._run:
                break
            self._pass_plain(place)
        rows = places, bodies, expires, sent
        self._queue.put_expiring(rows, priority, self._bodies.taken_bytes)
        self._compact[priority] = self._level(priority).special
        self._order = _COMPACT, priority, places[-1]
        return end

    def _expiring_item(self, piece: bytes, offset: int) -> int:
        """Load a valid message that has only a time to live in the compact form (expiring.py), if
        the last item was ready in the same priority. Returns the offset after it, or else 0."""
        start = offset + len(self._ready_head) + _EXPIRING.size
        if self._compact or start > len(piece) or not piece.startswith(self._ready_head, offset):
            return 0
        place, message_id, priority, deliveries, expires_ms, zeros, length = _EXPIRING.unpack_from(
            piece, start - _EXPIRING.size)
        sent_at = start + (length if length < REFERENCE else 0)
        tags_at = sent_at + _SENT.size * self._tells_sent
        end, sent_ms = tags_at + self._has_tags, int.from_bytes(piece[sent_at:tags_at])
        where, last_priority, last_place = self._order
        if (where != _READY or priority != last_priority or deliveries or zeros != _ZEROS
                or not expires_ms or end > len(piece) or self._has_tags and piece[tags_at]
                or not last_place < place == message_id < self._executor.next_message_id
                or sent_ms > self._machine.time_ms):
            return 0
        if place <= self._last_kept and (
                place < self._highest.get(priority, 0) or self._queue.by_id.get(place)
                or self._places.first_after(place - 1) == place):
            return 0
        if self._run:
            self._pass_plain(place)
        body, _ = self._bodies.take(piece, start, length, self._name)
        self._expiring.append((place, body, expires_ms, sent_ms))
        self._order = _READY, priority, place
        if end == len(piece):
            self._put_expiring()
        return end

    def _put_expiring(self) -> None:
        self._queue.put_expiring(tuple(zip(*self._expiring)), self._order[1])
        self._expiring.clear()

    def end(self) -> None:
        """The last queue is whole."""
        self._finish()

    def _check_history(self, history: tuple[Event, ...]) -> None:
        machine = self._machine
        if len(history) > self._config.history_max:
            raise MalformedError("invalid snapshot: a message's history is too long")
        for event in history:
            if not (event.taken_ms <= event.ended_ms <= machine.time_ms
                    and 1 <= event.index <= machine.applied_index
                    and event.reason in self._reasons):
                raise MalformedError("invalid snapshot: invalid event in a message's history")

    def _check_marks(self, message: Message, where: int, delivery: int) -> None:
        receipt, turn = message.receipt, message.turn
        if where == _LEASED:
            is_valid = receipt in (0, delivery) and (receipt or turn)
        elif where == _READY:       # a SETTLE may restore its lease
            is_valid = (not turn and message.deliveries and message.history
                        and self._is_given(receipt))
        else:
            is_valid = (turn and not receipt and not message.origin
                        and (where == _BEHIND or was_delivered(message)))
        if not is_valid or turn and not (message.group and turn < self._executor.next_message_id):
            raise MalformedError("invalid snapshot: a message has an invalid receipt or turn")

    def _is_given(self, delivery: int) -> bool:
        """Return whether the queue may have given a lease with this number."""
        counter = delivery if delivery <= COUNTER_MASK else delivery - first_delivery(self._name)
        return 1 <= counter < self._executor.leases.next_delivery

    def _take_flagged(self, piece: bytes, offset: int,
                      events: History) -> tuple[bytes, tuple[int, ...], History, int]:
        """Return the tags and the marks that end an item, its history, and the offset after it."""
        flags = piece[offset] if offset < len(piece) else -1
        if not 0 <= flags <= self._flags_max or flags & _WAITED and events:
            raise MalformedError("invalid snapshot: a message has invalid flags")
        if flags & _WAITED:
            events = WAITED
        tags, offset = self._take_tags(piece, offset + 1) if flags & _TAGGED else (b"", offset + 1)
        if flags & _MARKED:
            return tags, take(_MARKS, piece, offset), events, offset + _MARKS.size
        return tags, (), events, offset

    def _take_tags(self, piece: bytes, offset: int) -> tuple[bytes, int]:
        """Return a group and a keep time as `Message.tags`, and the offset after them."""
        group, end = take_text(piece, offset)
        (keep_ms,) = take(_KEEP, piece, end)
        if not (group or keep_ms) or keep_ms > self._config.ttl_ms_max:
            raise MalformedError("invalid snapshot: a message has invalid tags")
        if len(self._texts) > _TEXTS_MAX:
            self._texts.clear()
        end += _KEEP.size
        tags = piece[offset:end]
        return self._texts.setdefault(tags, tags), end

    # --- one message

    def _count_inside(self, group: bytes) -> None:
        if group:
            if self._queue.groups is None:
                self._queue.groups = Groups()
            self._queue.groups.count(group, 1)

    def _put_behind(self, message: Message) -> None:
        groups = self._queue.groups
        if (groups is None or message.group not in groups.inside or message.origin
                or message.deliveries and not message.turn):
            raise MalformedError("invalid snapshot: a message waits for its turn in a free group, "
                                 "or was already delivered")
        self._keep(message.place)
        self._queue.put_behind(message)

    def _keep(self, place: int) -> None:
        """It is the only one of its queue that has that place."""
        before = len(self._places)
        self._places.add(place)
        if place > self._last_kept:
            self._last_kept = place
        if len(self._places) == before:
            raise MalformedError("invalid snapshot: two messages have the same position")

    def _lend(self, message: Message, deadline_ms: int, delivery: int, taken_ms: int,
              consumer: bytes) -> None:
        leases = self._executor.leases
        if not self._is_given(delivery) or delivery in leases.by_delivery:
            raise MalformedError("invalid snapshot: a delivery number is duplicated or invalid")
        if not (message.deliveries and taken_ms <= self._machine.time_ms
                and taken_ms <= deadline_ms <= self._deadline_ms_max):
            raise MalformedError("invalid snapshot: invalid lease")
        place, priority = message.place, message.priority
        self._keep(place)
        if place > self._highest.get(priority, 0) and not message.turn:     # a batch overtakes
            self._highest[priority] = place
        if consumer != self._consumer:
            self._consumer = consumer
        lease = Lease(delivery, message, self._name, deadline_ms, taken_ms, self._consumer)
        leases.restore(lease)
        self._queue.lend(lease)

    def _delay(self, message: Message, due_ms: int) -> None:
        if not 1 <= due_ms <= self._due_ms_max:
            raise MalformedError("invalid snapshot: invalid delay")
        self._keep(message.place)
        self._queue.delay(due_ms, message)

    def _make_ready(self, message: Message) -> None:
        queue, place, priority = self._queue, message.place, message.priority
        if self._order[0] != _READY:
            self._check_leased()
        if queue.waiters is not None:
            check_may_hold_back(self._machine)
        # After a RELEASE, a message that was delivered may have a count of 0.
        maybe_delivered = message.deliveries or self._machine.state_version >= _RELEASE_SINCE
        if not (maybe_delivered or message.expires_ms or message.origin or message.events
                or place != message.id):
            raise MalformedError("invalid snapshot: a plain message is in the section for messages "
                                 "with attributes")
        self._keep(place)
        if self._order[:2] != (_READY, priority):
            self._begin_plain(priority)
        self._pass_plain(place)
        if place < self._highest.get(priority, 0) and not maybe_delivered:
            raise MalformedError("invalid snapshot: an undelivered message comes before a "
                                 "delivered message")
        queue.put(place, message, priority)

    def _begin_plain(self, priority: int) -> None:
        level = self._level(priority)
        self._run, self._later = [0], iter(level.ids if level is not None else ())

    def _pass_plain(self, place: int) -> None:
        """None of the plain ones of its priority has that place, which is behind the last one's."""
        run = self._run
        while run and run[-1] < place:
            run = self._run = list(islice(self._later, _RUN_PLACES))
        at = bisect_left(run, place)
        if at < len(run) and run[at] == place:
            raise MalformedError("invalid snapshot: two messages have the same position")

    def _level(self, priority: int) -> Level | None:
        """Of the queue, where it has plain messages of that priority."""
        return self._queue if not priority else (self._queue.levels or {}).get(priority)

    # --- one queue

    def _begin(self, name: bytes) -> None:
        if name < self._name:
            raise MalformedError("invalid snapshot: the queues in the message section are out of "
                                 "order")
        self._finish()
        self._name, self._ready_head = name, name_item(name) + bytes((_READY,))
        self._queue = self._executor.queues.make(name)
        self._order = (0, 0, 0)
        self._places = SortedSet()
        self._highest, self._compact, self._last_kept = {}, {}, 0

    def _check_leased(self) -> None:
        """What is leased was taken before all that is plain."""
        for priority, place in self._highest.items():
            level = self._level(priority)
            if level is not None and level.ids and level.ids[0] <= place:
                raise MalformedError("invalid snapshot: a leased message comes after a ready "
                                     "message")

    def _finish(self) -> None:
        if self._queue is None:
            return
        if self._order[0] != _READY:
            self._check_leased()
        deliveries, queue = self._executor.deliveries, self._queue
        for due, first in ((deliveries.delays, queue.first_delay()),
                              (deliveries.expiries, queue.first_expiry())):
            if first is not None:
                due.note(self._name, *first)
