"""The state of the reference model: its parts put together, and the commands on whole queues.

`prepare` decodes and checks a command, and returns the function that executes it, because all
commands of a transaction are checked before the first one runs.
"""

from collections.abc import Callable
from itertools import takewhile

from raftnet.wire import commands, jobs, queuecommands, queueresults
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.queuecommands import SETTING_DEFAULTS, SETTING_SINCE, Expired, Setting
from raftnet.wire.queueresults import Description, DescriptionWith, Outcome, Reason
from raftnet.wire.transactions import KeyCondition, QueueCondition, TransactCondition
from tools.simulation.referencemessages import ReferenceMessages
from tools.simulation.referencequeues import DEAD_ENDING, RETURNED_BYTES, Lease, Message, Queue
from tools.simulation.referencereceives import ReferenceReceives
from tools.simulation.referencerequest import EMPTY, OK, REPLY_FULL, Prepared, Result, over_limit
from tools.simulation.referenceschedules import ReferenceSchedules
from tools.simulation.referencetakes import COUNT_TEXT, encode_messages
from tools.simulation.referencetokens import ReferenceTokens

_SEEN_PER_MOVED = 10        # messages that a REDRIVE looks at for each that it may move
_MOVED_BYTES = 16           # the result of PURGE and REDRIVE
_QUEUES_BYTES, _QUEUES_EACH_BYTES = 4, 9            # that of QUEUES, and for each beside its name
_GROUPS_SINCE = _INDEXED_SINCE = 4      # version of the replicated state


class State(ReferenceSchedules, ReferenceReceives, ReferenceMessages, ReferenceTokens):
    """Queues, keys, topics, schedules and tokens."""

    # --- decode and check

    def prepare(self, operation: int, command: bytes) -> Prepared:
        """(OK, what performs it), or (status, text). Raises MalformedError."""
        prepare = {
            Operation.ENQUEUE: self.prepare_enqueue,
            Operation.DEQUEUE: self.prepare_take,
            Operation.PEEK: self._prepare_peek,
            Operation.SIZE: self._prepare_size,
            Operation.QUEUES: self._prepare_queues,
            Operation.ENQUEUE_WITH: self.prepare_send,
            Operation.SEND: self.prepare_send,
            Operation.RESTORE: self.prepare_restore,
            Operation.LEASE: self.prepare_take,
            Operation.ACK: self._prepare_ack,
            Operation.ACK_WITH: self._prepare_ack_with,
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
            Operation.LEASE_WITH: self.prepare_take,
            Operation.RECEIVE: self.prepare_take,
            Operation.SETTLE: self.prepare_settle,
            Operation.INSPECT_WITH: self._prepare_inspect_with,
            Operation.CANCEL_MESSAGES: self.prepare_ids,
            Operation.PROMOTE: self.prepare_ids,
            Operation.PROMOTE_WITH: self.prepare_ids,
            Operation.LIST_MESSAGES: self.prepare_list_messages,
            Operation.WAITERS: self.prepare_waiters,
            Operation.SUBSCRIBE: self.prepare_subscribe,
            Operation.SUBSCRIPTIONS: self.prepare_subscriptions,
            Operation.SCHEDULE: self.prepare_schedule,
            Operation.SCHEDULES: self.prepare_schedules,
            Operation.SCHEDULE_GET: self.prepare_schedule_get,
            Operation.KV_GET: self.prepare_get,
            Operation.KV_PUT: self.prepare_put,
            Operation.KV_DELETE: self.prepare_delete,
            Operation.KV_LIST: self.prepare_list,
            Operation.TOKEN_PUT: self.prepare_token_put,
            Operation.TOKEN_DELETE: self.prepare_token_delete,
            Operation.TOKENS: self.prepare_tokens,
            Operation.FORBIDDEN: lambda _: (int(Status.FORBIDDEN), b"")}.get(operation)
        return (int(Status.UNKNOWN), b"") if prepare is None else prepare(command)

    # --- receipts

    def _prepare_ack(self, command: bytes) -> Prepared:
        receipts = queuecommands.decode_ack(command)
        return self._receipts(receipts, self.ack)

    def _prepare_ack_with(self, command: bytes) -> Prepared:
        receipt, result, failed = jobs.decode_ack_with(command)
        if len(b"failed\n" + result) > self.message_bytes_max:
            return over_limit(b"message_bytes_max")
        return self._receipts([receipt], lambda lease: self.ack(
            lease, b"failed" if failed else b"done", result))

    def _prepare_nack(self, command: bytes) -> Prepared:
        delay_ms, text, receipts = queuecommands.decode_nack(command)
        if delay_ms is not None and delay_ms > self.config.delay_ms_max:
            return over_limit(b"delay_ms_max")
        return self._receipts(receipts, lambda lease: self.give_back(
            lease, self.now_ms, Reason.NACKED, text, delay_ms))

    def _prepare_release(self, command: bytes) -> Prepared:
        delay_ms, receipts = queuecommands.decode_release(command)
        if delay_ms == queuecommands.REFUND and self.state_version >= 5:
            return self._receipts(receipts, self.release_with_refund)
        if delay_ms > self.config.delay_ms_max:
            return over_limit(b"delay_ms_max")
        return self._receipts(receipts, lambda lease: self.release(lease, delay_ms))

    def _prepare_reject(self, command: bytes) -> Prepared:
        text, receipts = queuecommands.decode_reject(command)
        return self._receipts(receipts, lambda lease: self.give_back(
            lease, self.now_ms, Reason.REJECTED, text, None))

    def _prepare_extend(self, command: bytes) -> Prepared:
        lease_ms, receipts = queuecommands.decode_extend(command)
        if not 1 <= lease_ms <= self.config.lease_ms_max:
            return over_limit(b"lease_ms: 1 to lease_ms_max")
        return self._receipts(receipts, lambda lease: self.extend(lease, lease_ms))

    def _receipts(self, receipts: list[tuple[int, int]],
                  end: Callable[[Lease], Outcome]) -> Prepared:
        def perform() -> Result:
            outcomes = []
            for receipt in receipts:
                lease = self.find(*receipt)
                outcomes.append(Outcome.STALE if lease is None else end(lease))
            return OK, queueresults.encode_outcomes_result(outcomes)
        return OK, perform

    # --- a queue as a whole

    def _prepare_configure(self, command: bytes) -> Prepared:
        name, changes = queuecommands.decode_configure(command)
        if any(SETTING_SINCE.get(setting, 1) > self.state_version for setting in changes) or (
                changes.get(Setting.EXPIRED) == Expired.DEAD_LETTER and self.state_version < 7):
            return int(Status.MALFORMED), b""
        for setting, text in ((Setting.TTL_MS, b"ttl_ms_max"),
                              (Setting.DEDUP_WINDOW_MS, b"ttl_ms_max"),
                              (Setting.BACKOFF_MS, b"delay_ms_max"),
                              (Setting.BACKOFF_MAX_MS, b"delay_ms_max")):
            if changes.get(setting, 0) > getattr(self.config, text.decode()):
                return over_limit(text)
        if changes.get(Setting.DEAD_LETTER) == name:
            return over_limit(b"a queue is not its own dead-letter queue")

        def perform() -> Result:
            configured = sum(queue.settings is not None for queue in self.queues.values())
            queue = self.make(name)
            if queue.settings is None and configured >= self.config.settings_max:
                return self.text(*over_limit(b"settings_max"))
            after = (queue.settings or {}) | changes
            has_default = not name.endswith(DEAD_ENDING) and len(name) <= 250
            if after.get(Setting.EXPIRED) == Expired.DEAD_LETTER and not (
                    has_default or after.get(Setting.DEAD_LETTER)):
                return self.text(*over_limit(b"no dead-letter queue for expired messages"))
            rate = self.setting(name, Setting.RATE_PER_DAY)
            if changes.get(Setting.RATE_PER_DAY, rate) != rate:
                self.change_rate(name, changes[Setting.RATE_PER_DAY])
            window_ms = self.setting(name, Setting.DEDUP_WINDOW_MS)
            if changes.get(Setting.DEDUP_WINDOW_MS, window_ms) < window_ms and (
                    self.state_version >= 5):
                self.shorten_window(name, changes[Setting.DEDUP_WINDOW_MS])
            queue.settings = after
            return OK, b""
        return OK, perform

    def _prepare_delete_queue(self, command: bytes) -> Prepared:
        name = queuecommands.decode_delete_queue(command)

        def perform() -> Result:
            if self.is_vacant(name):
                return EMPTY
            if self.waiting(name):
                return self.text(int(Status.IN_USE), b"somebody waits at the queue")
            if self.held(name):
                return self.text(int(Status.IN_USE), b"messages are ready, delayed or leased")
            self.make(name)
            self.queues[name] = Queue()
            return OK, b""
        return OK, perform

    def _prepare_purge(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_purge(command)
        return self._purge(name, limit, leased=False)

    def _prepare_purge_with(self, command: bytes) -> Prepared:
        return self._purge(*queuecommands.decode_purge_with(command))

    def _purge(self, name: bytes, limit: int, leased: bool) -> Prepared:
        if not 1 <= limit <= self.config.purge_count_max:
            return over_limit(b"limit: 1 to purge_count_max")

        def perform() -> Result:
            if not self.moves or not self.spend(_MOVED_BYTES):
                return REPLY_FULL
            if name not in self.queues:
                return OK, queueresults.encode_purge_result(0, 0)
            queue = self.make(name)
            leases = self.leased(name) if leased else []
            delayed = sorted(queue.delayed, key=lambda one: (one[0], one[1].place))
            removable = (sorted(queue.behind, key=lambda m: (m.group, m.rank))
                         + sorted(queue.ready, key=lambda m: m.place)
                         + [message for _, message in delayed] + [one.message for one in leases])
            removed = removable[:min(limit, self.moves)]
            self.moves -= len(removed)
            queue.behind = [message for message in queue.behind if message not in removed]
            queue.ready = [message for message in queue.ready if message not in removed]
            queue.delayed = [one for one in delayed if one[1] not in removed]
            self.leases = {delivery: lease for delivery, lease in self.leases.items()
                           if lease.message not in removed}
            for message in removed:
                self.gone[message.id] = "purged"
                self.fail(name, message, b"purged")
            return OK, queueresults.encode_purge_result(len(removed), len(removable) - len(removed))
        return OK, perform

    def _prepare_redrive(self, command: bytes) -> Prepared:
        name, to, limit = queuecommands.decode_redrive(command)
        if to == name:
            return over_limit(b"a queue's dead letters go to another queue")
        if not 1 <= limit <= self.config.redrive_count_max:
            return over_limit(b"limit: 1 to redrive_count_max")

        def perform() -> Result:
            if not self.moves or not self.spend(_MOVED_BYTES):
                return REPLY_FULL
            if name not in self.queues:
                return OK, queueresults.encode_redrive_result(0, 0)
            queue = self.make(name)
            moving = []
            for message in self.in_order(name)[:min(_SEEN_PER_MOVED * limit, self.moves)]:
                if len(moving) == limit:
                    break
                self.moves -= 1
                if (to or message.origin) not in (b"", name):
                    moving.append(message)
            self._send_back(name, to, moving)
            return OK, queueresults.encode_redrive_result(len(moving), len(queue.ready))
        return OK, perform

    def _prepare_redrive_with(self, command: bytes) -> Prepared:
        name, to, limit, after, ids = queuecommands.decode_redrive_with(command)
        if to == name:
            return over_limit(b"a queue's dead letters go to another queue")
        if not 1 <= limit <= self.config.redrive_count_max:
            return over_limit(b"limit: 1 to redrive_count_max")
        if len(ids) > limit:
            return over_limit(b"ids: as many as the limit")

        def perform() -> Result:
            if not self.moves or to and self.moves < len(set(ids)):
                return REPLY_FULL
            found, last, following = [], b"", b""
            for message in self.in_order(name):
                place = -message.priority, message.place
                if is_plain(message) or after is not None and place <= (-after[0], after[1]):
                    continue
                if ids and message.id not in ids and self.state_version >= _INDEXED_SINCE:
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
                return REPLY_FULL
            if name not in self.queues:
                return OK, queueresults.encode_redrive_with_result(0, 0, b"")
            queue = self.make(name)
            if to and after is None:
                plain = [m for m in queue.ready if is_plain(m) and m.id in ids]
                self.moves = max(0, self.moves - len(plain))
                found = [message for message in self.in_order(name) if message in found + plain]
            self._send_back(name, to, found)
            return OK, queueresults.encode_redrive_with_result(len(found), len(queue.ready),
                                                                following)
        return OK, perform

    def _send_back(self, name: bytes, to: bytes, messages: list[Message]) -> None:
        for message in messages:
            self.queues[name].ready.remove(message)
            self.fail(name, message, b"moved")
            self.move(to or message.origin, message, b"", self.event(message, Reason.REDRIVEN))

    # --- looking

    def _prepare_peek(self, command: bytes) -> Prepared:
        name, count = commands.decode_peek(command)
        if not 1 <= count <= self.config.dequeue_count_max:
            return over_limit(COUNT_TEXT)

        def perform() -> Result:
            ready = self.in_order(name)[:count]
            found = list(takewhile(lambda m: self.spend(m.size + RETURNED_BYTES), ready))
            return (OK, encode_messages(found)) if found else REPLY_FULL if ready else EMPTY
        return OK, perform

    def _prepare_size(self, command: bytes) -> Prepared:
        name = commands.decode_size(command)

        def perform() -> Result:
            ready = self.queue(name).ready
            return self.whole(commands.encode_size_result(
                len(ready), sum(len(m.body) for m in ready)))
        return OK, perform

    def _prepare_queues(self, command: bytes) -> Prepared:
        after, limit = commands.decode_queues(command)
        if not limit:
            return over_limit(b"limit: at least 1")

        def perform() -> Result:
            if not self.begin_listing():
                return REPLY_FULL
            found, room, passed = [], self.room - _QUEUES_BYTES, b""
            for name in [name for name in sorted(self.queues) if name > after]:
                if len(found) == limit:
                    break
                if (self.held(name) or self.queue(name).settings is not None
                        or self.subscribers(name)):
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
        return OK, perform

    def _prepare_describe(self, command: bytes) -> Prepared:
        name = queuecommands.decode_describe(command)
        tells_all = command[0] == Operation.DESCRIBE_WITH

        def perform() -> Result:
            queue, held = self.queue(name), self.held(name)
            settings = {setting: self.setting(name, setting) for setting in SETTING_DEFAULTS
                        if SETTING_SINCE.get(setting, 1) < _GROUPS_SINCE
                        or self.state_version >= SETTING_SINCE[setting]}
            description = Description(
                queue.settings is not None, len(queue.ready), sum(len(m.body) for m in queue.ready),
                len(queue.delayed), len(self.leased(name)), len(self.waiting(name)),
                sum(len(m.body) for m in held), len(queue.dedup), settings)
            if not tells_all:
                return self.whole(queueresults.encode_describe_result(description))
            if self.state_version >= _GROUPS_SINCE:
                description = DescriptionWith.of(
                    description, len(queue.behind), len(set(self.groups(name))),
                    len(self.subscribers(name)), self.bound(name))
            return self.whole(queueresults.encode_describe_with_result(description))
        return OK, perform

    def _prepare_leases(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_leases(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return over_limit(b"limit: 1 to shown_count_max")

        return OK, lambda: self.listed(
            [(lease.message.id, lease.delivery, lease.deadline_ms, lease.taken_ms,
              lease.message.deliveries, lease.consumer) for lease in self.leased(name)[:limit]],
            queueresults.encode_leases_result)

    def _prepare_inspect(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_inspect(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return over_limit(b"limit: 1 to shown_count_max")

        return OK, lambda: self.listed(
            [(m.id, m.priority, m.deliveries, m.expires_ms, m.origin, m.history, m.body)
             for m in self.in_order(name)[:limit]], queueresults.encode_inspect_result)

    def _prepare_inspect_with(self, command: bytes) -> Prepared:
        name, limit = queuecommands.decode_inspect(command)
        if not 1 <= limit <= self.config.shown_count_max:
            return over_limit(b"limit: 1 to shown_count_max")

        return OK, lambda: self.listed(
            [(m.id, m.priority, m.deliveries, m.expires_ms, m.origin, m.history, m.body, m.sent_ms,
              m.tags) for m in self.in_order(name)[:limit]],
            queueresults.encode_inspect_with_result)

    def holds(self, condition: TransactCondition) -> bool:
        """Whether that is so now."""
        if isinstance(condition, KeyCondition):
            return self.key_is(condition.key, condition.condition)
        if isinstance(condition, QueueCondition):
            return (condition.at_least <= len(self.queue(condition.queue).ready)
                    <= condition.at_most)
        return self.find(*condition) is not None


def is_plain(message: Message) -> bool:
    """Tell whether the message was only enqueued, without a time to live or tags."""
    return not (message.released or message.deliveries or message.expires_ms or message.origin
                or message.history or message.tags or message.place != message.id)
