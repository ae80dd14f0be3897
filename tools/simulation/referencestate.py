"""ReferenceState: what each command does to messages (referencequeues.py), keys (referencekeys.py).

`prepare` decodes and checks a command, and gives what performs it: the commands of a list are all
decoded and checked before the first is performed. A list is undone by throwing the changed copy of
the state away (reference.py).
"""

from collections.abc import Callable
from copy import copy

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import commands, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import SETTING_DEFAULTS, SETTING_SINCE, Setting
from raftnet.wire.queueresults import Outcome, Reason
from raftnet.wire.transactions import KeyCondition, QueueCondition, TransactCondition
from tools.simulation.referencekeys import ReferenceKeys
from tools.simulation.referencequeues import (
    LEASED_BYTES, RETURNED_BYTES, TOLD_BYTES, Lease, Message, Queue, ReferenceQueues, Result, Wait)
from tools.simulation.referencetokens import ReferenceTokens

Prepared = tuple[int, Callable[[], Result] | bytes]
_OK, _EMPTY, _REPLY_FULL = int(Status.OK), (int(Status.EMPTY), b""), (int(Status.REPLY_FULL), b"")
_SEEN_PER_MOVED = 10        # messages that a REDRIVE looks at for each that it may move
_MOVED_BYTES = 16           # the result of PURGE and REDRIVE
_ENQUEUED_BYTES, _ENQUEUED_EACH_BYTES = 4, 9        # that of ENQUEUE_WITH, and for each message
_QUEUES_BYTES, _QUEUES_EACH_BYTES = 4, 9            # that of QUEUES, and for each beside its name
_COUNT_TEXT = b"count: 1 to dequeue_count_max"
_WAIT_TEXT = b"a wait is alone in its request and has a session"


def _limit(text: bytes) -> Result:
    return int(Status.LIMIT), text


class State(ReferenceKeys, ReferenceQueues, ReferenceTokens):
    """Queues, keys and tokens."""

    def __init__(self, config: MachineConfig, wire: WireConfig):
        ReferenceQueues.__init__(self, config, wire)
        ReferenceKeys.__init__(self)
        ReferenceTokens.__init__(self)

    def copy(self) -> "State":
        """All of it, to come back to."""
        other = copy(self)
        other.queues = {name: Queue(list(queue.ready), list(queue.delayed), queue.settings,
                                    dict(queue.dedup)) for name, queue in self.queues.items()}
        other.leases = {delivery: copy(lease) for delivery, lease in self.leases.items()}
        other.keys, other.changes = dict(self.keys), list(self.changes)
        other.waits, other.ended = list(self.waits), list(self.ended)
        other.tokens = dict(self.tokens)
        other.touched = list(self.touched)
        other.gone, other.came = dict(self.gone), dict(self.came)
        return other

    # --- replies

    def text(self, status: int, text: bytes) -> Result:
        """A refusal; without its text where the reply has no room for that."""
        return status, text if self.spend(len(text)) else b""

    def whole(self, payload: bytes) -> Result:
        """A result that is given whole, or not at all."""
        return (_OK, payload) if self.spend(len(payload)) else _REPLY_FULL

    def listed(self, rows: list[tuple], encode: Callable[[int, list[tuple]], bytes]) -> Result:
        """As many of the first rows as the reply has room for."""
        for count in range(len(rows), 0, -1):
            payload = encode(self.now_ms, rows[:count])
            if self.spend(len(payload)):
                return _OK, payload
        return self.no_room() if rows else _EMPTY

    def no_room(self) -> Result:
        """A list whose first row did not fit: what is left of the room goes with it."""
        self.room = 0
        return _REPLY_FULL

    # --- decode and check

    def prepare(self, operation: int, command: bytes) -> Prepared:
        """(OK, what performs it), or (status, text). Raises MalformedError."""
        prepare = {
            Operation.ENQUEUE: self._prepare_enqueue,
            Operation.DEQUEUE: self._prepare_dequeue,
            Operation.PEEK: self._prepare_peek,
            Operation.SIZE: self._prepare_size,
            Operation.QUEUES: self._prepare_queues,
            Operation.ENQUEUE_WITH: self._prepare_enqueue_with,
            Operation.LEASE: self._prepare_lease,
            Operation.ACK: self._prepare_ack,
            Operation.NACK: self._prepare_nack,
            Operation.RELEASE: self._prepare_release,
            Operation.REJECT: self._prepare_reject,
            Operation.EXTEND: self._prepare_extend,
            Operation.CONFIGURE: self._prepare_configure,
            Operation.DELETE_QUEUE: self._prepare_delete_queue,
            Operation.PURGE: self._prepare_purge,
            Operation.REDRIVE: self._prepare_redrive,
            Operation.PURGE_WITH: self._prepare_purge_with,
            Operation.REDRIVE_WITH: self._prepare_redrive_with,
            Operation.DESCRIBE: self._prepare_describe,
            Operation.DESCRIBE_WITH: self._prepare_describe,
            Operation.LEASES: self._prepare_leases,
            Operation.INSPECT: self._prepare_inspect,
            Operation.LEASE_WITH: self._prepare_lease,
            Operation.INSPECT_WITH: self._prepare_inspect_with,
            Operation.KV_GET: self.prepare_get,
            Operation.KV_PUT: self.prepare_put,
            Operation.KV_DELETE: self.prepare_delete,
            Operation.KV_LIST: self.prepare_list,
            Operation.TOKEN_PUT: self.prepare_token_put,
            Operation.TOKEN_DELETE: self.prepare_token_delete,
            Operation.TOKENS: self.prepare_tokens,
            Operation.FORBIDDEN: lambda _: (int(Status.FORBIDDEN), b"")}.get(operation)
        return (int(Status.UNKNOWN), b"") if prepare is None else prepare(command)

    # --- messages in

    def _prepare_enqueue(self, command: bytes) -> Prepared:
        name, bodies = commands.decode_enqueue(command)
        if max(map(len, bodies)) > self.message_bytes_max:
            return _limit(b"message_bytes_max")

        def perform() -> Result:
            refusal = self.make_room(name, bodies)
            if refusal is not None:
                return refusal
            ttl_ms = self.setting(name, Setting.TTL_MS)
            ids = [self.add(name, body, 0, 0, ttl_ms) for body in bodies]
            return _OK, commands.encode_enqueue_result(ids[0])
        return _OK, perform

    def _prepare_enqueue_with(self, command: bytes) -> Prepared:
        name, priority, delay_ms, ttl_ms, dedup_ids, bodies = (
            queuecommands.decode_enqueue_with(command))
        if priority >= self.config.priorities:
            return _limit(b"priorities")
        if delay_ms > self.config.delay_ms_max:
            return _limit(b"delay_ms_max")
        if ttl_ms > self.config.ttl_ms_max:
            return _limit(b"ttl_ms_max")
        if max(map(len, bodies)) > self.message_bytes_max:
            return _limit(b"message_bytes_max")

        def perform() -> Result:
            if not self.spend(_ENQUEUED_BYTES + _ENQUEUED_EACH_BYTES * len(bodies)):
                return _REPLY_FULL
            queue = self.make(name)
            window_ms = self.setting(name, Setting.DEDUP_WINDOW_MS)
            # Who of them is the first with an id that is not known: the others are its duplicates.
            known = {dedup_id: message_id for dedup_id, (message_id, expires_ms)
                     in queue.dedup.items() if window_ms and expires_ms > self.now_ms}
            new, seen = [], set(known)
            for dedup_id, body in zip(dedup_ids, bodies):
                if not (window_ms and dedup_id) or dedup_id not in seen:
                    new.append(body)
                    seen.add(dedup_id)
            fresh = {each for each in dedup_ids if window_ms and each and each not in known}
            remembered = sum(len(other.dedup) for other in self.queues.values())
            if remembered + len(fresh) > self.config.dedup_ids_max:
                return _limit(b"dedup_ids_max")
            refusal = self.make_room(name, new) if new else None
            if refusal is not None:
                return refusal
            ids, duplicates = [], []
            for dedup_id, body in zip(dedup_ids, bodies):
                again = bool(window_ms and dedup_id) and dedup_id in known
                duplicates.append(again)
                if again:
                    ids.append(known[dedup_id])
                    continue
                ids.append(self.add(name, body, priority, delay_ms,
                                    ttl_ms or self.setting(name, Setting.TTL_MS)))
                if window_ms and dedup_id:
                    known[dedup_id] = ids[-1]
                    queue.dedup[dedup_id] = ids[-1], self.now_ms + window_ms
            return _OK, queueresults.encode_enqueue_with_result(ids, duplicates)
        return _OK, perform

    # --- messages out

    def _prepare_dequeue(self, command: bytes) -> Prepared:
        name, count, wait_ms = commands.decode_dequeue(command)
        if wait_ms:
            return _limit(_WAIT_TEXT)
        if not 1 <= count <= self.config.dequeue_count_max:
            return _limit(_COUNT_TEXT)
        return _OK, lambda: self._fetch(Wait(b"", 0, 0, name, count))

    def _prepare_lease(self, command: bytes) -> Prepared:
        name, count, wait_ms, lease_ms, consumer = queuecommands.decode_lease(command)
        if wait_ms:
            return _limit(_WAIT_TEXT)
        if not 1 <= count <= self.config.dequeue_count_max:
            return _limit(_COUNT_TEXT)
        if not 1 <= lease_ms <= self.config.lease_ms_max:
            return _limit(b"lease_ms: 1 to lease_ms_max")

        def perform() -> Result:
            if self.queue(name).ready and not self.moves:
                return _REPLY_FULL
            before = self.next_delivery
            result = self._fetch(Wait(b"", 0, 0, name, min(count, self.moves), lease_ms, consumer,
                                      command[0] == Operation.LEASE_WITH))
            self.moves -= self.next_delivery - before
            return result
        return _OK, perform

    def _fetch(self, wait: Wait) -> Result:
        """What somebody gets who need not wait."""
        if not self.queue(wait.queue).ready:
            return _EMPTY
        if not wait.lease_ms:
            taken = self.take(wait.queue, wait.count)
            return (_OK, _messages(taken)) if taken else _REPLY_FULL
        if len(self.leases) >= self.config.leases_max:
            return _limit(b"leases_max")
        leases = self.lease(wait.queue, wait.count, wait.lease_ms, wait.consumer,
                            TOLD_BYTES if wait.tells_sent else LEASED_BYTES)
        if not leases:
            return _REPLY_FULL
        if wait.tells_sent:
            return _OK, queueresults.encode_lease_with_result(self.now_ms, [
                (lease.message.id, lease.delivery, lease.message.deliveries, lease.message.sent_ms,
                 lease.message.body, b"") for lease in leases])
        return _OK, queueresults.encode_lease_result([
            (lease.message.id, lease.delivery, lease.message.deliveries, lease.message.body)
            for lease in leases])

    def take_or_wait(self, command: bytes, session: bytes, first: int) -> Result | None:
        """A DEQUEUE, LEASE or LEASE_WITH alone in its request: None: it waits from now on. Raises
        MalformedError."""
        lease_ms, consumer, is_lease = 0, b"", command[0] != Operation.DEQUEUE
        if is_lease:
            name, count, wait_ms, lease_ms, consumer = queuecommands.decode_lease(command)
        else:
            name, count, wait_ms = commands.decode_dequeue(command)
        if not wait_ms:
            status, action = self.prepare(command[0], command)
            return action() if status == _OK else self.text(status, action)
        if not 1 <= count <= self.config.dequeue_count_max:
            return self.text(*_limit(_COUNT_TEXT))
        if wait_ms > self.config.wait_ms_max:
            return self.text(*_limit(b"wait_ms_max"))
        if is_lease and not 1 <= lease_ms <= self.config.lease_ms_max:
            return self.text(*_limit(b"lease_ms: 1 to lease_ms_max"))
        wait = Wait(session, first, self.now_ms + wait_ms, name, count, lease_ms, consumer,
                    command[0] == Operation.LEASE_WITH)
        result = self._fetch(wait)
        if result == _EMPTY:
            if len(self.waits) >= self.config.waiters_max:
                return self.text(*_limit(b"waiters_max"))
            self.make(name)
            self.waits.append(wait)
            return None
        return result

    def end_wait(self, wait: Wait, result: Result) -> None:
        """It has an answer."""
        self.waits.remove(wait)
        self.ended.append((wait, result))

    def end_waits(self) -> None:
        """Those that have waited long enough."""
        for wait in self.first_due((wait.deadline_ms, number, wait)
                                   for number, wait in enumerate(self.waits)):
            self.end_wait(wait, _EMPTY)

    def serve(self) -> None:
        """Those who wait at queues that changed, in the order of asking, each up to its count."""
        touched, self.touched = dict.fromkeys(self.touched), []
        for name in touched:
            while self.waiting(name) and self.queue(name).ready:
                wait = self.waiting(name)[0]
                room, self.room = self.room, self.result_bytes_max      # it has a reply of its own
                self.end_wait(wait, self._fetch(wait))
                self.room = room
        self.touched = []
        self.settle()

    # --- receipts

    def _prepare_ack(self, command: bytes) -> Prepared:
        receipts = queuecommands.decode_ack(command)
        return self._receipts(receipts, self.ack)

    def _prepare_nack(self, command: bytes) -> Prepared:
        delay_ms, text, receipts = queuecommands.decode_nack(command)
        if delay_ms is not None and delay_ms > self.config.delay_ms_max:
            return _limit(b"delay_ms_max")
        return self._receipts(receipts, lambda lease: self.give_back(
            lease, self.now_ms, Reason.NACKED, text, delay_ms))

    def _prepare_release(self, command: bytes) -> Prepared:
        delay_ms, receipts = queuecommands.decode_release(command)
        if delay_ms > self.config.delay_ms_max:
            return _limit(b"delay_ms_max")
        return self._receipts(receipts, lambda lease: self.release(lease, delay_ms))

    def _prepare_reject(self, command: bytes) -> Prepared:
        text, receipts = queuecommands.decode_reject(command)
        return self._receipts(receipts, lambda lease: self.give_back(
            lease, self.now_ms, Reason.REJECTED, text, None))

    def _prepare_extend(self, command: bytes) -> Prepared:
        lease_ms, receipts = queuecommands.decode_extend(command)
        if not 1 <= lease_ms <= self.config.lease_ms_max:
            return _limit(b"lease_ms: 1 to lease_ms_max")
        return self._receipts(receipts, lambda lease: self.extend(lease, lease_ms))

    def _receipts(self, receipts: list[tuple[int, int]],
                  end: Callable[[Lease], Outcome]) -> Prepared:
        def perform() -> Result:
            outcomes = []
            for receipt in receipts:
                lease = self.find(*receipt)
                outcomes.append(Outcome.STALE if lease is None else end(lease))
            return _OK, queueresults.encode_outcomes_result(outcomes)
        return _OK, perform

    # --- a queue as a whole

    def _prepare_configure(self, command: bytes) -> Prepared:
        name, changes = queuecommands.decode_configure(command)
        if any(SETTING_SINCE.get(setting, 1) > self.state_version for setting in changes):
            return int(Status.MALFORMED), b""
        for setting, text in ((Setting.TTL_MS, b"ttl_ms_max"),
                              (Setting.DEDUP_WINDOW_MS, b"ttl_ms_max"),
                              (Setting.BACKOFF_MS, b"delay_ms_max"),
                              (Setting.BACKOFF_MAX_MS, b"delay_ms_max")):
            if changes.get(setting, 0) > getattr(self.config, text.decode()):
                return _limit(text)
        if changes.get(Setting.DEAD_LETTER) == name:
            return _limit(b"a queue is not its own dead-letter queue")

        def perform() -> Result:
            configured = sum(queue.settings is not None for queue in self.queues.values())
            queue = self.make(name)
            if queue.settings is None and configured >= self.config.settings_max:
                return self.text(*_limit(b"settings_max"))
            queue.settings = (queue.settings or {}) | changes
            return _OK, b""
        return _OK, perform

    def _prepare_delete_queue(self, command: bytes) -> Prepared:
        name = queuecommands.decode_delete_queue(command)

        def perform() -> Result:
            if self.is_vacant(name):
                return _EMPTY
            if self.waiting(name):
                return self.text(int(Status.IN_USE), b"somebody waits at the queue")
            if self.held(name):
                return self.text(int(Status.IN_USE), b"messages are ready, delayed or leased")
            self.make(name)
            self.queues[name] = Queue()
            return _OK, b""
        return _OK, perform

    def _prepare_purge(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_purge(command)
        return self._purge(name, limit, leased=False)

    def _prepare_purge_with(self, command: bytes) -> Prepared:
        return self._purge(*queuecommands.decode_purge_with(command))

    def _purge(self, name: bytes, limit: int, leased: bool) -> Prepared:
        if not 1 <= limit <= self.config.purge_count_max:
            return _limit(b"limit: 1 to purge_count_max")

        def perform() -> Result:
            if not self.moves or not self.spend(_MOVED_BYTES):
                return _REPLY_FULL
            if name not in self.queues:
                return _OK, queueresults.encode_purge_result(0, 0)
            queue = self.make(name)
            ready = sorted(queue.ready, key=lambda m: m.place)
            delayed = sorted(queue.delayed, key=lambda one: (one[0], one[1].place))
            most = min(limit, self.moves)
            removed = (ready + [message for _, message in delayed])[:most]
            for lease in self.leased(name)[:most - len(removed)] if leased else ():
                del self.leases[lease.delivery]
                removed.append(lease.message)
            self.moves -= len(removed)
            queue.ready, queue.delayed = ready[most:], delayed[max(0, most - len(ready)):]
            for message in removed:
                self.gone[message.id] = "purged"
            return _OK, queueresults.encode_purge_result(
                len(removed), len(queue.ready) + len(queue.delayed)
                + (len(self.leased(name)) if leased else 0))
        return _OK, perform

    def _prepare_redrive(self, command: bytes) -> Prepared:
        name, to, limit = queuecommands.decode_redrive(command)
        if to == name:
            return _limit(b"a queue's dead letters go to another queue")
        if not 1 <= limit <= self.config.redrive_count_max:
            return _limit(b"limit: 1 to redrive_count_max")

        def perform() -> Result:
            if not self.moves or not self.spend(_MOVED_BYTES):
                return _REPLY_FULL
            if name not in self.queues:
                return _OK, queueresults.encode_redrive_result(0, 0)
            queue = self.make(name)
            moving = []
            for message in self.in_order(name)[:min(_SEEN_PER_MOVED * limit, self.moves)]:
                if len(moving) == limit:
                    break
                self.moves -= 1
                if (to or message.origin) not in (b"", name):
                    moving.append(message)
            for message in moving:
                queue.ready.remove(message)
                self.move(to or message.origin, message, b"",
                          self.event(message, Reason.REDRIVEN))
            return _OK, queueresults.encode_redrive_result(len(moving), len(queue.ready))
        return _OK, perform

    def _prepare_redrive_with(self, command: bytes) -> Prepared:
        name, to, limit, after, ids = queuecommands.decode_redrive_with(command)
        if to == name:
            return _limit(b"a queue's dead letters go to another queue")
        if not 1 <= limit <= self.config.redrive_count_max:
            return _limit(b"limit: 1 to redrive_count_max")
        if len(ids) > limit:
            return _limit(b"ids: as many as the limit")

        def perform() -> Result:
            if not self.moves or to and self.moves < len(set(ids)):
                return _REPLY_FULL
            found, last, following = [], b"", b""
            for message in self.in_order(name):
                place = -message.priority, message.place
                if is_plain(message) or after is not None and place <= (-after[0], after[1]):
                    continue
                if not self.moves or len(found) == limit:
                    following = last
                    break
                self.moves -= 1
                last = queuecommands.encode_position(message.priority, message.place)
                if ((message.id in ids if ids else message.origin)
                        and (to or message.origin) not in (b"", name)):
                    found.append(message)
            if not self.spend(len(queueresults.encode_redrive_with_result(0, 0, following))):
                return _REPLY_FULL
            if name not in self.queues:
                return _OK, queueresults.encode_redrive_with_result(0, 0, b"")
            queue = self.make(name)
            if to and after is None:
                plain = [m for m in queue.ready if is_plain(m) and m.id in ids]
                self.moves = max(0, self.moves - len(plain))
                found = [message for message in self.in_order(name) if message in found + plain]
            for message in found:
                queue.ready.remove(message)
                self.move(to or message.origin, message, b"",
                          self.event(message, Reason.REDRIVEN))
            return _OK, queueresults.encode_redrive_with_result(len(found), len(queue.ready),
                                                                following)
        return _OK, perform

    # --- looking

    def _prepare_peek(self, command: bytes) -> Prepared:
        name, count = commands.decode_peek(command)
        if not 1 <= count <= self.config.dequeue_count_max:
            return _limit(_COUNT_TEXT)

        def perform() -> Result:
            ready = self.in_order(name)[:count]
            found = self.fitting(ready, RETURNED_BYTES)
            return (_OK, _messages(found)) if found else _REPLY_FULL if ready else _EMPTY
        return _OK, perform

    def _prepare_size(self, command: bytes) -> Prepared:
        name = commands.decode_size(command)

        def perform() -> Result:
            ready = self.queue(name).ready
            return self.whole(commands.encode_size_result(
                len(ready), sum(len(m.body) for m in ready)))
        return _OK, perform

    def _prepare_queues(self, command: bytes) -> Prepared:
        after, limit = commands.decode_queues(command)
        if not limit:
            return _limit(b"limit: at least 1")

        def perform() -> Result:
            found, room, passed = [], self.room - _QUEUES_BYTES, b""
            for name in [name for name in sorted(self.queues) if name > after]:
                if len(found) == limit:
                    break
                if self.held(name) or self.queue(name).settings is not None:
                    room -= len(name) + _QUEUES_EACH_BYTES
                    if room < 0:
                        return self.whole(commands.encode_queue_list(found)) if found else (
                            self.no_room())
                    found.append((name, len(self.queue(name).ready)))
                elif self.moves:
                    self.moves, passed = self.moves - 1, name
                elif found or passed:
                    # At least the last that was passed over: the next question begins behind it.
                    found = found or [(passed, 0)]
                    break
                else:
                    return self.no_room()
            return self.whole(commands.encode_queue_list(found))
        return _OK, perform

    def _prepare_describe(self, command: bytes) -> Prepared:
        name = queuecommands.decode_describe(command)
        encode = (queueresults.encode_describe_with_result if command[0] == Operation.DESCRIBE_WITH
                  else queueresults.encode_describe_result)

        def perform() -> Result:
            queue, held = self.queue(name), self.held(name)
            settings = {setting: self.setting(name, setting) for setting in SETTING_DEFAULTS}
            return self.whole(encode(queueresults.Description(
                queue.settings is not None, len(queue.ready), sum(len(m.body) for m in queue.ready),
                len(queue.delayed), len(self.leased(name)), len(self.waiting(name)),
                sum(len(m.body) for m in held), len(queue.dedup), settings)))
        return _OK, perform

    def _prepare_leases(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_leases(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return _limit(b"limit: 1 to shown_count_max")

        return _OK, lambda: self.listed(
            [(lease.message.id, lease.delivery, lease.deadline_ms, lease.taken_ms,
              lease.message.deliveries, lease.consumer) for lease in self.leased(name)[:limit]],
            queueresults.encode_leases_result)

    def _prepare_inspect(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_inspect(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return _limit(b"limit: 1 to shown_count_max")

        return _OK, lambda: self.listed(
            [(m.id, m.priority, m.deliveries, m.expires_ms, m.origin, m.history, m.body)
             for m in self.in_order(name)[:limit]], queueresults.encode_inspect_result)

    def _prepare_inspect_with(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_inspect(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return _limit(b"limit: 1 to shown_count_max")

        return _OK, lambda: self.listed(
            [(m.id, m.priority, m.deliveries, m.expires_ms, m.origin, m.history, m.body, m.sent_ms,
              b"")
             for m in self.in_order(name)[:limit]], queueresults.encode_inspect_with_result)

    def holds(self, condition: TransactCondition) -> bool:
        """Whether that is so now."""
        if isinstance(condition, KeyCondition):
            return self.key_is(condition.key, condition.condition)
        if isinstance(condition, QueueCondition):
            return (condition.at_least <= len(self.queue(condition.queue).ready)
                    <= condition.at_most)
        return self.find(*condition) is not None


def is_plain(message: Message) -> bool:
    """Tell whether the message was only enqueued, without a time to live."""
    return not (message.released or message.deliveries or message.expires_ms or message.origin
                or message.history or message.place != message.id)


def _messages(messages: list[Message]) -> bytes:
    return commands.encode_messages([(message.id, message.body) for message in messages])
