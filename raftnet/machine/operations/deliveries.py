"""Deliveries: messages that are leased, come back, wait for a delay, run out of time, or become
dead letters (protocol.md, Leases).

Rules: a message is always in exactly one state: ready, delayed, leased, behind others of its group,
or gone (taken, acknowledged, purged, expired). Each change inside an atomic list is noted in the
executor's journal, with the call that undoes it. One entry carries out at most
`expiries_per_entry_max` of each kind of what is due, in the order of (time, number); the next
entries do the rest. A message with tags enters and leaves through groupsandjobs.py.
"""

from itertools import repeat
from operator import attrgetter

from raftnet.machine.containers.deadlines import DueQueues
from raftnet.machine.contents import history, plainbyid
from raftnet.machine.contents.eventcounts import (DELIVERY_LIMIT, DONE, EXPIRED, RELEASED,
                                                  add_events, count_events)
from raftnet.machine.contents.groups import was_delivered
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import Message, Waiting, later
from raftnet.machine.contents.queue import MESSAGE_OVERHEAD_BYTES, Queue
from raftnet.machine.contents.queuelosses import note_loss
from raftnet.machine.contents.senttimes import SPARE, Finder, forget
from raftnet.machine.contents.settings import DEFAULTS, Settings, default_dead_letter, defaults_of
from raftnet.machine.operations import groupsandjobs
from raftnet.machine.operations.handlers import LIMIT, OK, REPLY_FULL, Result
from raftnet.machine.paging.page import Body
from raftnet.wire import jobs
from raftnet.wire.celeryqueues import is_celery_internal
from raftnet.wire.listings import WAITING_SINCE
from raftnet.wire.operations import BEGUN_WORK_SINCE
from raftnet.wire.queuecommands import Expired
from raftnet.wire.queueresults import (Event, Reason, encode_lease_result,
                                       encode_lease_with_result, encode_tags)
from raftnet.wire.slots import first_delivery

_LEASE_EXPIRED, _TTL_EXPIRED = int(Reason.LEASE_EXPIRED), int(Reason.TTL_EXPIRED)
_REJECTED = int(Reason.REJECTED)
# What a leased message costs beside its bytes: MESSAGE_OVERHEAD_BYTES, delivery, deliveries.
LEASED_OVERHEAD_BYTES = MESSAGE_OVERHEAD_BYTES + 12
TOLD_OVERHEAD_BYTES = LEASED_OVERHEAD_BYTES + 12        # and when it was sent, and a length
_DOUBLINGS_MAX = 63         # of a back-off: more than any maximum
_TEXTS_BOUNDED_SINCE = 3    # version of the replicated state: before, only events were counted


class Deliveries:
    """Delivers the messages of an executor's queues, and carries out what is due in them."""

    __slots__ = ("delays", "expiries", "dedups", "_executor", "_time_of", "_config")

    def __init__(self, executor):
        self._executor = executor
        self._time_of = Finder().time_of
        self._config = executor.config
        by_name = executor.queues.by_name
        self.delays = DueQueues(by_name, Queue.first_delay)
        self.expiries = DueQueues(by_name, Queue.first_expiry, executor.throttle.stops_expiry)
        self.dedups = DueQueues(by_name, lambda queue: queue.dedup and queue.dedup.first())
        executor.queues.due = (self.delays, self.expiries, self.dedups)

    # --- into queues

    def place(self) -> int:
        """A new place, behind all others."""
        executor = self._executor
        place = executor.next_message_id
        executor.next_message_id = place + 1
        return place

    def put(self, name: bytes, queue: Queue, message: Message) -> None:
        """A message becomes ready, at its place."""
        queue.put(message.place, message, message.priority)
        if message.expires_ms:
            self.expiries.note(name, message.expires_ms, message.place)
        executor = self._executor
        if executor.journal is not None:
            executor.journal.append((queue.undo_put, message, message.priority))
        executor.touched(name)

    def delay(self, name: bytes, queue: Queue, due_ms: int, message: Message) -> None:
        """A message becomes delayed."""
        queue.delay(due_ms, message)
        self.delays.note(name, due_ms, message.place)
        executor = self._executor
        if executor.journal is not None:
            executor.journal.append((queue.undo_delay, due_ms, message))
        executor.touched(name)

    def bury(self, name: bytes, dead: bytes, message: Message, event: Event | None) -> None:
        """A message of the queue `name`, which is nowhere any more, becomes a dead letter at the
        end of the queue `dead`, however full that is."""
        self._move(dead, message, message.origin or name, event)

    def bury_spent(self, name: bytes, queue: Queue, message: Message,
                   event: Event | None = None) -> None:
        """Make a dead letter of a message that was rejected or has used up its deliveries. `event`
        is the end of its last delivery, unless its history has that already."""
        executor, dead = self._executor, self.dead_letters_of(name, queue)
        count_events(executor, queue, DELIVERY_LIMIT)
        executor.touched(name)
        if message.tags:
            executor.groups_and_jobs.fail(name, queue, message, groupsandjobs.DEAD,
                                          event.text if event else b"")
        if executor.pager.has_pages:
            message = message.with_body(executor.pager.page_again(dead, message.body))
        self.bury(name, dead, message, event)

    def send_back(self, to: bytes, message: Message, event: Event) -> None:
        """A dead letter, which is nowhere any more, becomes an ordinary message again."""
        self._move(to, message, b"", event)

    def _move(self, to: bytes, message: Message, origin: bytes, event: Event | None) -> None:
        queue = self._executor.queues.make(to)
        ttl_ms = 0 if queue.settings is None else queue.settings.ttl_ms
        tags, put = message.tags, self.put
        if tags and not origin:
            if message.keep_ms and self._executor.groups_and_jobs.why_no_jobs(to, queue, 1):
                tags = encode_tags(message.group, 0)
            put = self._executor.groups_and_jobs.enter
        place = self.place()
        is_taken = self._executor.shards.number and self._has_id(to, queue, message, origin)
        put(to, queue, Message(
            place, place if is_taken else message.id, message.body, message.priority, 0,
            later(self._executor.now_ms, ttl_ms) if ttl_ms else 0, origin,
            self._with_event(message, event) if event else message.events, message.sent_ms,
            0 if origin else self._executor.now_ms, tags))

    def _has_id(self, name: bytes, queue: Queue, message: Message, origin: bytes) -> bool:
        """Return whether another message or job of the queue has the id of one that moves there.
        That can happen if the two got their ids on different shards."""
        return bool(queue.indexed(message.id) is not None or plainbyid.present(queue, [message.id])
                    or message.keep_ms and not origin and name != message.origin
                    and jobs.job_key(name, message.id) in self._executor.kv.by_key)

    def _with_event(self, message: Message, event: Event) -> history.History:
        """Its history with one event more, as far as that is kept."""
        config = self._config
        if self._executor.state_version < _TEXTS_BOUNDED_SINCE:
            return history.pack((*message.history, event)[-config.history_max:])
        return history.longer(message.events, event, config.history_max,
                              config.history_text_bytes_max)

    def dead_letters_of(self, name: bytes, queue: Queue) -> bytes:
        """The queue that gets its dead letters; empty: none does."""
        settings = queue.settings
        return settings and settings.dead_letter or default_dead_letter(name)

    # --- deliveries

    def lease(self, name: bytes, queue: Queue, count: int, room: int, lease_ms: int,
              consumer: bytes, tells_sent: bool) -> tuple[Result, int]:
        """Take up to `count` messages for so long; the result, and the room that is left. At least
        one is ready. `tells_sent`: the result is that of a LEASE_WITH."""
        executor = self._executor
        leases = executor.leases
        allowed = self._config.leases_max - leases.by_delivery.size
        if allowed <= 0:
            return (LIMIT, b"leases_max"), room
        if count == 1 or queue.ready() == 1:
            return self._lease_one(name, queue, room, lease_ms, consumer, tells_sent)
        count = min(count, allowed)
        overhead = TOLD_OVERHEAD_BYTES if tells_sent else LEASED_OVERHEAD_BYTES
        if queue.special is None and queue.levels is None:      # all are plain, of priority 0
            taken, room = queue.take(count, room, overhead)
            undo, time_of, times = queue.undo_take, self._time_of, queue.sent
            messages = [Message(place, place, body, 0, 1, 0, b"", (), time_of(times, place))
                        for place, body in taken]
        else:
            taken, room = queue.take_mixed(count, room, overhead)
            undo = queue.put_back
            messages = [self._delivered(queue, *item) for item in taken]
        if not taken:
            return (REPLY_FULL, b""), room
        now_ms = executor.now_ms
        first = leases.next_delivery
        if executor.shards.number:
            first += first_delivery(name)
        leased = list(map(Lease, range(first, first + len(messages)), messages, repeat(name),
                          repeat(later(now_ms, lease_ms)), repeat(now_ms), repeat(consumer)))
        leases.begin(leased)
        queue.lend_all(leased)
        if executor.journal is not None:
            executor.journal += ((undo, taken), (self._undo_lease, queue, leased))
        executor.touched(name)
        if tells_sent:
            return (OK, encode_lease_with_result(now_ms, [
                (each.id, delivery, each.deliveries, each.sent_ms, bytes(each.body), each.tags)
                for delivery, each in enumerate(messages, first)])), room
        return (OK, encode_lease_result([(each.id, delivery, each.deliveries, bytes(each.body))
                                         for delivery, each in enumerate(messages, first)])), room

    def _delivered(self, queue: Queue, place: int, what: Body | Message, priority: int) -> Message:
        """Return the message of an item that was just taken, with one more delivery."""
        if type(what) is Message:
            return Message(place, what.id, what.body, priority, what.deliveries + 1,
                           what.expires_ms, what.origin, what.events, what.sent_ms, what.ready_ms,
                           what.tags)
        sent_ms = queue.sent_ms(place, priority) if priority else self._time_of(queue.sent, place)
        return Message(place, place, what, priority, 1, 0, b"", (), sent_ms)

    def _lease_one(self, name: bytes, queue: Queue, room: int, lease_ms: int, consumer: bytes,
                   tells_sent: bool) -> tuple[Result, int]:
        """`lease` of one message, without lists. Outside of a transaction, the queue rarely needs
        settling afterwards: the lease keeps it from vanishing, and no plain message is ever due."""
        executor = self._executor
        leases, journal = executor.leases, executor.journal
        overhead = TOLD_OVERHEAD_BYTES if tells_sent else LEASED_OVERHEAD_BYTES
        if queue.special is None and queue.levels is None:      # all are plain, of priority 0
            body = queue.messages[0]
            size = len(body)
            if size + overhead > room:
                return (REPLY_FULL, b""), room
            room -= size + overhead
            queue.messages.popleft()
            place = queue.ids.popleft()
            queue.size_bytes -= size
            item, must_settle = (place, body, 0), False
            message = Message(place, place, body, 0, 1, 0, b"", (),
                              self._time_of(queue.sent, place))
        else:
            items, room = queue.take_mixed(1, room, overhead)
            if not items:
                return (REPLY_FULL, b""), room
            (item,) = items
            must_settle = queue.waiters or queue.sent_above or queue.expiries is not None
            message = self._delivered(queue, *item)
        now_ms = executor.now_ms
        delivery = leases.next_delivery
        if executor.shards.number:
            delivery += first_delivery(name)
        lease = Lease(delivery, message, name, later(now_ms, lease_ms), now_ms, consumer)
        leases.begin_one(lease)
        queue.lend(lease)
        if journal is not None:
            journal += ((queue.put_back, [item]), (self._undo_lease, queue, [lease]))
            executor.touched(name)
        elif must_settle:
            executor.touched(name)
        else:
            if SPARE < len(queue.sent) > len(queue.ids):
                forget(queue.sent, queue.ids)
            if (watched := executor.queue_watch) is not None:
                watched.add(name)
        body = bytes(message.body)
        if tells_sent:
            return (OK, encode_lease_with_result(now_ms, [
                (message.id, delivery, message.deliveries, message.sent_ms, body, message.tags)
            ])), room
        return (OK, encode_lease_result([(message.id, delivery, message.deliveries, body)])), room

    def _undo_lease(self, queue: Queue, leased: list[Lease]) -> None:
        for lease in reversed(leased):
            queue.end_lending(lease)
            self._executor.leases.end(lease)

    def lend(self, queue: Queue, lease: Lease) -> None:
        """Begin a lease that has its number. The caller undoes the removal of its message."""
        self._undo_finish(queue, lease)
        if self._executor.journal is not None:
            self._executor.journal.append((self._undo_lease, queue, [lease]))
        self._executor.touched(lease.queue)

    def held(self, message_id: int, delivery: int) -> Lease | None:
        """The lease of that receipt, unless it has ended."""
        executor = self._executor
        lease = executor.leases.by_delivery.get(delivery)
        if lease is None or lease.message.id != message_id or lease.deadline_ms <= executor.now_ms:
            return None
        return lease

    def finish(self, lease: Lease) -> Queue:
        """The delivery has ended, and its message is nowhere any more; the queue it was of."""
        executor = self._executor
        queue = executor.queues.by_name[lease.queue]
        executor.leases.end(lease)
        queue.end_lending(lease)
        queue.used_ms = executor.now_ms
        if executor.journal is not None:
            executor.journal.append((self._undo_finish, queue, lease))
        executor.touched(lease.queue)
        return queue

    def acknowledge(self, lease: Lease, state: bytes = jobs.DONE, result: bytes = b"") -> None:
        """End the delivery of a completed message, and store the outcome if it is a job. Outside
        of a transaction, the queue needs no settling unless it may vanish, let a message in, or
        serve a waiter."""
        executor = self._executor
        name, message = lease.queue, lease.message
        queue = executor.queues.by_name[name]
        queue.done += 1
        if (executor.journal is not None or queue.leased.size == 1 or executor.throttle.is_on
                or queue.groups is not None and message.tags
                or queue.waiters and (message.tags and queue.ready()
                                      or queue.settings is not None and queue.settings.leased_max)):
            if executor.journal is not None:
                executor.journal.append((add_events, queue, DONE, -1))
            if executor.throttle.is_on:
                executor.throttle.add(name, 1)
            self.finish(lease)
        else:
            executor.leases.end(lease)
            queue.end_lending(lease)
            if (watched := executor.queue_watch) is not None:
                watched.add(name)
        if message.tags:
            executor.groups_and_jobs.leave(name, queue, message, state, result)

    def acknowledge_together(self, receipts: list[tuple[int, int]]) -> bool:
        """`acknowledge` many receipts at once, outside of a transaction. They must be valid and
        distinct, and belong to one queue and to no group or job. Returns whether it did."""
        executor = self._executor
        if executor.journal is not None or executor.throttle.is_on:
            return False
        found: dict[int, Lease] = {}
        for message_id, delivery in receipts:
            lease = self.held(message_id, delivery)
            if lease is None or lease.message.tags:
                return False
            found[delivery] = lease
        if len(found) < len(receipts) or len({each.queue for each in found.values()}) != 1:
            return False
        *others, last = map(found.__getitem__, sorted(found))
        queue = executor.queues.by_name[last.queue]
        queue.done += len(others)
        executor.leases.end_all(others)
        queue.end_lending_all(others)
        self.acknowledge(last)      # this settles the queue, if that is needed
        return True

    def acknowledge_simple(self, message_id: int, delivery: int) -> bool:
        """Acknowledge a receipt outside of a transaction, unless it is stale or that may serve a
        waiter or affect a group or a job. Returns whether it did."""
        executor, lease = self._executor, self.held(message_id, delivery)
        if lease is None or lease.message.tags or executor.throttle.is_on:
            return False
        queue = executor.queues.by_name[lease.queue]
        if queue.waiters and (queue.settings is not None or queue.ready()):
            return False
        if queue.leased.size == 1:      # the queue may vanish
            self.acknowledge(lease)
            executor.settle_touched()
            return True
        queue.done += 1
        executor.leases.end(lease)
        queue.end_lending(lease)
        if (watched := executor.queue_watch) is not None:
            watched.add(lease.queue)
        return True

    def _undo_finish(self, queue: Queue, lease: Lease) -> None:
        queue.lend(lease)
        self._executor.leases.restore(lease)

    def extend(self, lease: Lease, lease_ms: int) -> None:
        """The lease ends so long from now."""
        executor = self._executor
        before_ms = lease.deadline_ms
        executor.leases.extend(lease, later(executor.now_ms, lease_ms))
        if executor.journal is not None:
            executor.journal.append((executor.leases.extend, lease, before_ms))

    def give_back(self, lease: Lease, ended_ms: int, reason: int, text: bytes,
                  delay_ms: int | None, keeps_receipt: bool = False) -> bool:
        """End a delivery without success, and return whether the message became a dead letter.

        Otherwise it comes back after `delay_ms` (None: the queue's backoff), unless its time to
        live has ended. `reason` is a Reason, or RELEASED if the delivery is not to be counted.
        With `keeps_receipt`, a message that has a late receipt does not become a dead letter.
        """
        queue = self.finish(lease)
        ready: list[Message] = []
        is_dead = self._come_back(lease, queue, self._rules(lease.queue, queue), ended_ms, reason,
                                  text, delay_ms, ready, keeps_receipt)
        for message in ready:
            self.put(lease.queue, queue, message)
        return is_dead

    def give_back_all(self, leases: list[Lease], reason: int, text: bytes,
                      delay_ms: int | None) -> list[bool]:
        """`give_back` of many, now: the same answers and effects. But what is kept in order changes
        in that order, which takes a third of the time where they come in another."""
        executor = self._executor
        by_name, journal = executor.queues.by_name, executor.journal
        out: dict[bytes, list[Lease]] = {}
        for lease in sorted(leases, key=attrgetter("delivery")):
            out.setdefault(lease.queue, []).append(lease)
        if len(out) > 1 and executor.shards.number:     # `_has_id` must see every message
            return [self.give_back(lease, executor.now_ms, reason, text, delay_ms)
                    for lease in leases]
        executor.leases.end_all(leases)
        for name, some in out.items():
            by_name[name].end_lending_all(some)
            by_name[name].used_ms = executor.now_ms
            if journal is not None:
                journal.append((self._undo_end_all, by_name[name], some))
        ready: dict[bytes, list[Message]] = {name: [] for name in out}
        rules = {name: self._rules(name, by_name[name]) for name in out}
        answers = []
        for lease in leases:
            name = lease.queue
            executor.touched(name)
            answers.append(self._come_back(lease, by_name[name], rules[name], executor.now_ms,
                                           reason, text, delay_ms, ready[name]))
        for name, messages in ready.items():
            messages.sort(key=attrgetter("place"))
            by_name[name].put_all(messages)
            for message in messages:
                if message.expires_ms:
                    self.expiries.note(name, message.expires_ms, message.place)
            if journal is not None:
                journal.append((by_name[name].undo_put_all, messages))
        return answers

    def _undo_end_all(self, queue: Queue, leases: list[Lease]) -> None:
        for lease in leases:
            self._undo_finish(queue, lease)

    def _rules(self, name: bytes, queue: Queue) -> tuple[Settings, bytes]:
        """(settings, where its dead letters go)."""
        return queue.settings or defaults_of(name), self.dead_letters_of(name, queue)

    def _come_back(self, lease: Lease, queue: Queue, rules: tuple[Settings, bytes], ended_ms: int,
                   reason: int, text: bytes, delay_ms: int | None, ready: list[Message],
                   keeps_receipt: bool = False) -> bool:
        """What becomes of the message of a delivery that ended without success: whether it is a
        dead letter. Where it is ready at once, it is added to `ready`, and the caller puts it."""
        executor = self._executor
        name, message = lease.queue, lease.message
        settings, dead = rules
        receipt = message.receipt if keeps_receipt else 0
        count_events(executor, queue, reason)
        if reason == RELEASED:
            deliveries, events = message.deliveries - 1, message.events
        else:
            deliveries = message.deliveries
            event = Event(lease.taken_ms, ended_ms, executor.index, deliveries, reason,
                          lease.consumer, text)
            if dead and (reason == _REJECTED or 0 < settings.delivery_limit <= deliveries
                         and not receipt):
                self.bury_spent(name, queue, message, event)
                return True
            events = self._with_event(message, event)
        if turn := message.turn:        # the receipt of a batch ends with its lease
            receipt, turn = 0, 0 if message.origin else turn
        message = Message(message.place, message.id, message.body, message.priority, deliveries,
                          message.expires_ms, message.origin, events, message.sent_ms,
                          message.ready_ms, message.tags, receipt, turn)
        if delay_ms is None:
            delay_ms = min(settings.backoff_max_ms, settings.backoff_ms
                           << min(message.deliveries - 1, _DOUBLINGS_MAX))
        if message.expires_ms and message.expires_ms <= executor.now_ms:
            self._time_out(name, queue, self._after_wait(message) if delay_ms else message)
        elif delay_ms:
            due_ms = later(executor.now_ms, delay_ms)
            if message.expires_ms:
                due_ms = min(due_ms, message.expires_ms)
            if not was_delivered(message):
                # RELEASE has reset its count, so only a new place tells it from a new message.
                message = message.at(self.place(), message.ready_ms, turn)
            if reason == RELEASED and executor.state_version >= WAITING_SINCE:
                message.__class__ = Waiting     # nothing else refers to this new object
            self.delay(name, queue, due_ms, message)
        elif turn:
            executor.groups_and_jobs.rejoin(name, queue, message)
        else:
            ready.append(message)
        return False

    # --- what is due

    def due_ms(self) -> int:
        """Nothing here is due before this."""
        due_ms = self._executor.leases.due_ms()
        for due in self._executor.queues.due:
            if due.noted:
                due_ms = min(due_ms, due.due_ms())
        return due_ms

    def earliest_ms(self) -> int | None:
        """Replicated time at which something here is due next; None: never."""
        lease = self._executor.leases.earliest()
        times = [] if lease is None else [lease.deadline_ms]
        for due in self._executor.queues.due:
            if due.noted and (first := due.earliest()) is not None:
                times.append(first[0])
        return min(times, default=None)

    def carry_out(self) -> None:
        """What is due by now, at most `expiries_per_entry_max` of each kind."""
        executor, limit = self._executor, self._config.expiries_per_entry_max
        assert executor.journal is None, "time does not pass inside of an atomic list"
        now_ms = executor.now_ms
        for _ in range(limit):
            lease = executor.leases.earliest()
            if lease is None or lease.deadline_ms > now_ms:
                break
            self.give_back(lease, lease.deadline_ms, _LEASE_EXPIRED, b"", 0, True)
        for due, carry_out in ((self.delays, self._end_delay), (self.expiries, self._expire),
                                  (self.dedups, self._forget)):
            for _ in range(limit):
                first = due.earliest()
                if first is None or first[0] > now_ms:
                    break
                name = first[2]
                executor.touched(name)
                carry_out(name, executor.queues.by_name[name])

    def _end_delay(self, name: bytes, queue: Queue) -> None:
        self.after_delay(name, queue, *queue.end_delay())

    def after_delay(self, name: bytes, queue: Queue, due_ms: int, message: Message) -> None:
        """Add a message whose delay ended at that time to the end of its queue or group."""
        if type(message) is Waiting:
            message = self._after_wait(message)
        if message.expires_ms and message.expires_ms <= self._executor.now_ms:
            self._time_out(name, queue, message, was_delivered(message))
        elif message.tags and not was_delivered(message):
            self._executor.groups_and_jobs.join(name, queue, message.at(self.place(), due_ms))
        elif message.turn:
            self._executor.groups_and_jobs.rejoin(name, queue,
                                                  message.at(self.place(), due_ms, message.turn))
        else:
            self.put(name, queue, message.at(self.place(), due_ms))

    def _after_wait(self, message: Message) -> Message:
        """Record that a consumer has made the message wait, if that matters when it expires."""
        if message.expires_ms and self._executor.state_version >= BEGUN_WORK_SINCE:
            return message.waited()
        return message

    def _expire(self, name: bytes, queue: Queue) -> None:
        message = queue.expiries.earliest()[2]
        if self._executor.throttle.is_on and queue.settings and queue.settings.buries_expired:
            self._executor.throttle.add(name, -1)
        is_behind = queue.is_behind(message)
        if is_behind:
            queue.remove_behind(message)
        else:
            queue.remove(message)
        self._time_out(name, queue, message, not is_behind)

    def _forget(self, _: bytes, queue: Queue) -> None:
        queue.dedup.remove_first()
        self._executor.dedup_count -= 1

    def _buries(self, name: bytes, queue: Queue, message: Message) -> bool:
        """Return whether the queue's settings make a dead letter of this expired message."""
        settings = queue.settings or DEFAULTS
        if settings.buries_expired:
            return True
        # Each counted attempt and each wait has left a history. A dead letter has one too, but its
        # time to live is its retention period. Celery's commands and events are no work, and their
        # queues must vanish with the process that made them.
        return bool(message.events and not message.origin and settings.expired == Expired.AUTO
                    and self._executor.state_version >= BEGUN_WORK_SINCE
                    and not is_celery_internal(name))

    def _time_out(self, name: bytes, queue: Queue, message: Message,
                  is_inside: bool = True) -> None:
        """A message that is nowhere any more has come to the end of its time: it is gone, or a dead
        letter. It is dropped if its last event was an expiry too, or a cycle of dead-letter queues
        could keep it for ever.
        """
        dead = self.dead_letters_of(name, queue) if self._buries(name, queue, message) else b""
        executor = self._executor
        if message.tags:
            executor.groups_and_jobs.fail(name, queue, message, groupsandjobs.EXPIRED,
                                          is_inside=is_inside)
        if not dead or message.history and message.history[-1].reason == _TTL_EXPIRED:
            count_events(executor, queue, EXPIRED)
            if not message.origin:      # a dead letter's time to live is its retention period
                note_loss(queue, executor.now_ms)
        else:
            count_events(executor, queue, _TTL_EXPIRED)
            self.bury(name, dead, message, Event(
                0, executor.now_ms, executor.index, message.deliveries, _TTL_EXPIRED, b"", b""))
