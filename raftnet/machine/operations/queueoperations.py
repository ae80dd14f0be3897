"""The commands on queues beside the plain ones of executor.py: leases and their ends, settings, and
the three that only look (DESCRIBE, LEASES, INSPECT). PURGE and REDRIVE are in purgeredrive.py.

Rules: as in executor.py: a command is decoded and checked first, then performed. Only decoding
raises, and only MalformedError. The bytes of a result count against the request's room, except the
byte for each receipt, whose command has sixteen. A list ends where the room does.
"""

from itertools import islice
from struct import Struct

from raftnet.errors import MalformedError
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.eventcounts import RELEASED
from raftnet.machine.contents.leases import Lease
from raftnet.machine.contents.message import later
from raftnet.machine.contents.queue import Queue
from raftnet.machine.contents.settings import DEFAULTS, Settings, default_dead_letter, defaults_of
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.operations.handlers import (EMPTY, IN_USE, LIMIT, OK, REPLY_FULL, STALE,
                                                 Prepared, Result, handles)
from raftnet.wire import jobs, queuecommands, queueresults
from raftnet.wire.operations import STEADY_SINCE, BOUNDED_SINCE, Operation
from raftnet.wire.queuecommands import SETTING_SINCE, Setting
from raftnet.wire.queueresults import Description, DescriptionWith, Outcome, Reason

_, _STALE, _DEAD_LETTERED = map(int, Outcome)       # 0 is DONE
_NACKED, _REJECTED = int(Reason.NACKED), int(Reason.REJECTED)
_DEAD_LETTER = int(Setting.DEAD_LETTER)
_ONE_DONE = (OK, queueresults.encode_outcomes_result(b"\0"))
_DESCRIPTION_BYTES = 122            # of DESCRIBE beside the dead-letter queue's name
_DESCRIPTION_WITH_BYTES = 140       # the same of DESCRIBE_WITH
_GROUPS_BYTES = 48                  # that DESCRIBE_WITH has more since groups and limits
_GROUPS_SINCE = SETTING_SINCE[Setting.GROUP_LIMIT]
_PAUSED_BYTES = 9                   # that it has more since queues can be paused
_PAUSED_SINCE = SETTING_SINCE[Setting.PAUSED]
_LIST_BYTES = 12                    # of LEASES and INSPECT: replicated time, count
_LEASE_BYTES = 37                   # of one of LEASES, beside the consumer
_MESSAGE_BYTES = 27                 # of one of INSPECT, beside message, origin and history
_EVENT_BYTES = 31                   # of one event of a history, beside consumer and text
_SENT_BYTES = 12                    # what INSPECT_WITH tells of each beyond, and a length
_LEASE_WITH, _INSPECT_WITH, _DESCRIBE_WITH = map(int, (
    Operation.LEASE_WITH, Operation.INSPECT_WITH, Operation.DESCRIBE_WITH))
ONE_ACK = Struct(">BIQQ")           # operation, number of receipts, message id, delivery
_TOGETHER_MIN = 16                  # fewer receipts are acknowledged one by one
_DECODED_LEASES_MAX = 512           # each takes at most about 1.5 KB

# Queue, wait_ms, the limit that it exceeds or None, (count, lease_ms, consumer, is a LEASE_WITH).
DecodedLease = tuple[bytes, int, bytes | None, tuple[int, int, bytes, bool]]


class QueueOperations:
    """The handlers of an executor's commands on queues."""

    __slots__ = ("_executor", "_config", "_deliveries", "_decoded_leases")

    def __init__(self, executor, deliveries: Deliveries):
        self._executor = executor
        self._config = executor.config
        self._deliveries = deliveries
        self._decoded_leases: dict[bytes, DecodedLease] = {}    # by command

    # --- decode and check

    def checked_lease(self, count: int, wait_ms: int, lease_ms: int) -> bytes | None:
        """The limit that a LEASE passes; None: it may be performed."""
        config = self._config
        if not 1 <= count <= config.dequeue_count_max:
            return b"count: 1 to dequeue_count_max"
        if wait_ms > config.wait_ms_max:
            return b"wait_ms_max"
        if not 1 <= lease_ms <= config.lease_ms_max:
            return b"lease_ms: 1 to lease_ms_max"
        return None

    def decoded_lease(self, command: bytes) -> DecodedLease:
        """Decode and check a LEASE or LEASE_WITH. The result is cached, because each consumer
        repeats one command. Raises MalformedError."""
        decoded = self._decoded_leases.get(command)
        if decoded is None:
            name, count, wait_ms, lease_ms, consumer = queuecommands.decode_lease(command)
            decoded = (name, wait_ms, self.checked_lease(count, wait_ms, lease_ms),
                       (count, lease_ms, consumer, command[0] == _LEASE_WITH))
            if len(self._decoded_leases) == _DECODED_LEASES_MAX:
                self._decoded_leases.clear()
            self._decoded_leases[command] = decoded
        return decoded

    @handles(Operation.LEASE, Operation.LEASE_WITH)
    def _prepare_lease(self, command: bytes) -> Prepared:
        name, wait_ms, over, what = self.decoded_lease(command)
        if wait_ms:
            return LIMIT, b"a wait is alone in its request and has a session"
        if over is not None:
            return LIMIT, over
        return OK, (self._lease, name, what)

    @handles(Operation.ACK)
    def _prepare_ack(self, command: bytes) -> Prepared:
        if len(command) == ONE_ACK.size:
            _, count, message_id, delivery = ONE_ACK.unpack(command)
            if count == 1:
                return OK, (self._ack_one, message_id, delivery)
        return self._receipts(self._ack, queuecommands.decode_ack(command), None)

    @handles(Operation.ACK_WITH)
    def _prepare_ack_with(self, command: bytes) -> Prepared:
        receipt, result, failed = jobs.decode_ack_with(command)
        if len(result) > self._executor.message_bytes_max - jobs.STATE_BYTES_MAX:
            return LIMIT, b"message_bytes_max"
        return OK, (self._ack_with, receipt, (jobs.FAILED if failed else jobs.DONE, result))

    @handles(Operation.NACK)
    def _prepare_nack(self, command: bytes) -> Prepared:
        delay_ms, reason, receipts = queuecommands.decode_nack(command)
        if delay_ms is not None and delay_ms > self._config.delay_ms_max:
            return LIMIT, b"delay_ms_max"
        return self._receipts(self._give_back, receipts, (_NACKED, reason, delay_ms))

    @handles(Operation.RELEASE)
    def _prepare_release(self, command: bytes) -> Prepared:
        delay_ms, receipts = queuecommands.decode_release(command)
        if delay_ms == queuecommands.REFUND and self._executor.state_version >= STEADY_SINCE:
            return self._receipts(self._refund, receipts, (RELEASED, b"", 0))
        if delay_ms > self._config.delay_ms_max:
            return LIMIT, b"delay_ms_max"
        return self._receipts(self._give_back, receipts, (RELEASED, b"", delay_ms))

    @handles(Operation.REJECT)
    def _prepare_reject(self, command: bytes) -> Prepared:
        reason, receipts = queuecommands.decode_reject(command)
        return self._receipts(self._give_back, receipts, (_REJECTED, reason, None))

    @handles(Operation.EXTEND)
    def _prepare_extend(self, command: bytes) -> Prepared:
        lease_ms, receipts = queuecommands.decode_extend(command)
        if not 1 <= lease_ms <= self._config.lease_ms_max:
            return LIMIT, b"lease_ms: 1 to lease_ms_max"
        return self._receipts(self._extend, receipts, lease_ms)

    def _receipts(self, function, receipts: list[tuple[int, int]], how) -> Prepared:
        if len(receipts) > self._config.receipts_per_command_max:
            return LIMIT, b"receipts_per_command_max"
        return OK, (function, receipts, how)

    @handles(Operation.CONFIGURE)
    def _prepare_configure(self, command: bytes) -> Prepared:
        name, changes = queuecommands.decode_configure(command)
        config = self._config
        for setting, most, text in (
                (Setting.TTL_MS, config.ttl_ms_max, b"ttl_ms_max"),
                (Setting.DEDUP_WINDOW_MS, config.ttl_ms_max, b"ttl_ms_max"),
                (Setting.BACKOFF_MS, config.delay_ms_max, b"delay_ms_max"),
                (Setting.BACKOFF_MAX_MS, config.delay_ms_max, b"delay_ms_max")):
            if changes.get(setting, 0) > most:
                return LIMIT, text
        if changes.get(_DEAD_LETTER) == name:
            return LIMIT, b"a queue is not its own dead-letter queue"
        return OK, (self._configure, name, changes)

    @handles(Operation.DELETE_QUEUE)
    def _prepare_delete(self, command: bytes) -> Prepared:
        return OK, (self._delete, queuecommands.decode_delete_queue(command), None)

    @handles(Operation.DESCRIBE, Operation.DESCRIBE_WITH)
    def _prepare_describe(self, command: bytes) -> Prepared:
        return OK, (self._describe, queuecommands.decode_describe(command),
                    command[0] == _DESCRIBE_WITH)

    @handles(Operation.LEASES)
    def _prepare_leases(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_leases(command)
        return self._limited(self._leases, name, limit, limit)

    @handles(Operation.INSPECT, Operation.INSPECT_WITH)
    def _prepare_inspect(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_inspect(command)
        return self._limited(self._inspect, name, limit, (limit, command[0] == _INSPECT_WITH))

    def _limited(self, function, name: bytes, limit: int, argument: object) -> Prepared:
        if not 1 <= limit <= self._config.shown_count_max:
            return LIMIT, b"limit: 1 to shown_count_max"
        return OK, (function, name, argument)

    # --- deliveries

    def lease_plain(self, command: bytes) -> Result | None:
        """Perform a lease of one message that ends its request, if it is valid, does not wait, and
        finds a plain message to which no limit applies. Otherwise do nothing, and return None."""
        try:
            name, wait_ms, over, (count, lease_ms, consumer, tells_sent) = (
                self.decoded_lease(command))
        except MalformedError:
            return None
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        if (wait_ms or over or count != 1 or queue is None or not queue.ordinary
                or not queue.messages or executor.withheld_each or executor.throttle.is_on):
            return None
        return self._deliveries.lease(name, queue, 1, executor.room, lease_ms, consumer,
                                      tells_sent)[0]

    def _lease(self, name: bytes, what: tuple[int, int, bytes, bool]) -> Result:
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        if queue is None or not (queue.messages or queue.ready()):
            return EMPTY, b""
        if not executor.moves:
            return REPLY_FULL, b""
        if executor.withheld:
            return executor.with_all_room(self._lease, name, what)
        count, lease_ms, consumer, tells_sent = what
        first = executor.leases.next_delivery
        take = (self._deliveries.lease if queue.ordinary and not executor.throttle.is_on
                else executor.fetch)
        result, executor.room = take(
            name, queue, min(count, executor.moves), executor.room, lease_ms, consumer, tells_sent)
        executor.moves -= executor.leases.next_delivery - first
        return result

    def _ack_one(self, message_id: int, delivery: int) -> Result:
        lease = self._deliveries.held(message_id, delivery)
        if lease is None:
            return self._outcomes(bytearray((_STALE,)))
        self._deliveries.acknowledge(lease)
        return _ONE_DONE

    def _ack(self, receipts: list[tuple[int, int]], _: None) -> Result:
        held, acknowledge = self._deliveries.held, self._deliveries.acknowledge
        outcomes = bytearray(len(receipts))
        if len(receipts) >= _TOGETHER_MIN and self._deliveries.acknowledge_together(receipts):
            return self._outcomes(outcomes)
        for at, (message_id, delivery) in enumerate(receipts):
            lease = held(message_id, delivery)
            if lease is None:
                outcomes[at] = _STALE
            else:
                acknowledge(lease)
        return self._outcomes(outcomes)

    def _ack_with(self, receipt: tuple[int, int], outcome: tuple[bytes, bytes]) -> Result:
        lease = self._deliveries.held(*receipt)
        if lease is None:
            return self._outcomes(bytearray((_STALE,)))
        self._deliveries.acknowledge(lease, *outcome)
        return _ONE_DONE

    def _refund(self, receipts: list[tuple[int, int]], how: tuple[int, bytes, int]) -> Result:
        for receipt in dict.fromkeys(receipts):
            if (lease := self._deliveries.held(*receipt)) is not None:
                self._executor.limits.refund(lease.queue, lease.taken_ms)
        return self._give_back(receipts, how)

    def _give_back(self, receipts: list[tuple[int, int]],
                   how: tuple[int, bytes, int | None]) -> Result:
        reason, text, delay_ms = how
        deliveries = self._deliveries
        if len(receipts) == 1:
            lease = deliveries.held(*receipts[0])
            if lease is None:
                return self._outcomes(bytearray((_STALE,)))
            return self._outcomes(bytearray((_DEAD_LETTERED if deliveries.give_back(
                lease, self._executor.now_ms, reason, text, delay_ms) else 0,)))
        outcomes = bytearray(len(receipts))
        found: dict[int, tuple[int, Lease]] = {}        # by delivery: each ends once
        for at, (message_id, delivery) in enumerate(receipts):
            lease = deliveries.held(message_id, delivery)
            if lease is None or delivery in found:
                outcomes[at] = _STALE
            else:
                found[delivery] = at, lease
        leases = [lease for _, lease in found.values()]
        answers = deliveries.give_back_all(leases, reason, text, delay_ms)
        for (at, _), is_dead in zip(found.values(), answers):
            if is_dead:
                outcomes[at] = _DEAD_LETTERED
        return self._outcomes(outcomes)

    def _extend(self, receipts: list[tuple[int, int]], lease_ms: int) -> Result:
        deliveries = self._deliveries
        outcomes = bytearray(len(receipts))
        for at, (message_id, delivery) in enumerate(receipts):
            lease = deliveries.held(message_id, delivery)
            if lease is None:
                outcomes[at] = _STALE
            else:
                deliveries.extend(lease, lease_ms)
        return self._outcomes(outcomes)

    def _outcomes(self, outcomes: bytearray) -> Result:
        """STALE in an atomic list: then the list is undone."""
        stale = self._executor.journal is not None and _STALE in outcomes
        return STALE if stale else OK, queueresults.encode_outcomes_result(outcomes)

    # --- a queue as a whole

    def _configure(self, name: bytes, changes: dict[int, int | bytes]) -> Result:
        executor = self._executor
        queue = executor.queues.make(name)
        executor.touched(name)
        before = queue.settings
        if before is None and executor.configured >= self._config.settings_max:
            return executor.text(LIMIT, b"settings_max")
        settings = (before or defaults_of(name)).changed(changes)
        if settings.buries_expired and not (settings.dead_letter or default_dead_letter(name)):
            return executor.text(LIMIT, b"no dead-letter queue for expired messages")
        self._set(queue, settings)
        window_ms = queue.settings.dedup_window_ms
        if (queue.dedup and window_ms < (before or DEFAULTS).dedup_window_ms
                and executor.state_version >= BOUNDED_SINCE):
            if executor.journal is not None:
                executor.journal.append((setattr, queue.dedup, "periods", queue.dedup.periods))
            queue.dedup.shorten(executor.next_message_id, later(executor.now_ms, window_ms))
            self._deliveries.dedups.note_first(name)
        if executor.throttle.is_on:
            self._deliveries.expiries.note_first(name)
        return OK, b""

    def _set(self, queue: Queue, settings: Settings | None) -> None:
        executor, before = self._executor, queue.settings
        executor.configured += (settings is not None) - (before is not None)
        rate_per_day = (settings or DEFAULTS).rate_per_day
        if before is not None and before.rate_per_day != rate_per_day:
            executor.limits.change_rate(queue, before.rate_per_day, rate_per_day)
        queue.settings = settings
        queue.update_ordinary()
        if executor.journal is not None:
            executor.journal.append((self._undo_set, queue, before))

    def _undo_set(self, queue: Queue, before: Settings | None) -> None:
        self._executor.configured += (before is not None) - (queue.settings is not None)
        queue.settings = before
        queue.update_ordinary()

    def _delete(self, name: bytes, _: None) -> Result:
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        if queue is None or queue.vacant():
            executor.queues.note_deleted(name)
            return EMPTY, b""
        if queue.waiters:
            return executor.text(IN_USE, b"somebody waits at the queue")
        if queue.held():
            return executor.text(IN_USE, b"messages are ready, delayed or leased")
        executor.touched(name)
        executor.queues.note_deleted(name)
        if queue.settings is not None:
            self._set(queue, None)
        if queue.dedup:
            self._set_dedup(queue, Dedup())     # not None: what is noted of it is to be forgotten
        return OK, b""

    def _set_dedup(self, queue: Queue, dedup) -> None:
        executor, before = self._executor, queue.dedup
        executor.dedup_count += len(dedup or ()) - len(before or ())
        queue.dedup = dedup
        executor.dropped.append(before)
        if executor.journal is not None:
            executor.journal.append((self._undo_set_dedup, queue, before))

    def _undo_set_dedup(self, queue: Queue, before) -> None:
        self._executor.dedup_count += len(before or ()) - len(queue.dedup or ())
        queue.dedup = before
        self._executor.dropped.remove(before)

    # --- what only looks at a queue

    def _describe(self, name: bytes, tells_all: bool) -> Result:
        executor = self._executor
        queue = executor.queues.by_name.get(name)
        settings = (queue and queue.settings) or defaults_of(name)
        size = len(settings.dead_letter) + (
            _DESCRIPTION_WITH_BYTES if tells_all else _DESCRIPTION_BYTES)
        tells_groups = tells_all and executor.state_version >= _GROUPS_SINCE
        size += _GROUPS_BYTES if tells_groups else 0
        size += tells_all and settings.expired == queuecommands.Expired.DEAD_LETTER
        values = settings.by_number()
        if executor.state_version < _PAUSED_SINCE:
            del values[Setting.PAUSED]
        elif tells_all:
            size += _PAUSED_BYTES
        if size > executor.room:
            return REPLY_FULL, b""
        executor.room -= size
        if queue is None:
            queue = executor.queues.forgotten       # always empty
        description = Description(
            queue.settings is not None, queue.ready(), queue.size_bytes,
            len(queue.delayed or ()), len(queue.leased or ()), len(queue.waiters or ()),
            queue.size_bytes + queue.away_bytes, len(queue.dedup or ()), values)
        if tells_groups:
            description = DescriptionWith.of(
                description, queue.behind(), len(queue.groups or ()), len(queue.subscribers),
                executor.limits.bound_of(name, queue))
        else:
            description = description._replace(settings={
                setting: value for setting, value in values.items()
                if SETTING_SINCE.get(setting, 0) < _GROUPS_SINCE})
        return OK, (queueresults.encode_describe_with_result(description) if tells_all
                    else queueresults.encode_describe_result(description))

    def _leases(self, name: bytes, limit: int) -> Result:
        executor = self._executor
        room = executor.room - _LIST_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None or not queue.leased:
            return EMPTY, b""
        found = []
        for lease in islice(queue.leases(executor.leases), limit):
            room -= _LEASE_BYTES + len(lease.consumer)
            if room < 0:
                break
            found.append((lease.message.id, lease.delivery, lease.deadline_ms, lease.taken_ms,
                          lease.message.deliveries, lease.consumer))
        if not found:
            return executor.no_room()
        payload = queueresults.encode_leases_result(executor.now_ms, found)
        executor.room -= len(payload)
        return OK, payload

    def _inspect(self, name: bytes, what: tuple[int, bool]) -> Result:
        executor = self._executor
        room = executor.room - _LIST_BYTES
        queue = executor.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return EMPTY, b""
        limit, tells_sent = what
        found = []
        for item in islice(queue.items(), limit):
            message = queue.message_of(item)
            room -= _MESSAGE_BYTES + len(message.body) + len(message.origin)
            if tells_sent:
                room -= _SENT_BYTES + len(message.tags)
            for event in message.history:
                room -= _EVENT_BYTES + len(event.consumer) + len(event.text)
            if room < 0:
                break
            row = (message.id, message.priority, message.deliveries, message.expires_ms,
                   message.origin, message.history, bytes(message.body))
            found.append((*row, message.sent_ms, message.tags) if tells_sent else row)
        if not found:
            return executor.no_room()
        encode = (queueresults.encode_inspect_with_result if tells_sent
                  else queueresults.encode_inspect_result)
        payload = encode(executor.now_ms, found)
        executor.room -= len(payload)
        return OK, payload
