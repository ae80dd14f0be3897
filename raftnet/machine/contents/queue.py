"""Queue: the ready messages of one name in order, and what else there is under it.

Rules: a plain message is an id and bytes; ids and bytes lie in two deques side by side, because a
pair a message would double the memory and give the cyclic collector a container to walk for each. A
message that is more (message.py) lies beside them, among the special ones of its priority, which
are in order of place as well: whichever has the lower place is next. So a message that came back
from a delivery is where it was, and one that vanishes from the middle leaves nothing.

A queue is `ordinary` if all its ready messages are plain and have priority 0, and it has no
waiters, no subscribers and no settings that affect an enqueue or dequeue. The fast paths of
executor.py then use the deques directly. `take` and `head` require plain messages of priority 0;
`take_mixed` and `head_mixed` work on any queue.

`by_id` finds each message that is not plain, in any state. Plain messages need no index, because
their ids ascend (plainbyid.py). Nor do the messages of a backlog that have only a time to live
(expiring.py).

What an `undo_` method or `put_back` takes back is the last thing that was done and not yet taken
back. Nothing here knows limits, commands or sessions, nor what the time is. Any body may be a
PagedBody instead of bytes (paging/); only its length is used here.
"""

from array import array
from collections import OrderedDict, deque
from collections.abc import Iterator
from itertools import accumulate, islice, repeat, starmap, takewhile
from operator import attrgetter

from raftnet.machine.containers.deadlines import Deadlines
from raftnet.machine.containers.shardeddict import ShardedDict
from raftnet.machine.containers.sortedset import SortedSet
from raftnet.machine.contents import senttimes
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.expiring import ExpiringSet, Rows
from raftnet.machine.contents.expiryseries import ExpirySeries
from raftnet.machine.contents.groups import Groups, was_delivered
from raftnet.machine.contents.history import shared
from raftnet.machine.contents.leases import Lease, Leases
from raftnet.machine.contents.message import Message, Waiting
from raftnet.machine.contents.prioritylevel import Level
from raftnet.machine.contents.settings import Settings
from raftnet.machine.contents.waits import Wait
from raftnet.machine.paging.page import Body

# What a returned message costs beside its bytes: its id and its length (commands.encode_messages).
# Counted against the room of a reply, so that a million empty messages do not count as nothing.
MESSAGE_OVERHEAD_BYTES = 12

Item = tuple[int, Body | Message, int]          # place, plain or not, priority
# A message in `Queue.by_id`: ready or behind, leased, or the item of `Queue.delayed`.
Indexed = Message | Lease | tuple[int, int, Message]
_delivery_of, _message_id_of, _body_of = map(attrgetter, ("delivery", "message.id", "message.body"))


class Queue(Level):
    """A queue, and its messages of priority 0. Invariant: a level in `levels` has a message."""

    __slots__ = ("size_bytes", "away_bytes", "ordinary", "waiters", "levels", "leased", "delayed",
                 "settings", "dedup", "expiries", "sent", "sent_above", "done", "events",
                 "held_before", "leased_before", "groups", "has_tags", "free_ns", "subscribers",
                 "by_id", "retrying", "released", "used_ms", "losses")

    def __init__(self):
        self.ids = deque()
        self.messages = deque()
        self.special = None
        self.size_bytes = 0                 # of all that are ready, without overhead
        self.away_bytes = 0                 # of all that are leased, delayed or behind
        self.ordinary = True
        # In order of asking, by (session, sequence); None: nobody waits.
        self.waiters: OrderedDict[tuple[bytes, int], Wait] | None = None
        self.levels: dict[int, Level] | None = None             # by priority, from 1
        self.leased: SortedSet | None = None                  # deliveries
        # (time, place, message), of delayed ones; and of those that are ready or behind.
        self.delayed: Deadlines | None = None
        self.expiries: Deadlines | None = None
        self.by_id: ShardedDict | None = None                   # of Indexed; kept when empty
        self.retrying = 0                   # delayed messages that were delivered before
        self.released = 0                   # those of them that are Waiting
        self.settings: Settings | None = None
        self.dedup: Dedup | None = None
        self.groups: Groups | None = None
        # False: no message is in a group or a job. True only selects a slower path with the same
        # results, so it is never reset and is no part of the replicated state.
        self.has_tags = False
        self.free_ns = 0                    # the state of its rate (deliverylimits.py)
        self.subscribers: tuple[bytes, ...] = ()        # sorted; with any, this is a topic
        # When plain messages were sent (senttimes.py): of priority 0, and of the others by
        # priority; here, because a level that vanished in a list may come back.
        self.sent = senttimes.no_times()
        self.sent_above: dict[int, array] | None = None
        # Event counts (eventcounts.py), which are no part of the replicated state.
        self.done = 0                       # messages that were taken for good, or acknowledged
        self.events: list[int] | None = None            # what happens seldom
        self.held_before = self.leased_before = 0       # messages, when counting began
        self.used_ms = 0                    # of the last dequeue, or end of a lease or wait
        self.losses: ExpirySeries | None = None

    # --- what is there

    def ready(self) -> int:
        """Messages that could be taken now."""
        if self.ordinary:
            return len(self.messages)
        count = self.count()
        if self.levels:
            for level in self.levels.values():
                count += level.count()
        return count

    def held(self) -> int:
        """All messages: ready, leased, delayed, behind."""
        return (self.ready() + (0 if self.leased is None else self.leased.size)
                + (0 if self.delayed is None else self.delayed.size)
                + (0 if self.groups is None else self.groups.behind.size))

    def indexed(self, message_id: int) -> Indexed | None:
        """Return the message with this id, or None if it is plain or not in the queue."""
        found = None if self.by_id is None else self.by_id.get(message_id)
        for level in (self, *(self.levels or {}).values()):
            if found is None and type(level.special) is ExpiringSet:
                found = level.special.find(message_id)
        return found

    def plain(self) -> bool:
        """It is ordinary, and there is nothing to tidy: where it is vacant, it is as a new one."""
        return (self.ordinary and self.leased is None and self.delayed is None
                and self.expiries is None and self.dedup is None and self.sent_above is None)

    def vacant(self) -> bool:
        """Nothing is there that would be missed: the queue need not exist."""
        return not (self.messages or self.special is not None or self.leased or self.levels
                    or self.delayed or self.waiters or self.dedup or self.settings is not None
                    or self.subscribers)

    def tidy(self) -> None:
        """Drop what is empty; not while something may be taken back."""
        if self.expiries is not None and not self.expiries.size:
            self.expiries = None
        if self.leased is not None and not self.leased.size:
            self.leased = None
        if self.delayed is not None and not self.delayed.size:
            self.delayed = None
        if self.dedup is not None and not self.dedup:
            self.dedup = None
        if self.groups is not None and not self.groups.inside.size:
            self.groups = None
        if self.sent_above is not None:
            levels = self.levels or {}
            self.sent_above = {priority: times for priority, times in self.sent_above.items()
                               if priority in levels} or None
            for priority, times in (self.sent_above or {}).items():
                senttimes.forget(times, levels[priority].ids)

    def update_ordinary(self) -> None:
        """Whether it is ordinary, after something changed."""
        self.ordinary = not (self.special is not None or self.levels or self.waiters
                             or self.subscribers
                             or self.settings is not None and self.settings.is_special)

    # --- when messages were sent

    def stamp(self, place: int, priority: int, sent_ms: int, journal: list | None) -> None:
        """Plain messages of that priority, from that place on, are sent at that time."""
        times = self.sent
        if priority:
            if not sent_ms:
                return                  # nothing is known so far either
            if self.sent_above is None:
                self.sent_above = {}
            times = self.sent_above.setdefault(priority, senttimes.no_times())
        if times[-1] != sent_ms:
            if journal is not None:
                journal.append((senttimes.cut, times, len(times)))
            times.extend((place, sent_ms))

    def sent_ms(self, place: int, priority: int) -> int:
        """When that plain message was sent, also if it was taken just now; 0: not known."""
        times = self.sent if not priority else (self.sent_above or {}).get(priority)
        return 0 if times is None else senttimes.time_of(times, place)

    def message_of(self, item: Item) -> Message:
        """The message of an item, also of a plain one, which may have been taken just now."""
        place, what, priority = item
        return Message(place, place, what, priority, 0, 0, b"", (), self.sent_ms(place, priority)
                       ) if not isinstance(what, Message) else what

    # --- plain messages of priority 0

    def append(self, first_id: int, messages: list[bytes],
               bodies: list[Body] | None = None) -> None:
        """Add messages at the end, or their paged `bodies`; their ids run from `first_id`."""
        self.ids.extend(range(first_id, first_id + len(messages)))
        self.messages.extend(bodies or messages)
        self.size_bytes += sum(map(len, messages))

    def restore(self, ids: tuple[int, ...], messages: list[bytes], size: int) -> None:
        """Add messages out of a snapshot at the end. `size` is the total of their bytes."""
        self.ids.extend(ids)
        self.messages.extend(messages)
        self.size_bytes += size

    def undo_append(self, count: int) -> None:
        """Take back an `append` of so many messages."""
        for _ in range(count):
            self.ids.pop()
            self.size_bytes -= len(self.messages.pop())

    def take(self, count: int, room: int,
             overhead: int = MESSAGE_OVERHEAD_BYTES) -> tuple[list[tuple[int, bytes]], int]:
        """Where all are plain, of priority 0: remove up to `count` from the head, until the next
        would not fit into `room` bytes. Returns [(id, message)] and the room that is left."""
        needed = map(overhead.__add__, map(len, islice(self.messages, count)))
        totals = list(takewhile(room.__ge__, accumulate(needed)))       # of those that fit
        if not totals:
            return [], room
        count, used = len(totals), totals[-1]
        self.size_bytes -= used - count * overhead
        return list(zip(starmap(self.ids.popleft, repeat((), count)),
                        starmap(self.messages.popleft, repeat((), count)))), room - used

    def undo_take(self, taken: list[tuple[int, bytes]]) -> None:
        """Take back a `take`."""
        for message_id, message in reversed(taken):
            self.ids.appendleft(message_id)
            self.messages.appendleft(message)
            self.size_bytes += len(message)

    def head(self, count: int, room: int) -> tuple[list[tuple[int, bytes]], int]:
        """As `take`, but the messages stay."""
        found = []
        for pair in islice(zip(self.ids, self.messages), count):
            size = len(pair[1]) + MESSAGE_OVERHEAD_BYTES
            if size > room:
                break
            room -= size
            found.append(pair)
        return found, room

    # --- messages of all kinds, in the order of delivery

    def items(self) -> Iterator[Item]:
        """All that are ready, as they are asked for."""
        for priority in sorted(self.levels or (), reverse=True):
            for place, what in self.levels[priority].in_order():
                yield place, what, priority
        for place, what in self.in_order():
            yield place, what, 0

    def take_mixed(self, count: int, room: int,
                   overhead: int = MESSAGE_OVERHEAD_BYTES) -> tuple[list[Item], int]:
        """As `take`, of any queue."""
        taken = []
        while len(taken) < count:
            priority = max(self.levels) if self.levels else 0
            level = self.levels[priority] if priority else self
            if type(level.special) is ExpiringSet:
                items, size = level.special.take(count - len(taken), room, overhead, level.ids,
                                                 self.expiries)
                if items:
                    taken += items
                    room -= size + overhead * len(items)
                    self._left_special(level, priority, size)
                    continue
            first = level.first()
            if first is None:
                break
            size = _length(first[1]) + overhead
            if size > room:
                break
            room -= size
            item = (*first, priority)
            self._remove_first(item)
            taken.append(item)
        self.update_ordinary()
        return taken, room

    def take_oldest(self) -> Item | None:
        """Remove the one that has the lowest place of all priorities; None: nothing is ready."""
        found = self.first()
        priority = 0
        for other, level in (self.levels or {}).items():
            first = level.first()
            if found is None or first[0] < found[0]:
                found, priority = first, other
        if found is None:
            return None
        item = (*found, priority)
        self._remove_first(item)
        self.update_ordinary()
        return item

    def put_back(self, taken: list[Item]) -> None:
        """Take back a `take_mixed` or `take_oldest`: they are the next ones again."""
        for place, what, priority in reversed(taken):
            if type(what) is not Message:
                level = self.level(priority)
                level.ids.appendleft(place)
                level.messages.appendleft(what)
                self.size_bytes += len(what)
            else:
                self._add_special(what)
        self.update_ordinary()

    def head_mixed(self, count: int, room: int) -> tuple[list[Item], int]:
        """As `take_mixed`, but the messages stay."""
        found = []
        for item in islice(self.items(), count):
            size = _length(item[1]) + MESSAGE_OVERHEAD_BYTES
            if size > room:
                break
            room -= size
            found.append(item)
        return found, room

    def put(self, place: int, what: bytes | Message, priority: int) -> None:
        """Add one: a plain one at the end of its priority, else to where its place is."""
        if type(what) is not Message:
            level = self.level(priority)
            level.ids.append(place)
            level.messages.append(what)
            self.size_bytes += len(what)
        else:
            self._add_special(what)
        self.update_ordinary()

    def put_all(self, messages: list[Message]) -> None:
        """`put` of some that are not plain, in order of place."""
        by_priority: dict[int, list[tuple[int, Message]]] = {}
        for message in messages:
            by_priority.setdefault(message.priority, []).append((message.place, message))
            self.size_bytes += len(message.body)
            self._index(message.id, message)
            if message.expires_ms:
                self._note_expiry(message)
        for priority, items in by_priority.items():
            level = self.level(priority)
            if level.special is None:
                level.special = SortedSet()
            level.special.add_rising(items)
        self.update_ordinary()

    def put_expiring(self, rows: Rows, priority: int, size: int = 0) -> None:
        """Add new compact messages (expiring.py). `size` is the total of their bytes, if known."""
        level = self.level(priority) if priority else self
        if type(level.special) is not ExpiringSet:
            level.special = ExpiringSet(priority, level.special)
        if self.expiries is None:
            self.expiries = Deadlines()
        level.special.extend(rows, self.expiries)
        self.size_bytes += size or sum(map(len, rows[1]))
        self.ordinary = False

    def undo_put_expiring(self, places: range) -> None:
        """Take back a `put_expiring` of these places."""
        for place in reversed(places):
            self.remove(self.indexed(place))

    def undo_put_all(self, messages: list[Message]) -> None:
        """Take back a `put_all`."""
        for message in messages:
            self._remove_special(message)
        self.update_ordinary()

    def remove(self, message: Message) -> None:
        """Remove a ready one that is not plain, wherever it is."""
        self._remove_special(message)
        self.update_ordinary()

    def special_behind(self, position: tuple[int, int] | None) -> Iterator[Message]:
        """The ready ones that are not plain, in the order of delivery, as they are asked for: those
        behind that (priority, place), or all."""
        levels = {0: self, **(self.levels or {})}
        for priority in sorted(levels, reverse=True):
            special = levels[priority].special
            if special is None or position is not None and priority > position[0]:
                continue
            is_there = position is not None and priority == position[0]
            for _, message in special.after((position[1] + 1 if is_there else 0,)):
                yield message

    def undo_put(self, what: bytes | Message, priority: int) -> None:
        """Take back a `put`."""
        if type(what) is not Message:
            level = self.level(priority)
            level.ids.pop()
            self.size_bytes -= len(level.messages.pop())
            self.settle_level(level, priority)
        else:
            self._remove_special(what)
        self.update_ordinary()

    def first_expiry(self) -> tuple[int, int] | None:
        """Return (time, place) of the message, ready or behind, whose time to live ends first."""
        first = None if self.expiries is None else self.expiries.earliest()
        return first and first[:2]

    # --- leased messages

    def lend(self, lease: Lease) -> None:
        """Note that one of its messages is out."""
        if self.leased is None:
            self.leased = SortedSet()
        if self.by_id is None:
            self.by_id = ShardedDict()
        message = lease.message
        self.leased.add(lease.delivery)
        self.by_id.put(message.id, lease)
        self.away_bytes += len(message.body)

    def lend_all(self, leases: list[Lease]) -> None:
        """Note that some are, in order of delivery."""
        if self.leased is None:
            self.leased = SortedSet()
        if self.by_id is None:
            self.by_id = ShardedDict()
        self.leased.add_rising(list(map(_delivery_of, leases)))
        self.by_id.add_new(list(map(_message_id_of, leases)), leases)
        self.away_bytes += sum(map(len, map(_body_of, leases)))

    def end_lending(self, lease: Lease) -> None:
        """It came back, or is gone."""
        self.leased.discard_member(lease.delivery)
        self.by_id.discard(lease.message.id)
        self.away_bytes -= len(lease.message.body)

    def end_lending_all(self, leases: list[Lease]) -> None:
        """The same of some, in order of delivery."""
        self.leased.discard_rising([lease.delivery for lease in leases])
        for lease in leases:
            self.by_id.discard(lease.message.id)
        self.away_bytes -= sum([len(lease.message.body) for lease in leases])

    def leases(self, leases: Leases) -> Iterator[Lease]:
        """Those of all leases that are its own, by delivery, as they are asked for."""
        return map(leases.by_delivery.__getitem__, self.leased or ())

    # --- delayed messages

    def delay(self, due_ms: int, message: Message) -> None:
        """Hold a message that will be ready at that time."""
        if self.delayed is None:
            self.delayed = Deadlines()
        item = (due_ms, message.place, message)
        self.delayed.add(item)
        self._index(message.id, item)
        self.retrying += was_delivered(message)
        self.released += type(message) is Waiting
        self.away_bytes += len(message.body)

    def undo_delay(self, due_ms: int, message: Message) -> None:
        """Take back a `delay`."""
        self.delayed.discard((due_ms, message.place, message))
        self.by_id.discard(message.id)
        self.retrying -= was_delivered(message)
        self.released -= type(message) is Waiting
        self.away_bytes -= len(message.body)

    def end_delay(self) -> tuple[int, Message]:
        """Hold the one that is due first no longer: (due time, message)."""
        due_ms, _, message = self.delayed.earliest()
        self.undo_delay(due_ms, message)
        return due_ms, message

    def first_delay(self) -> tuple[int, int] | None:
        """(due time, place) of that."""
        first = None if self.delayed is None else self.delayed.earliest()
        return first and first[:2]

    # --- messages behind others of their group

    def behind(self) -> int:
        """Return how many messages wait for their turn."""
        return 0 if self.groups is None else self.groups.behind.size

    def is_behind(self, message: Message) -> bool:
        """Return whether a message that is ready or behind waits for its turn."""
        return self.groups is not None and self.groups.is_behind(message)

    def put_behind(self, message: Message) -> None:
        """Hold a message until its turn. Its time to live keeps running."""
        self.groups.behind.add((shared(message.group), message.turn or message.place, message))
        self._index(message.id, message)
        self.away_bytes += (size := len(message.body))
        self.groups.behind_bytes += size
        if message.expires_ms:
            self._note_expiry(message)

    def take_behind(self, group: bytes) -> Message | None:
        """Remove and return the message of the group that has waited longest, or None."""
        item = self.groups.behind.pop_first_of(group)
        if item is None:
            return None
        message = item[2]
        self.by_id.discard(message.id)
        self.away_bytes -= (size := len(message.body))
        self.groups.behind_bytes -= size
        if message.expires_ms:
            self.expiries.discard((message.expires_ms, message.place, message))
        return message

    def remove_behind(self, message: Message) -> None:
        """Remove a message that waits for its turn."""
        self.groups.behind.discard((message.group, message.rank, message))
        self.by_id.discard(message.id)
        self.away_bytes -= len(message.body)
        self.groups.behind_bytes -= len(message.body)
        if message.expires_ms:
            self.expiries.discard((message.expires_ms, message.place, message))

    # --- waiters

    def add_waiter(self, wait: Wait) -> None:
        """Add a waiter last. Only deliverylimits.py lets one wait while messages are ready."""
        if self.waiters is None:
            self.waiters = OrderedDict()
        self.waiters[wait.session, wait.first_sequence] = wait
        self.ordinary = False

    def remove_waiter(self, wait: Wait) -> None:
        """It is answered otherwise."""
        del self.waiters[wait.session, wait.first_sequence]
        if not self.waiters:
            self.waiters = None
            self.update_ordinary()

    def first_waiter(self) -> Wait:
        """Who has waited longest."""
        return next(iter(self.waiters.values()))

    # --- what else is done with its messages (plainbyid.py)

    def level(self, priority: int) -> Level:
        """Of that priority, new where there was none."""
        if not priority:
            return self
        if self.levels is None:
            self.levels = {}
        level = self.levels.get(priority)
        if level is None:
            level = self.levels[priority] = Level()
        return level

    def settle_level(self, level: Level, priority: int) -> None:
        """Let an empty one vanish."""
        if priority and not level.messages and level.special is None:
            del self.levels[priority]
            if not self.levels:
                self.levels = None

    # --- inside

    def _remove_first(self, item: Item) -> None:
        """The next one of its priority goes."""
        _, what, priority = item
        if type(what) is not Message:
            level = self.level(priority)
            level.ids.popleft()
            level.messages.popleft()
            self.size_bytes -= len(what)
            self.settle_level(level, priority)
        else:
            self._remove_special(what)

    def _add_special(self, message: Message) -> None:
        level = self.level(message.priority)
        if level.special is None:
            level.special = SortedSet()
        level.special.add((message.place, message))
        self._index(message.id, message)
        self.size_bytes += len(message.body)
        if message.expires_ms:
            self._note_expiry(message)

    def _index(self, message_id: int, entry: Indexed) -> None:
        if self.by_id is None:
            self.by_id = ShardedDict()
        self.by_id.put(message_id, entry)

    def _note_expiry(self, message: Message) -> None:
        if self.expiries is None:
            self.expiries = Deadlines()
        self.expiries.add((message.expires_ms, message.place, message))

    def _remove_special(self, message: Message) -> None:
        level = self.level(message.priority)
        special = level.special
        if type(special) is not ExpiringSet or not special.remove(message.place, self.expiries):
            special.discard((message.place, message))
            self.by_id.discard(message.id)
            if message.expires_ms:
                self.expiries.discard((message.expires_ms, message.place, message))
        self._left_special(level, message.priority, len(message.body))

    def _left_special(self, level: Level, priority: int, size: int) -> None:
        self.size_bytes -= size
        if not level.special:
            level.special = None
            self.settle_level(level, priority)


def _length(what: bytes | Message) -> int:
    return len(what) if type(what) is not Message else len(what.body) + len(what.tags)
