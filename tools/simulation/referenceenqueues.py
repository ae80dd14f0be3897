"""The reference model of enqueues and topics. It shares no code with raftnet/machine."""

from collections.abc import Callable
from dataclasses import replace

from raftnet.wire import commands, jobs, queuecommands, queueresults, restores, topics
from raftnet.wire.commands import Status
from raftnet.wire.jobs import Send
from raftnet.wire.operations import Operation
from raftnet.wire.pages import ROWS_MAX, Cursor, encode_page, encode_pair
from raftnet.wire.queuecommands import Overflow, Setting
from raftnet.wire.queueresults import Event, Reason
from raftnet.wire.restores import RestoreOptions
from tools.simulation.referencequeues import Known, Message, ReferenceQueues
from tools.simulation.referencerequest import (
    EMPTY,
    OK,
    REPLY_FULL,
    Prepared,
    Result,
    over_limit,
)

_RESULT_BYTES, _RESULT_EACH_BYTES = 4, 9  # of an ENQUEUE_WITH, and for each of its messages
_IN_USE_TEXT = (
    b"the topic's name is a queue with messages or waiting consumers, which would get "
    b"no more messages"
)


class ReferenceEnqueues(ReferenceQueues):
    """The commands that add messages, and those that decide which queues get them."""

    def prepare_enqueue(self, command: bytes) -> Prepared:
        """Prepare an ENQUEUE."""
        send = Send(*commands.decode_enqueue(command))
        if max(map(len, send.messages)) > self.message_bytes_max:
            return over_limit(b"message_bytes_max")

        def perform() -> Result:
            ids = self._store(send)
            return (OK, commands.encode_enqueue_result(ids[0])) if isinstance(ids, list) else ids

        return OK, perform

    def prepare_send(self, command: bytes) -> Prepared:
        """Prepare an ENQUEUE_WITH or a SEND."""
        if command[0] == Operation.SEND:
            return self.checked_send(jobs.decode_send(command))
        name, priority, delay_ms, ttl_ms, ids, bodies = queuecommands.decode_enqueue_with(command)
        return self.checked_send(Send(name, bodies, priority, delay_ms, ttl_ms, ids))

    def checked_send(self, send: Send) -> Prepared:
        """Prepare an enqueue with options."""
        if send.priority >= self.config.priorities:
            return over_limit(b"priorities")
        if send.delay_ms > self.config.delay_ms_max:
            return over_limit(b"delay_ms_max")
        if max(send.ttl_ms, send.keep_ms) > self.config.ttl_ms_max:
            return over_limit(b"ttl_ms_max")
        if max(map(len, send.messages)) > self.message_bytes_max:
            return over_limit(b"message_bytes_max")
        return OK, lambda: self._send(send)

    def _send(self, send: Send) -> Result:
        return self.with_all_room(lambda: self._send_new(send))

    def _send_new(self, send: Send) -> Result:
        """Store the messages that are no duplicates, and remember their deduplication ids."""
        name = send.queue
        if not self.spend(_RESULT_BYTES + _RESULT_EACH_BYTES * len(send.messages)):
            return REPLY_FULL
        window_ms = self.setting(name, Setting.DEDUP_WINDOW_MS)
        dedup_ids = window_ms and send.dedup_ids or [b""] * len(send.messages)
        known = {
            dedup_id: one.message_id
            for dedup_id, one in self.make(name).dedup.items()
            if one.expires_ms > self.now_ms
        }
        duplicates = [
            bool(dedup_id) and (dedup_id in known or dedup_id in dedup_ids[:at])
            for at, dedup_id in enumerate(dedup_ids)
        ]
        remembered = sum(len(other.dedup) for other in self.queues.values())
        if remembered + len(set(dedup_ids) - {b"", *known}) > self.config.dedup_ids_max:
            return over_limit(b"dedup_ids_max")
        new = [body for body, again in zip(send.messages, duplicates, strict=True) if not again]
        if send.keep_ms and new and (text := self.why_no_jobs(name, len(new))):
            return self.text(*over_limit(text))
        new_ids = self._store(send._replace(messages=new)) if new else []
        if not isinstance(new_ids, list):
            return new_ids
        ids = []
        for dedup_id, again in zip(dedup_ids, duplicates, strict=True):
            ids.append(known[dedup_id] if again else new_ids.pop(0))
            if dedup_id and not again:
                known[dedup_id] = ids[-1]
                self.queues[name].dedup[dedup_id] = Known(ids[-1], *[self.now_ms + window_ms] * 2)
        return OK, queueresults.encode_enqueue_with_result(ids, list(map(int, duplicates)))

    def _store(self, send: Send) -> list[int] | Result:
        """Add the messages to a queue, or to all subscribers. Returns the ids or a refusal."""
        subscribers = self.subscribers(send.queue)
        if not subscribers:
            return self._store_in(send.queue, send)
        if len(send.messages) * len(subscribers) > self.copies:
            return self.text(*over_limit(b"copies_per_request_max"))
        self.copies -= len(send.messages) * len(subscribers)
        self.touched += subscribers
        before = self.copy()
        first_ids: list[int] = []
        for name in subscribers:
            ids = self._store_in(name, send)
            if not isinstance(ids, list):
                self.undo(before)
                status, text = ids
                return self.text(status, text and text + b" of subscriber " + name)
            first_ids = first_ids or ids
        return first_ids

    def _store_in(self, name: bytes, send: Send) -> list[int] | Result:
        return self._make_room(name, send.messages, send.group) or [
            self.add(name, body, send) for body in send.messages
        ]

    # --- imported messages

    def prepare_restore(self, command: bytes) -> Prepared:
        """Prepare a RESTORE, which has the limits of a SEND."""
        options, bodies = restores.decode_restore(command)
        numbers = options.priority, options.delay_ms, options.ttl_ms
        checked = self.checked_send(Send(options.queue, bodies, *numbers, keep_ms=options.keep_ms))
        if checked[0] != OK:
            return checked
        return OK, lambda: self._restore(options, bodies)

    def _restore(self, options: RestoreOptions, bodies: list[bytes]) -> Result:
        name = options.queue
        self.make(name)
        is_job = options.keep_ms and not options.origin
        if is_job and (text := self.why_no_jobs(name, len(bodies))):
            return self.text(*over_limit(text))
        ids = [self.number() for _ in bodies]
        for number, body in zip(ids, bodies, strict=True):
            self.came[number] = name
            self._restore_one(options, Message(number, number, body, options.priority))
        return OK, commands.encode_enqueue_result(ids[0])

    def _restore_one(self, options: RestoreOptions, message: Message) -> None:
        name, origin, group = options.queue, options.origin, options.group
        due_ms = self.now_ms + options.delay_ms
        message = replace(
            message,
            expires_ms=due_ms + options.ttl_ms if options.ttl_ms else 0,
            sent_ms=self.now_ms,
            origin=origin,
            group=group,
            keep_ms=options.keep_ms,
            waited=bool(options.delivered and options.ttl_ms and not origin),
        )
        if origin:
            event = Event(0, self.now_ms, self.index, 0, Reason.REJECTED, b"", options.reason)
            message = replace(message, history=(event,))
        delay_ms = options.delay_ms
        if delay_ms and (origin or options.delivered):
            joins = bool(group) and not origin
            if joins and (not self._has_place(name, group) or self.behind(name, group)):
                delay_ms = 0
            else:
                message = replace(
                    message, place=self.number(), inside=joins, retrying=True, waiting=True
                )
        if not origin:
            self.enter(name, message, delay_ms)
        elif delay_ms:
            self.make(name).delayed.append((due_ms, message))
        else:
            self.make(name).ready.append(message)

    # --- maxima

    def _exceeded(self, name: bytes, bodies: list[bytes]) -> bytes:
        """Return the maximum of the queue that these bodies exceed, or b""."""
        if 0 < self.setting(name, Setting.MESSAGES_MAX) < len(bodies):
            return b"messages_max"
        if 0 < self.setting(name, Setting.BYTES_MAX) < sum(map(len, bodies)):
            return b"bytes_max"
        return b""

    def _make_room(self, name: bytes, bodies: list[bytes], group: bytes) -> Result | None:
        """Move the oldest ready messages, and then those behind, to the dead letters until the
        bodies fit, if the queue is configured so. Returns a refusal or None. The work of one
        enqueue is bounded, and in a transaction it also counts against what a request may move."""

        def full() -> bytes:
            return self._exceeded(name, [message.body for message in self.held(name)] + bodies)

        if not full():
            return None
        dead, ready = self.dead_letters_of(name), self.queue(name).ready
        behind = self.queue(name).behind if self.state_version >= 5 else []
        staying = [message.body for message in self.held(name) if message not in ready + behind]
        if (
            self.setting(name, Setting.OVERFLOW) == Overflow.REFUSE
            or not dead
            or self._exceeded(name, staying + bodies)
        ):
            return int(Status.FULL), full()
        own = len(bodies) + sum(map(len, bodies)) // self.config.overflow_extra_bytes
        allowed = min(own + self.config.overflow_extra_max, self.moves)
        if not self.in_list:
            allowed = max(allowed, own)
        for _ in range(allowed):
            self.make(name)
            oldest = (
                min(ready, key=lambda message: message.place)
                if ready
                else min(behind, key=lambda one: (one.group != group, one.group, one.rank))
            )
            (ready or behind).remove(oldest)
            self.fail(name, oldest, b"dead")
            self.bury(name, dead, oldest, self.event(oldest, Reason.OVERFLOW))
            self.moves = max(0, self.moves - 1)
            if not full():
                return None
        return REPLY_FULL if allowed < own else None

    # --- subscriptions

    def prepare_subscribe(self, command: bytes) -> Prepared:
        """Prepare a SUBSCRIBE."""
        name, topic, subscribed = topics.decode_subscribe(command)

        def perform() -> Result:
            self.make(topic)
            subscribers = self.subscribers(topic)
            if (name in subscribers) == subscribed:
                return EMPTY
            if not subscribed:
                self.subscriptions.remove((topic, name))
                return OK, b""
            if not subscribers and name != topic and (self.held(topic) or self.waiting(topic)):
                return self.text(int(Status.IN_USE), _IN_USE_TEXT)
            if len(subscribers) >= self.config.subscribers_max:
                return self.text(*over_limit(b"subscribers_max"))
            if len(self.subscriptions) >= self.config.subscriptions_max:
                return self.text(*over_limit(b"subscriptions_max"))
            self.subscriptions.append((topic, name))
            return OK, b""

        return OK, perform

    def prepare_subscriptions(self, command: bytes) -> Prepared:
        """Prepare a SUBSCRIPTIONS."""
        prefix, by_queue, after, limit = topics.decode_subscriptions(command)

        def rows() -> dict[Cursor, bytes]:
            pairs = [
                (name, topic) if by_queue else (topic, name)
                for topic, name in self.subscriptions
                if topic.startswith(prefix) and name.startswith(prefix)
            ]
            return {pair: encode_pair(pair) for pair in pairs}

        return self.page(rows, after, limit)

    def page(self, rows: Callable[[], dict[Cursor, bytes]], after: Cursor, limit: int) -> Prepared:
        """Prepare a listing of the encoded rows that follow a cursor."""
        if not 1 <= limit <= ROWS_MAX:
            return over_limit(b"limit: 1 to %d" % ROWS_MAX)

        def perform() -> Result:
            if not self.begin_listing():
                return REPLY_FULL
            found = [row for pair, row in sorted(rows().items()) if pair > after]
            for count in range(min(limit, len(found)), 0, -1) if found else (0,):
                payload = encode_page(count < len(found), found[:count])
                if self.spend(len(payload)):
                    return OK, payload
            return self.no_room()

        return OK, perform
