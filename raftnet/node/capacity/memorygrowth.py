"""Estimates of how much a request makes the memory of a node grow.

No node has to agree with another, so a guess suffices, but it must not be too low. The column
`memory` of wire/operations.py says how each operation is estimated. The bytes of a command count
twice, because the log holds them too. A malformed command counts little, because it is refused.

A request that removes as much data as it brings is an *exchange*: an ACK and an ENQUEUE in one
transaction, a new value for a key, or the *redrive* of dead letters to their queue. Exchanges
continue while memory is full, so that workers can move messages on and locks are renewed.

A *special* message needs more memory than a *plain* one, because it has attributes such as a delay,
a time to live or a group. An *event* is an item in a message's history, such as a failed delivery.
A *receipt* names a lease in a command. The *head* of an enqueue is the fields before its messages.

A *link* is a subscription or a configuration that is admitted but not applied yet, and that can
make later enqueues more expensive.

A *parcel* is the data that a PACK command collects for a move to another shard.
"""

from collections.abc import Callable
from contextlib import suppress
from operator import itemgetter
from struct import Struct
from struct import error as StructError

from raftnet.errors import MalformedError
from raftnet.machine.contents.itemmemory import (
    EVENT_BYTES,
    GROUP_BYTES,
    INDEX_BYTES,
    KEY_BYTES,
    LEASE_BYTES,
    PLAIN_BYTES,
    QUEUE_BYTES,
    RECORD_BYTES,
    SESSION_BYTES,
    SPECIAL_BYTES,
    WAIT_BYTES,
)
from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.paging.page import SHARED_BYTES_MIN
from raftnet.wire import (
    alikeenqueues,
    commands,
    jobs,
    kvcommands,
    moves,
    queuecommands,
    restores,
    schedules,
    topics,
    transactions,
)
from raftnet.wire.fields import take_name, take_text
from raftnet.wire.operations import LISTS, ROWS, Memory, Operation, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

_RECORD_FACTOR = 8  # a record needs this many times its encoded size; so does a chunk
_ITEM_BYTES = 16  # the bytes that a command needs for a message or a key, besides their own
_REPLY_FIELDS_BYTES = 3 * _ITEM_BYTES  # about what a reply has for a message, besides its body
_TOLERANCE_BYTES = 256  # an exchange may bring so much more: a name, a longer number
_COMMANDS_PER_CALL_MAX = 2_000  # counted in one turn of the loop, which takes about 5 ms
_STORED_REPLY_BYTES = EVENT_BYTES  # a small reply is estimated like an event
_RECEIPT_BYTES = 16
_LENGTH_BYTES = 4  # each command of a request is preceded by its length
_u32 = Struct(">I").unpack_from
_options = Struct(">BQQI").unpack_from  # priority, delay, time to live, count
_ENQUEUE, _SEND, _PUT = map(int, (Operation.ENQUEUE, Operation.SEND, Operation.KV_PUT))
_CONDITION_AT = 10  # the offset of the condition in a put, not counting its key
_ENQUEUES = select(lambda row: row.memory is Memory.ADDS)
_EMPTY = Queue()
_Head = tuple[bytes, int, int, int, bool, int]  # see _decode_head


class Growth:
    """The estimate for some commands. To *count* a command is to add it to these totals:

    - `bytes`: the memory for the new messages, keys and queues.
    - `others`: the memory for leases, events, replies and sessions.
    - `brought` and `taken`: the bytes of users' data that the commands add, and that they remove.
    - `_freed`: the memory that the removed data gives back.
    - `largest`: the size of the largest command that adds data. Only small ones may use the reserve
      of a full node.

    `links` is the number of links in flight. Each could add a subscriber to any queue, and any one
    could give a queue a time to live. The estimate assumes that they do. `changes_links` tells the
    caller that these commands add a link.
    """

    def __init__(self, executor: Executor, links: int = 0) -> None:
        self._executor = executor
        self._offset = REQUEST_HEAD_BYTES  # where in the request `add_request` continues
        self._commands_this_call = 0  # counted by the running `add_request`, which limits its work
        # Several commands may create or remove the same thing, which must count only once. This set
        # has a marker for each such thing that is counted already:
        # - a new queue: its name;
        # - a new index of a queue: (name, "index"), (name, "ids") or (name, priority);
        # - a replaced or deleted value: (key, "key");
        # - an acknowledged lease: its delivery number;
        # - the reply to reads, and a queue for dead letters: "reply" and "dead letters".
        self._counted_once: set[object] = set()
        # ACKs and puts that are decoded only if `is_exchange` needs to know what they remove.
        self._undecoded_acks: list[bytes] = []
        self._undecoded_puts: list[bytes] = []
        self._dequeue_estimates: dict[bytes, int] = {}  # of each dequeue or lease, by command
        # Messages for topics: (topic, priority, is special) -> (count, size, extra memory).
        self._published: dict[tuple[bytes, int, bool], tuple[int, int, int]] = {}
        self.links = links
        self.changes_links = False
        self.bytes = self._freed = 0
        # The memory for the bodies of acknowledged and of new plain messages. An acknowledged body
        # may be on disk, or shared with other queues, and then frees no memory. So it is not in
        # `_freed`, and `net_bytes` subtracts it only up to the size of the new plain bodies. Those
        # are in `bytes` too.
        self._acked_body_bytes = self._plain_body_bytes = 0
        self.others = 0
        self.brought = self.taken = 0
        self.largest = 0
        self.parcel_limit = 0  # the most bytes to pack for a move to another shard; 0: no move
        # The queues that get messages, by name. Their sizes decide whether the commands may use the
        # reserve of a full node (memoryreserve.py).
        self.targets: dict[bytes, Queue] = {}
        # The time zones of the cron schedules that the commands set. They are not part of the
        # estimate. Admission refuses a zone that the leader does not know, and collecting the zones
        # here saves it from decoding the commands again.
        self.zones: list[bytes] = []

    def is_exchange(self) -> bool:
        """Return whether the commands bring at most slightly more data than they remove."""
        # ACKs and some puts were set aside undecoded, for speed. Count now what they remove.
        while self._undecoded_acks:
            with suppress(MalformedError):
                receipts = queuecommands.decode_ack(self._undecoded_acks.pop())
                for _, delivery_number in receipts:
                    self._count_acknowledged(delivery_number)
        while self._undecoded_puts:
            command = self._undecoded_puts.pop()
            with suppress(MalformedError):
                key, _, _, value = kvcommands.decode_kv_put(command)
                self._replace(key, value, kvcommands.NO_CONDITION, len(command))
        if not self.taken:  # the tolerance is only for commands that remove something
            return self.brought <= 0
        return self.brought <= self.taken + _TOLERANCE_BYTES

    @property
    def net_bytes(self) -> int:
        """The memory for an exchange's new data, minus the memory that it is certain to free."""
        # `_freed` excludes acknowledged bodies, because they may be on disk and free no memory. In
        # that case the bodies of new plain messages go to disk too. So only these two cancel out.
        cancelled_bytes = min(self._acked_body_bytes, self._plain_body_bytes)
        return self.bytes - self._freed - cancelled_bytes

    def add_request(self, body: bytes) -> bool:
        """Count the commands of a REQUEST, and its session. Return whether all were counted.

        If there are too many for one turn of the loop, call this again with the same body.
        """
        offset = self._offset
        end = len(body)
        if offset == REQUEST_HEAD_BYTES:  # this is the first call
            _, first_sequence, acknowledged, count = REQUEST.unpack_from(body)
            if first_sequence == 1:  # a new session
                self.others += SESSION_BYTES
            elif acknowledged + 1 < first_sequence:
                # Earlier replies are not acknowledged yet, so the session stores one more.
                self.others += _STORED_REPLY_BYTES
            try:
                # Fast paths for a request with only enqueues, only puts, or one repeated dequeue.
                if count > 1 and (
                    self._add_enqueues(body)
                    or self._add_puts(body, count)
                    or self._add_takes(body, count)
                ):
                    return True
            except MalformedError, LookupError, StructError:
                pass  # the other commands may still be valid

        self._commands_this_call = 0
        while offset + _LENGTH_BYTES < end:
            if self._commands_this_call >= _COMMANDS_PER_CALL_MAX:  # `add` raises this count
                self._offset = offset
                return False
            start = offset + _LENGTH_BYTES
            offset = start + _u32(body, offset)[0]
            self.add(body[start:offset])
        # Messages for topics were only summed up so far. Count the subscribers' copies now.
        for (topic, priority, _), (count, size, extra_bytes) in self._published.items():
            extra_per_message = -(-extra_bytes // max(count, 1))  # rounded up
            self._deliver(topic, count, size, priority, extra_per_message)
        return True

    def add(self, command: bytes) -> None:
        """Count one command, given without its length field.

        A transaction counts as its operations. One that is nested in another is never executed.
        """
        data_before = self.brought, self.taken
        acks_before = len(self._undecoded_acks)  # ACKs wait there for `is_exchange` to count them
        self._commands_this_call += 1  # `add_request` pauses when this number is high
        try:
            if command[0] in LISTS:  # a transaction, which decodes to (conditions, operations)
                operations = transactions.decode_list(command)[1]
            else:
                operations = [command]
            # A transaction with too many operations is refused, and needs no memory.
            if len(operations) <= self._executor.config.execute_operations_max:
                self._commands_this_call += len(operations) - 1
                for operation in operations:
                    _BY_OPERATION[operation[0]](self, operation)
        except MalformedError, LookupError, StructError:
            # The command will be refused, so it neither adds nor removes data.
            self.brought, self.taken = data_before
            del self._undecoded_acks[acks_before:]

    def _add_enqueues(self, request: bytes) -> bool:
        """Count a request in one step if all its commands are enqueues with the same head.

        A stream of messages sends such requests. For any other, count nothing and return False.
        """
        start = REQUEST_HEAD_BYTES + _LENGTH_BYTES  # skip the request's header and the first length
        if request[start] not in _ENQUEUES:
            return False
        total_size = len(request) - REQUEST_HEAD_BYTES
        first_size = _LENGTH_BYTES + _u32(request, REQUEST_HEAD_BYTES)[0]
        first_command = request[start : REQUEST_HEAD_BYTES + first_size]
        head_fields = _decode_head(first_command)
        head_size = head_fields[-1]  # the last field is the size of the encoded head
        head = first_command[:head_size]
        command_count = alikeenqueues.count_starting_with(request, REQUEST_HEAD_BYTES, head)
        if command_count <= 1:
            return False
        self._enqueue_alike(head_fields, command_count, total_size - _LENGTH_BYTES * command_count)
        return True

    def _add_puts(self, body: bytes, count: int) -> bool:
        """Count a request in one step if all of its `count` commands are puts of keys.

        For any other request, count nothing and return False. Do so too if there are more puts than
        one turn of the event loop may count, because this method cannot pause.
        """
        if body[REQUEST_HEAD_BYTES + _LENGTH_BYTES] != _PUT or count > _COMMANDS_PER_CALL_MAX:
            return False
        puts = commands.split_commands(body, REQUEST_HEAD_BYTES)
        if len(puts) != count or set(map(itemgetter(0), puts)) != {_PUT}:
            return False
        # For speed, the puts are not decoded. put[0] is the operation, put[1] the key's length, and
        # the key follows. The byte at _CONDITION_AT plus that length is 0 if there is no condition.
        conditional_keys = {put[2 : 2 + put[1]] for put in puts if put[_CONDITION_AT + put[1]]}
        # If a condition fails, the reply has the key's current value.
        current_items = map(self._executor.kv.by_key.get, conditional_keys)
        self.others += sum([len(item.value) for item in current_items if item])

        size = len(body) - REQUEST_HEAD_BYTES - _LENGTH_BYTES * count
        self.brought += size
        self.bytes += 2 * size + KEY_BYTES * count
        self.largest = max(map(len, puts))  # the request has no other commands
        # `is_exchange` may need the values that the puts replace. It pops the puts from the end.
        self._undecoded_puts = puts[::-1]
        return True

    def _add_takes(self, body: bytes, count: int) -> bool:
        """Count a request in one step if it repeats one dequeue or lease `count` times.

        For any other request, count nothing and return False.
        """
        start = REQUEST_HEAD_BYTES + _LENGTH_BYTES
        first_with_length = body[REQUEST_HEAD_BYTES : start + _u32(body, REQUEST_HEAD_BYTES)[0]]
        if (
            _BY_OPERATION[body[start]] is not Growth._take
            or len(first_with_length) * count != len(body) - REQUEST_HEAD_BYTES
            or not body.endswith(first_with_length * count)
        ):
            return False
        command = first_with_length[_LENGTH_BYTES:]
        self._take(command)  # counts it once, and stores that estimate
        self.others += (count - 1) * self._dequeue_estimates[command]
        return True

    def _add_data(self, command: bytes, size: int, memory: int) -> None:
        """Count a command that adds `size` bytes of users' data, which need `memory` bytes."""
        self.brought += size
        self.bytes += memory
        if size:
            self.largest = max(self.largest, len(command))

    def _only_once(self, key: object, memory: int) -> int:
        """Return `memory` at the first call with this key, and 0 at later calls.

        This counts a queue or an index only once, however many commands would create it.
        """
        if key in self._counted_once:
            return 0
        self._counted_once.add(key)
        return memory

    def _get_or_count_queue(self, name: bytes) -> Queue:
        """Return a queue that a command writes to. If it is new, count it and return _EMPTY."""
        queue = self._executor.queues.by_name.get(name)
        if queue is None:  # several commands may name the new queue, but only one creates it
            self.bytes += self._only_once(name, QUEUE_BYTES + len(name))
        return queue or _EMPTY

    # --- the estimates for each kind of operation (see _BY_KIND)

    def _nothing(self, command: bytes) -> None:
        """Count a command that stores at most its reply."""
        self.others += len(command)

    def _enqueue(self, command: bytes) -> None:
        self._enqueue_alike(_decode_head(command), times=1, size=len(command))

    def _enqueue_alike(self, head: _Head, times: int, size: int) -> None:
        """Count `times` enqueues with the same head, which have `size` bytes in all."""
        # `extra_per_message` is the memory beyond that of a plain message; 0 if they are plain.
        name, messages, priority, extra_per_message, has_dedup_ids, _ = head
        messages *= times
        if messages > size // _LENGTH_BYTES:  # each message has at least a length field
            raise MalformedError("the count does not fit")
        if times == 1 and self._executor.queues.by_name.get(name, _EMPTY).subscribers:
            # The target is a topic, which copies each message to its subscribers. Visiting them for
            # each command would be slow. So sum up such enqueues, and `add_request` visits them
            # once for each sum. With `times` above 1, the enqueues are summed up already.
            is_special = extra_per_message > 0
            key = name, min(priority, self._executor.config.priorities), is_special
            message_sum, size_sum, extra_sum = self._published.get(key, (0, 0, 0))
            extra_sum += messages * extra_per_message
            self._published[key] = message_sum + messages, size_sum + size, extra_sum
        else:
            self._deliver(name, messages, size, priority, extra_per_message)
        if has_dedup_ids:  # the queue stores each deduplication id, in an index of its own
            self.bytes += messages * KEY_BYTES + self._only_once((name, "ids"), INDEX_BYTES)
        if size > self.largest * times:  # the single sizes are unknown, so use their average
            self.largest = size // times

    def _deliver(
        self, name: bytes, count: int, size: int, priority: int, extra_per_message: int
    ) -> None:
        """Count an enqueue to the queue `name`, or to each subscriber if `name` is a topic.

        There are `count` messages with `size` bytes in all. Each needs `extra_per_message` bytes
        more than a plain message.
        """
        config = self._executor.config
        queue = self._executor.queues.by_name.get(name) or self._get_or_count_queue(name)
        subscribers = queue.subscribers
        links = self.links
        if links:
            links = min(links, config.subscribers_max)

        bytes_per_queue = size + count * PLAIN_BYTES
        if subscribers or links:
            # Subscribers share a large body, but each has its own copy of a small one.
            bytes_per_queue = min(size, count * SHARED_BYTES_MIN) + count * PLAIN_BYTES
            self.bytes += size  # the shared bodies
        elif not extra_per_message:
            self._plain_body_bytes += 2 * size  # for `net_bytes`: in the queue and in the log
        self.bytes += size  # the copy in the log
        if links:  # each link may be one more subscriber, with a new queue
            extra_bytes = count * (extra_per_message or SPECIAL_BYTES)
            self.bytes += links * (bytes_per_queue + extra_bytes + QUEUE_BYTES + INDEX_BYTES)

        for target in subscribers or (name,):
            if subscribers:
                queue = self._get_or_count_queue(target)
            settings = queue.settings
            extra = extra_per_message
            if not extra and (links or (settings is not None and settings.ttl_ms)):
                extra = SPECIAL_BYTES  # the queue's time to live makes the messages special
            self.brought += size
            self.bytes += bytes_per_queue + count * extra
            # A queue's first special message creates an index, and so does each new priority.
            if extra and queue.by_id is None:
                self.bytes += self._only_once((target, "index"), INDEX_BYTES)
            if priority and priority not in (queue.levels or ()):
                self.bytes += self._only_once((target, priority), INDEX_BYTES)
            if settings is not None and settings.overflow:
                # A full queue makes room by turning old messages into dead letters: at most one per
                # new message, one per `overflow_extra_bytes` added, and `overflow_extra_max` more.
                evicted = count + size // config.overflow_extra_bytes + config.overflow_extra_max
                # Leased and delayed messages are never evicted.
                evicted = min(evicted, queue.ready() + queue.behind() + count)
                self.bytes += evicted * (SPECIAL_BYTES + EVENT_BYTES)
                self._get_or_count_queue(self._executor.deliveries.dead_letters_of(target, queue))
            if queue.waiters:  # waiting consumers get the messages at once
                # Assume that each consumer asks for as many messages as the first one.
                awaited = len(queue.waiters) * queue.first_waiter().count
                if subscribers:
                    self.bytes += size  # each subscriber's reply has its own copy
                self.others += size + min(count, awaited) * LEASE_BYTES
            self.targets[target] = queue  # the reserve of a full node checks their sizes

    def _restore(self, command: bytes) -> None:
        """Count imported messages. A topic does not forward them, but they count as if it did."""
        options, count, _ = restores.take_options(command)
        extra_bytes = _tag_bytes(options.queue, options.group, bool(options.keep_ms))
        if options.origin:
            extra_bytes += EVENT_BYTES + len(options.origin) + len(options.reason)
        if extra_bytes or options.delivered or options.delay_ms or options.ttl_ms:
            extra_bytes += SPECIAL_BYTES
        self._deliver(options.queue, count, len(command), options.priority, extra_bytes)
        self.largest = max(self.largest, len(command))

    def _tick(self, command: bytes) -> None:
        """Count the message that a schedule enqueues."""
        tick = schedules.decode_tick(command)
        schedule = self._executor.schedules.by_key[tick.queue, tick.name]
        if tick.next_s:  # 0 in a schedule's first TICK, which only plans the next one
            # Estimate generously: twice the message's size, and as a special message in a group.
            size = 2 * len(schedule.message) + _ITEM_BYTES
            extra_bytes = SPECIAL_BYTES + GROUP_BYTES + len(schedule.group)
            self._deliver(tick.queue, 1, size, schedule.priority, extra_bytes)  # as one enqueue

    def _take(self, command: bytes) -> None:
        """Count a dequeue or lease: the messages in its reply, their leases, and its wait."""
        earlier_estimate = self._dequeue_estimates.get(command)
        if earlier_estimate is not None:
            self.others += earlier_estimate
            return
        others_before = self.others
        name, offset = take_name(command)
        queue = self._executor.queues.by_name.get(name, _EMPTY)
        row = Operation(command[0]).row  # says whether the operation leases, and whether it waits
        held = queue.held()  # the number of messages in any state
        (requested,) = _u32(command, offset)
        count = min(requested, held, self._executor.config.dequeue_count_max)
        if count:
            body_bytes = queue.size_bytes + queue.away_bytes  # of ready messages, and of all others
            bytes_per_message = body_bytes // held + _REPLY_FIELDS_BYTES
            self.others += min(count * bytes_per_message, self._executor.result_bytes_max)
        if row.leases:
            self.others += count * LEASE_BYTES
            if queue.leased is None:  # the queue's first lease creates an index
                self.others += INDEX_BYTES
        if row.waits and not queue.ready():
            self.others += WAIT_BYTES
        self._dequeue_estimates[command] = self.others - others_before

    def _read(self, command: bytes) -> None:
        """Count a read, whose reply may have the maximum size."""
        self.others += self._only_once("reply", self._executor.result_bytes_max)

    def _pack(self, command: bytes) -> None:
        """Count a PACK, which collects data for another shard, and record its size limit."""
        _, _, _, self.parcel_limit = moves.decode_pack(command)
        self._read(command)

    def _give_back(self, command: bytes) -> None:
        """Count a command that ends leases without acknowledging them, such as a NACK.

        Each message gets an event, and may become a dead letter. For those, the estimate has one
        new queue with its indexes per request. It goes to `others`, because no data is added.
        """
        receipts = len(command) // _RECEIPT_BYTES
        self.others += receipts * EVENT_BYTES
        dead_letter_queue_bytes = QUEUE_BYTES + 2 * INDEX_BYTES
        self.others += self._only_once(key="dead letters", memory=dead_letter_queue_bytes)

    def _resume(self, command: bytes) -> None:
        """Count a SETTLE. Each receipt may add an event, or resume a lease that has ended."""
        self._give_back(command)
        receipts = len(command) // _RECEIPT_BYTES
        self.others += receipts * LEASE_BYTES + INDEX_BYTES

    def _redrive(self, command: bytes) -> None:
        """Count the messages that a redrive moves from a dead-letter queue to another queue.

        Each counts as one byte removed and one byte added, which makes a redrive an exchange.
        """
        name, offset = take_name(command)
        queue = self._executor.queues.by_name.get(name, _EMPTY)
        _, offset = take_text(command, offset)  # skip the name of the other queue
        (requested,) = _u32(command, offset)
        count = min(requested, queue.ready(), self._executor.config.redrive_count_max)
        self.taken += count
        # Allow each message the memory of a special message, an event and a key. The other queue
        # may be new, and may need an index for its special messages.
        memory = count * (SPECIAL_BYTES + EVENT_BYTES + KEY_BYTES) + QUEUE_BYTES + INDEX_BYTES
        self._add_data(command=b"", size=count, memory=memory)  # b"" leaves `largest` unchanged

    def _promote(self, command: bytes) -> None:
        """Count a command that makes delayed messages ready now."""
        message_ids = len(command) // 8  # an id has 8 bytes
        self.others += message_ids * EVENT_BYTES + INDEX_BYTES

    def _acknowledge(self, command: bytes) -> None:
        """Set an ACK aside. It needs no memory, and only `is_exchange` asks what it frees."""
        self._undecoded_acks.append(command)

    def _count_acknowledged(self, delivery: int) -> bool:
        """Count an acknowledged message as freed, with the memory that it had before its lease.

        Return whether the message is a job whose result is stored. Return False if the lease is
        unknown or already counted.
        """
        lease = self._executor.leases.by_delivery.get(delivery)
        if lease is None or delivery in self._counted_once:
            return False
        self._counted_once.add(delivery)
        message = lease.message
        self.taken += len(message.body) + _ITEM_BYTES
        # The body may be on disk, so it is kept out of `_freed` (see `net_bytes`). Count it as its
        # enqueue was counted: twice, and with the name of its queue.
        self._acked_body_bytes += 2 * (len(message.body) + len(lease.queue) + _ITEM_BYTES)
        self._freed += PLAIN_BYTES
        # A group, a job's settings (both in `tags`) or a history made it special before its lease.
        if message.tags or message.events:
            self._freed += SPECIAL_BYTES
        return bool(message.keep_ms)  # how long the job's result is stored

    def _store(self, command: bytes) -> None:
        """Count an acknowledgement that stores the result of a job."""
        (_, delivery), result, _ = jobs.decode_ack_with(command)
        if self._count_acknowledged(delivery):  # the lease exists, and its job keeps a result
            self._add_data(command, len(result), 2 * len(result) + EVENT_BYTES)

    def _get(self, command: bytes) -> None:
        """Count the reply to a get, which holds the key's value."""
        item = self._executor.kv.by_key.get(kvcommands.decode_kv_get(command))
        if item is not None:
            self.others += len(item.value)

    def _put(self, command: bytes) -> None:
        """Count a put as a new key, and then count what it frees if the key exists."""
        key, _, condition, value = kvcommands.decode_kv_put(command)
        self._add_data(command, len(command), 2 * len(command) + KEY_BYTES)
        self._replace(key, value, condition, len(command))

    def _replace(
        self, key: bytes, value: bytes, condition: kvcommands.Condition, command_size: int
    ) -> None:
        """Count the memory that a put frees if its key exists. `condition` is that of the put.

        The put was counted as a new key. Replacing a value needs memory only as far as the value
        grows, so the rest of that estimate counts as freed.
        """
        old_value_size = self._count_removed_value(key, condition)
        if old_value_size is not None:
            self._freed += 2 * command_size + KEY_BYTES - 2 * max(0, len(value) - old_value_size)

    def _delete(self, command: bytes) -> None:
        self._count_removed_value(*kvcommands.decode_kv_delete(command))

    def _count_removed_value(self, key: bytes, condition: kvcommands.Condition) -> int | None:
        """Count the current value of a key as removed, and return its size.

        Return None if the key does not exist or is already counted.
        """
        item = self._executor.kv.by_key.get(key)
        if item is None or not self._only_once((key, "key"), 1):
            return None
        self.taken += len(key) + len(item.value) + _ITEM_BYTES
        if condition.kind:  # there is a condition; if it fails, the reply has the value
            self.others += len(item.value)
        return len(item.value)

    def _schedule(self, command: bytes) -> None:
        """Count a command that sets a schedule, or deletes it if the rule is empty."""
        new = schedules.decode_schedule(command)
        old = self._executor.schedules.by_key.get((new.queue, new.name))
        if new.rule:
            data_size = len(new.message) + _ITEM_BYTES
            self._add_data(command, data_size, memory=2 * len(command) + RECORD_BYTES)
            if not new.rule.startswith(b"every "):  # a cron rule
                self.zones.append(new.zone)  # Admission checks that the leader knows this zone
        if old is not None:  # take back about what was counted for the old schedule
            self.taken += len(old.message) + _ITEM_BYTES
            self._freed += 2 * len(old.message) + RECORD_BYTES

    def _subscribe(self, command: bytes) -> None:
        """Count a new subscription. Unsubscribing needs no memory."""
        subscriber, topic, is_subscribing = topics.decode_subscribe(command)
        if not is_subscribing:
            return
        topic_queue = self._get_or_count_queue(topic)  # a topic is stored as a queue
        if subscriber not in topic_queue.subscribers:
            # The subscription is estimated like a new key.
            self._add_data(command, size=len(command), memory=2 * len(command) + KEY_BYTES)
        self.links += 1
        self.changes_links = True

    def _configure(self, command: bytes) -> None:
        """Count a queue's new settings. They count as added data only if they create the queue."""
        name, _ = take_name(command)
        data_size = 0
        is_new_queue = self._get_or_count_queue(name) is _EMPTY
        if is_new_queue:
            data_size = len(command)
        self._add_data(command, data_size, memory=2 * len(command) + KEY_BYTES)  # like a new key
        # Settings add no subscriber. One link suffices to assume a time to live for any queue.
        self.links = self.links or 1
        self.changes_links = True

    def _record(self, command: bytes) -> None:
        """Count a command that stores or returns a few times its own size, such as a new token."""
        self.others += _RECORD_FACTOR * len(command) + RECORD_BYTES


def _tag_bytes(queue: bytes, group: bytes, keeps_result: bool) -> int:
    """Return the memory for a message's group, and for the key of its result."""
    size = 0
    if group:
        size += GROUP_BYTES + 2 * len(group)  # allow for two copies of the name
    if keeps_result:
        size += KEY_BYTES + len(queue)  # the key's name includes the queue's name
    return size


def _decode_head(command: bytes) -> _Head:
    """Decode the *head* of an enqueue: the fields before its messages.

    Return the queue, the number of messages, their priority, the extra memory of each message,
    whether any has a deduplication id, and the size of the head.
    """
    offset = 2 + command[1]  # after the operation, the length of the name, and the name
    name = command[2:offset]
    if command[0] == _ENQUEUE:  # it has no options
        return name, _u32(command, offset)[0], 0, 0, False, offset + _LENGTH_BYTES

    extra_per_message = 0
    if command[0] == _SEND:  # it has two more fields before its options
        group, offset = take_text(command, offset)
        # The next 8 bytes say how long to keep the result of processing each message.
        extra_per_message = _tag_bytes(name, group, any(command[offset : offset + 8]))
        offset += 8
    priority, delay_ms, ttl_ms, count = _options(command, offset)
    offset += 21  # the size of the options
    if extra_per_message or delay_ms or ttl_ms:
        extra_per_message += SPECIAL_BYTES

    # A deduplication id for each message follows, and an empty id is a single zero byte. If all are
    # empty, they count as part of the head.
    has_dedup_ids = command.count(0, offset, offset + count) != count
    if not has_dedup_ids:
        offset += count
    return name, count, priority, extra_per_message, has_dedup_ids, offset


# A kind that is missing here fails the import.
_BY_KIND: dict[Memory, Callable[[Growth, bytes], None]] = {
    Memory.NONE: Growth._nothing,
    Memory.ADDS: Growth._enqueue,
    Memory.RESTORES: Growth._restore,
    Memory.TICKS: Growth._tick,
    Memory.TAKES: Growth._take,
    Memory.READS: Growth._read,
    Memory.GETS: Growth._get,
    Memory.RETURNS: Growth._give_back,
    Memory.RESUMES: Growth._resume,
    Memory.REDRIVES: Growth._redrive,
    Memory.PROMOTES: Growth._promote,
    Memory.ACKS: Growth._acknowledge,
    Memory.STORES: Growth._store,
    Memory.PUTS: Growth._put,
    Memory.DELETES: Growth._delete,
    Memory.PLANS: Growth._schedule,
    Memory.LINKS: Growth._subscribe,
    Memory.CONFIGURES: Growth._configure,
    Memory.RECORDS: Growth._record,
    Memory.PACKS: Growth._pack,
}
_BY_OPERATION = {row.number: _BY_KIND[row.memory] for row in ROWS}
