"""Estimates of how much a request makes the memory of a node grow.

No node has to agree with another, so a guess suffices, but it must not be too low. The column
`memory` of wire/operations.py says how each operation is estimated. The bytes of a command count
twice, because the log holds them too. A malformed command counts little, because it is refused.

A request that removes as much data as it brings is an *exchange*: an ACK and an ENQUEUE in one
transaction, a new value for a key, a redrive. Exchanges continue while memory is full, so that
workers can move messages on and locks are renewed.
"""

from collections.abc import Callable
from contextlib import suppress
from itertools import repeat
from operator import itemgetter
from struct import Struct, error, iter_unpack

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
    commands,
    jobs,
    kvcommands,
    moves,
    queuecommands,
    schedules,
    topics,
    transactions,
)
from raftnet.wire.fields import take_name, take_text
from raftnet.wire.operations import LISTS, ROWS, Memory, Operation, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

_RECORD_FACTOR = 8  # a record needs this many times its encoded size; so does a chunk
_ITEM_BYTES = 16  # of a command, for a message or a key, beside their own bytes
_SPARE_BYTES = 256  # an exchange may bring so much more: a name, a longer number
_SLICE_COMMANDS = 2_000  # take about 5 ms
_RECEIPT_BYTES = 16
_LENGTH_BYTES = 4
_u32 = Struct(">I").unpack_from
_options = Struct(">BQQI").unpack_from  # priority, delay, time to live, count
_ENQUEUE, _SEND, _PUT = map(int, (Operation.ENQUEUE, Operation.SEND, Operation.KV_PUT))
_CONDITION_AT = 10  # in a put, not counting its key
_ENQUEUES = select(lambda row: row.memory is Memory.ADDS)
_EMPTY = Queue()
_Head = tuple[bytes, int, int, int, bool, int]


class Growth:
    """The estimate for some commands. `links` allows for commands that are admitted but not applied
    yet: any queue may get a time to live, and so many more subscribers."""

    def __init__(self, executor: Executor, links: int = 0) -> None:
        self._executor = executor
        self._offset, self._counted = REQUEST_HEAD_BYTES, 0  # of the next command; in this turn
        self._made: set[object] = set()  # the queues and containers that are counted already
        self._acks: list[bytes] = []  # decoded only if somebody asks what is removed
        self._puts: list[bytes] = []  # likewise
        self._takes: dict[bytes, int] = {}  # the estimate of each dequeue or lease, by command
        # Messages, their size and their extra memory, by topic, priority and being special.
        self._published: dict[tuple[bytes, int, bool], tuple[int, int, int]] = {}
        self.links = links
        self.changes_links = False
        self.bytes = self._freed = 0  # of memory, for the data
        # The part of the memory that is for the bodies of messages, which may be paged or shared.
        self._acknowledged = self._forwarded = 0
        self.others = 0  # of memory, for leases, histories, replies and sessions
        self.brought = self.taken = 0  # bytes of users' data
        self.largest = 0  # the size of the largest command that brings any
        self.parcel_limit = 0  # of a PACK
        self.targets: dict[bytes, Queue] = {}  # the queues that get messages
        self.zones: list[bytes] = []  # of the cron schedules that are set

    def is_exchange(self) -> bool:
        """Return whether the commands remove about as much data as they bring."""
        while self._acks:
            with suppress(MalformedError):
                for _, delivery in queuecommands.decode_ack(self._acks.pop()):
                    self._end_lease(delivery)
        while self._puts:
            with suppress(MalformedError):
                key, _, _, value = kvcommands.decode_kv_put(command := self._puts.pop())
                self._replace(key, value, kvcommands.NO_CONDITION, len(command))
        return self.brought <= self.taken + (_SPARE_BYTES if self.taken else 0)

    @property
    def net_bytes(self) -> int:
        """The memory for an exchange, without what is certain to be freed. An acknowledged body
        makes room only for a plain message, because that is paged if the other was."""
        return self.bytes - self._freed - min(self._acknowledged, self._forwarded)

    def add_request(self, body: bytes) -> bool:
        """Count the commands of a REQUEST, and its session. False: there are too many for one turn
        of the loop, so call this again with the same body."""
        offset, end = self._offset, len(body)
        if offset == REQUEST_HEAD_BYTES:
            _, first, acknowledged, count = REQUEST.unpack_from(body)
            self.others += SESSION_BYTES if first == 1 else EVENT_BYTES * (acknowledged + 1 < first)
            try:
                if count > 1 and (
                    self._add_alike(body)
                    or self._add_puts(body, count)
                    or self._add_takes(body, count)
                ):
                    return True
            except (MalformedError, LookupError, error):
                pass  # the other commands may still be valid
        self._counted = 0
        while offset + _LENGTH_BYTES < end:
            if self._counted >= _SLICE_COMMANDS:
                self._offset = offset
                return False
            start = offset + _LENGTH_BYTES
            offset = start + _u32(body, offset)[0]
            self.add(body[start:offset])
        for (name, priority, _), (count, size, extra) in self._published.items():
            self._deliver(name, count, size, priority, -(-extra // max(count, 1)))
        return True

    def add(self, command: bytes) -> None:
        """Count a command without its length. A list inside a list is never executed."""
        before, acks = (self.brought, self.taken), len(self._acks)
        self._counted += 1
        try:
            pieces = transactions.decode_list(command)[1] if command[0] in LISTS else [command]
            if len(pieces) <= self._executor.config.execute_operations_max:
                self._counted += len(pieces) - 1
                for piece in pieces:
                    _BY_OPERATION[piece[0]](self, piece)
        except (MalformedError, LookupError, error):
            self.brought, self.taken = before
            del self._acks[acks:]

    def _add_alike(self, body: bytes) -> bool:
        """Count a stream's request at once: enqueues that differ only in their messages."""
        start = REQUEST_HEAD_BYTES + _LENGTH_BYTES
        if body[start] not in _ENQUEUES:
            return False
        size = len(body) - REQUEST_HEAD_BYTES
        each = _LENGTH_BYTES + _u32(body, REQUEST_HEAD_BYTES)[0]
        command = body[start : REQUEST_HEAD_BYTES + each]
        decoded = _decode_head(command)
        times, fixed = size // each, _LENGTH_BYTES + decoded[-1]
        if (
            size % each
            or len({*iter_unpack(f"{fixed}s{each - fixed}x", body[REQUEST_HEAD_BYTES:])}) > 1
        ):
            starts = [
                start,
                *[end + _LENGTH_BYTES for end in commands.ends_of(body, REQUEST_HEAD_BYTES)[:-1]],
            ]
            if not all(map(body.startswith, repeat(command[: decoded[-1]]), starts)):
                return False
            times = len(starts)
        if times > 1:
            self._enqueue_alike(decoded, times, size - _LENGTH_BYTES * times)
        return times > 1

    def _add_puts(self, body: bytes, count: int) -> bool:
        """Count a request at once if it has only puts."""
        if body[REQUEST_HEAD_BYTES + _LENGTH_BYTES] != _PUT or count > _SLICE_COMMANDS:
            return False
        puts = commands.split_commands(body, REQUEST_HEAD_BYTES)
        if len(puts) != count or set(map(itemgetter(0), puts)) != {_PUT}:
            return False
        compared = {put[2 : 2 + put[1]] for put in puts if put[_CONDITION_AT + put[1]]}
        self.others += sum(
            [
                len(item.value)  # a conflict returns it
                for item in map(self._executor.kv.by_key.get, compared)
                if item
            ]
        )
        size = len(body) - REQUEST_HEAD_BYTES - _LENGTH_BYTES * count
        self.brought += size
        self.bytes += 2 * size + KEY_BYTES * count
        self.largest = max(map(len, puts))
        self._puts = puts[::-1]
        return True

    def _add_takes(self, body: bytes, count: int) -> bool:
        """Count a request at once if it repeats one dequeue or lease."""
        start = REQUEST_HEAD_BYTES + _LENGTH_BYTES
        first = body[REQUEST_HEAD_BYTES : start + _u32(body, REQUEST_HEAD_BYTES)[0]]
        if (
            _BY_OPERATION[body[start]] is not Growth._take
            or len(first) * count != len(body) - REQUEST_HEAD_BYTES
            or not body.endswith(first * count)
        ):
            return False
        self._take(command := first[_LENGTH_BYTES:])
        self.others += (count - 1) * self._takes[command]
        return True

    def _bring(self, command: bytes, size: int, memory: int) -> None:
        self.brought += size
        self.bytes += memory
        if size:
            self.largest = max(self.largest, len(command))

    def _once(self, what: object, memory: int) -> int:
        if what in self._made:
            return 0
        self._made.add(what)
        return memory

    def _queue(self, name: bytes) -> Queue:
        """Return a queue that a command writes to, and count it if it is new."""
        queue = self._executor.queues.by_name.get(name)
        if queue is None:
            self.bytes += self._once(name, QUEUE_BYTES + len(name))
        return queue or _EMPTY

    # --- by the column `memory`

    def _nothing(self, command: bytes) -> None:
        """Count a command that stores at most its reply."""
        self.others += len(command)

    def _enqueue(self, command: bytes) -> None:
        self._enqueue_alike(_decode_head(command), 1, len(command))

    def _enqueue_alike(self, head: _Head, times: int, size: int) -> None:
        name, count, priority, each, has_ids, _ = head
        count *= times
        if count > size // _LENGTH_BYTES:
            raise MalformedError("the count does not fit")
        if times == 1 and self._executor.queues.by_name.get(name, _EMPTY).subscribers:
            # Summed up first, so that the work is not that of all commands for all subscribers.
            key = name, min(priority, self._executor.config.priorities), each > 0
            before = self._published.get(key, (0, 0, 0))
            self._published[key] = before[0] + count, before[1] + size, before[2] + count * each
        else:
            self._deliver(name, count, size, priority, each)
        if has_ids:
            self.bytes += count * KEY_BYTES + self._once((name, "ids"), INDEX_BYTES)
        if size > self.largest * times:
            self.largest = size // times

    def _deliver(self, name: bytes, count: int, size: int, priority: int, each: int) -> None:
        """Count messages of `size` bytes in all, which need `each` bytes more than plain ones."""
        config = self._executor.config
        queue = self._executor.queues.by_name.get(name) or self._queue(name)
        names, links = queue.subscribers, self.links and min(self.links, config.subscribers_max)
        own = size + count * PLAIN_BYTES  # a subscriber has its own copy of a small body
        if names or links:
            own = min(size, count * SHARED_BYTES_MIN) + count * PLAIN_BYTES
            self.bytes += size
        elif not each:
            self._forwarded += 2 * size
        self.bytes += size + links * (
            own + count * (each or SPECIAL_BYTES) + QUEUE_BYTES + INDEX_BYTES
        )
        for target in names or (name,):
            queue = self._queue(target) if names else queue
            settings, more = queue.settings, each
            if not more and (links or settings is not None and settings.ttl_ms):
                more = SPECIAL_BYTES
            self.brought += size
            self.bytes += own + count * more
            if more and queue.by_id is None:
                self.bytes += self._once((target, "index"), INDEX_BYTES)
            if priority and priority not in (queue.levels or ()):
                self.bytes += self._once((target, priority), INDEX_BYTES)
            if settings is not None and settings.overflow:
                evicted = count + size // config.overflow_extra_bytes + config.overflow_extra_max
                evicted = min(evicted, queue.ready() + queue.behind() + count)
                self.bytes += evicted * (SPECIAL_BYTES + EVENT_BYTES)
                self._queue(self._executor.deliveries.dead_letters_of(target, queue))
            if queue.waiters:
                served = len(queue.waiters) * queue.first_waiter().count
                self.bytes += size * bool(names)  # each subscriber's reply has its own copy
                self.others += size + min(count, served) * LEASE_BYTES
            self.targets[target] = queue

    def _tick(self, command: bytes) -> None:
        tick = schedules.decode_tick(command)
        schedule = self._executor.schedules.by_key[tick.queue, tick.name]
        if tick.next_s:
            self._deliver(
                tick.queue,
                1,
                2 * len(schedule.message) + _ITEM_BYTES,
                schedule.priority,
                SPECIAL_BYTES + GROUP_BYTES + len(schedule.group),
            )

    def _take(self, command: bytes) -> None:
        """Count a reply with messages, their leases, and the wait."""
        if (known := self._takes.get(command)) is not None:
            self.others += known
            return
        before = self.others
        name, offset = take_name(command)
        queue, row = self._executor.queues.by_name.get(name, _EMPTY), Operation(command[0]).row
        held = queue.held()
        count = min(_u32(command, offset)[0], held, self._executor.config.dequeue_count_max)
        if count:
            each = (queue.size_bytes + queue.away_bytes) // held + 3 * _ITEM_BYTES
            self.others += min(count * each, self._executor.result_bytes_max)
        if row.leases:
            self.others += count * LEASE_BYTES + (INDEX_BYTES if queue.leased is None else 0)
        if row.waits and not queue.ready():
            self.others += WAIT_BYTES
        self._takes[command] = self.others - before

    def _read(self, command: bytes) -> None:
        """Count a reply that may be as large as any."""
        self.others += self._once("reply", self._executor.result_bytes_max)

    def _pack(self, command: bytes) -> None:
        self.parcel_limit = moves.decode_pack(command)[3]
        self._read(command)

    def _give_back(self, command: bytes) -> None:
        """Count an event for each receipt, and a new dead-letter queue."""
        self.others += len(command) // _RECEIPT_BYTES * EVENT_BYTES + self._once(
            "dead letters", QUEUE_BYTES + 2 * INDEX_BYTES
        )

    def _resume(self, command: bytes) -> None:
        self._give_back(command)
        self.others += len(command) // _RECEIPT_BYTES * LEASE_BYTES + INDEX_BYTES

    def _redrive(self, command: bytes) -> None:
        name, offset = take_name(command)
        queue = self._executor.queues.by_name.get(name, _EMPTY)
        count = min(
            _u32(command, take_text(command, offset)[1])[0],
            queue.ready(),
            self._executor.config.redrive_count_max,
        )
        self.taken += count
        self._bring(
            b"",
            count,
            count * (SPECIAL_BYTES + EVENT_BYTES + KEY_BYTES) + QUEUE_BYTES + INDEX_BYTES,
        )

    def _promote(self, command: bytes) -> None:
        self.others += len(command) // 8 * EVENT_BYTES + INDEX_BYTES

    def _acknowledge(self, command: bytes) -> None:
        self._acks.append(command)

    def _end_lease(self, delivery: int) -> bool:
        """Count the memory that a message had before its lease, and return whether it is a job."""
        lease = self._executor.leases.by_delivery.get(delivery)
        if lease is None or not self._once(delivery, 1):
            return False
        message = lease.message
        self.taken += len(message.body) + _ITEM_BYTES
        self._acknowledged += 2 * (len(message.body) + len(lease.queue) + _ITEM_BYTES)
        self._freed += PLAIN_BYTES + (SPECIAL_BYTES if message.tags or message.events else 0)
        return bool(message.keep_ms)

    def _store(self, command: bytes) -> None:
        (_, delivery), result, _ = jobs.decode_ack_with(command)
        if self._end_lease(delivery):
            self._bring(command, len(result), 2 * len(result) + EVENT_BYTES)

    def _get(self, command: bytes) -> None:
        item = self._executor.kv.by_key.get(kvcommands.decode_kv_get(command))
        self.others += 0 if item is None else len(item.value)

    def _put(self, command: bytes) -> None:
        key, _, condition, value = kvcommands.decode_kv_put(command)
        self._bring(command, len(command), 2 * len(command) + KEY_BYTES)
        self._replace(key, value, condition, len(command))

    def _replace(
        self, key: bytes, value: bytes, condition: kvcommands.Condition, size: int
    ) -> None:
        """Count what a put of `size` bytes frees."""
        if (before := self._remove(key, condition)) is not None:
            self._freed += 2 * size + KEY_BYTES - 2 * max(0, len(value) - before)

    def _delete(self, command: bytes) -> None:
        self._remove(*kvcommands.decode_kv_delete(command))

    def _remove(self, key: bytes, condition: kvcommands.Condition) -> int | None:
        """Count the old value of a key, and return its size if there is one."""
        item = self._executor.kv.by_key.get(key)
        if item is None or not self._once((key, "key"), 1):
            return None
        self.taken += len(key) + len(item.value) + _ITEM_BYTES
        self.others += len(item.value) if condition[0] else 0  # a conflict returns it
        return len(item.value)

    def _plan(self, command: bytes) -> None:
        wanted = schedules.decode_schedule(command)
        before = self._executor.schedules.by_key.get((wanted.queue, wanted.name))
        if wanted.rule:
            self._bring(command, len(wanted.message) + _ITEM_BYTES, 2 * len(command) + RECORD_BYTES)
            if not wanted.rule.startswith(b"every "):
                self.zones.append(wanted.zone)
        if before is not None:
            self.taken += len(before.message) + _ITEM_BYTES
            self._freed += 2 * len(before.message) + RECORD_BYTES

    def _link(self, command: bytes) -> None:
        name, topic, subscribed = topics.decode_subscribe(command)
        if subscribed and name not in self._queue(topic).subscribers:
            self._bring(command, len(command), 2 * len(command) + KEY_BYTES)
        self.links += subscribed
        self.changes_links |= subscribed

    def _configure(self, command: bytes) -> None:
        is_new = self._queue(take_name(command)[0]) is _EMPTY
        self._bring(command, len(command) * is_new, 2 * len(command) + KEY_BYTES)
        self.links, self.changes_links = self.links or 1, True

    def _record(self, command: bytes) -> None:
        self.others += _RECORD_FACTOR * len(command) + RECORD_BYTES


def _decode_head(command: bytes) -> _Head:
    """Return an enqueue's queue, count and priority, the extra memory of each message, whether any
    has a deduplication id, and the size of the fields that say all that."""
    offset = 2 + command[1]
    name = command[2:offset]
    if command[0] == _ENQUEUE:
        return name, _u32(command, offset)[0], 0, 0, False, offset + _LENGTH_BYTES
    each = 0
    if command[0] == _SEND:
        group, offset = take_text(command, offset)
        offset += 8
        each = (GROUP_BYTES + 2 * len(group) if group else 0) + (
            KEY_BYTES + len(name) if any(command[offset - 8 : offset]) else 0
        )
    priority, delay_ms, ttl_ms, count = _options(command, offset)
    offset += 21
    if each or delay_ms or ttl_ms:
        each += SPECIAL_BYTES
    has_ids = command.count(0, offset, offset + count) != count
    return name, count, priority, each, has_ids, offset + (0 if has_ids else count)


# A kind that is missing here fails the import.
_BY_KIND: dict[Memory, Callable[[Growth, bytes], None]] = {
    Memory.NONE: Growth._nothing,
    Memory.ADDS: Growth._enqueue,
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
    Memory.PLANS: Growth._plan,
    Memory.LINKS: Growth._link,
    Memory.CONFIGURES: Growth._configure,
    Memory.RECORDS: Growth._record,
    Memory.PACKS: Growth._pack,
}
_BY_OPERATION = {row.number: _BY_KIND[row.memory] for row in ROWS}
