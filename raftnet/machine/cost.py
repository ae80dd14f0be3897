"""Estimates how much work a request asks for, before the request is executed.

A few bytes may ask for much work: to lease ten thousand messages, or to end as many leases. So a
leader limits its batches by work (node/serving/gateway.py), and a node applies slow entries outside
its main loop (node/applier.py).

The unit of *work* is the time that one byte of plain enqueues takes; by measurement, 25 units take
a microsecond. A *plain* message has only an id and a body, and an *ordinary* queue has only such
messages ready and needs no special handling (contents/queue.py).

An estimate is enough, because nodes need not agree on it. But no command may take many times as
long as its estimate. Counting changes no state, and stops once the caller's limit is exceeded. A
malformed command counts little, and is refused elsewhere. The column `cost` of wire/operations.py
says how each operation is counted.
"""

from struct import Struct, error

from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.operations.receives import BURIAL_WORK
from raftnet.wire.operations import LISTS, ROWS, Cost, Operation, Per, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

OF_A_MS = 25_000  # the work that takes one millisecond

# The work for one of each of these things:
_COMMAND = 250  # any command
_RUN = 60  # instead of _COMMAND: a run of consecutive plain ENQUEUEs to one queue
_ORDINARY_DEQUEUE = 80  # instead of _COMMAND: a DEQUEUE from an ordinary queue
_PLAIN = 5  # a plain message that is added to an ordinary queue
_SPECIAL = 75  # a message that is not plain, or whose queue is not ordinary
_DEDUPLICATED = 125  # a message that may have a deduplication id
SERVED = 250  # a waiting consumer that is served
_MOVED = 150  # a message that is moved elsewhere
_TAGGED = 250  # in addition: a message with a group or a keep time that enters or leaves a queue
_COPY = 60  # a subscriber that gets the messages of a command
_LISTED = 35  # a row of a listing
_CONDITION = 50  # a condition of a TRANSACT
_PASSED = 10  # a message that REDRIVE_WITH examines
_EXAMINED = 40  # a message, an event or a KiB that a page of a listing examines

# This many bytes of a reply are one unit of work, which also bounds the memory of an entry's
# replies.
REPLY_BYTES = 20
_PLAIN_PASSED = 10  # skipping this many plain messages is one unit of work
_PASSED_PER_MOVED = 10  # REDRIVE examines this many dead letters for each one that it may move
_GUESSED_MAX = 1 << 20  # this much work fills any batch, so counting can stop there
_REPEATED_BYTES_MIN = 200  # a shorter request is counted quickly, without a search for repeats

_LENGTH_BYTES = 4  # the length before each command
_RECEIPT_BYTES = 16
_ID_BYTES = 8
_WITH_BYTES = 17  # the fields of an ENQUEUE_WITH between the name and the count
_SEND_BYTES = 26  # the fields of a SEND between the name and the count, without the group's text
_ENQUEUE, _ENQUEUE_WITH = int(Operation.ENQUEUE), int(Operation.ENQUEUE_WITH)
_DEQUEUE, _TRANSACT = int(Operation.DEQUEUE), int(Operation.TRANSACT)
_SEND, _ACK = int(Operation.SEND), int(Operation.ACK)
# The size of a request with one ACK of one receipt. The 5 bytes are the operation and the count.
_ONE_ACK_BYTES = REQUEST_HEAD_BYTES + _LENGTH_BYTES + 5 + _RECEIPT_BYTES
_ONE_ACK_WORK = _COMMAND + Operation.ACK.row.cost.weight
# The operations that never take more work than their size suggests.
SIMPLE = select(lambda row: row.cost.per is Per.BYTE)
# The operations whose work follows from their length, and those that ask for a number of messages.
_BY_LENGTH = SIMPLE | select(lambda row: row.cost.per is Per.RECEIPT)
_BY_COUNT = select(lambda row: row.cost.per in (Per.READY, Per.RECEIVED, Per.HELD))
_READY = Per.READY  # looking a member up in an enum class is slow
_u32 = Struct(">I").unpack_from

Runs = list[tuple[bytes, list[bytes]]]  # (queue name, messages), from commands.decode_enqueues


def guess(body: bytes, executor: Executor) -> int:
    """Return a quick estimate of the work of a REQUEST, for the leader's limit on a batch.

    Only the first command is examined, and the others are assumed to cost the same, because clients
    send many commands at once only if they are alike.
    """
    size = len(body)
    start = REQUEST_HEAD_BYTES
    if size <= start + _LENGTH_BYTES:
        return size
    if size == _ONE_ACK_BYTES and body[start + _LENGTH_BYTES] == _ACK:
        return size + _ONE_ACK_WORK  # consumers send one for each job
    # The fourth field of the head is the number of commands that the client claims to send.
    command_count = min(REQUEST.unpack_from(body)[3], size // _LENGTH_BYTES)
    first_command_end = min(size, start + _LENGTH_BYTES + _u32(body, start)[0])
    counter = _Counter(executor, _GUESSED_MAX)
    counter.add(body, start, first_command_end)
    if counter.is_plain:
        return size
    return size + command_count * counter.work


def of_request(body: bytes, executor: Executor, enough: int) -> int:
    """Return the work of all commands of a REQUEST. Counting stops early once the work exceeds
    `enough`."""
    counter = _Counter(executor, enough)
    size = len(body) - REQUEST_HEAD_BYTES
    repeats = 1
    if size >= _REPEATED_BYTES_MIN:
        repeats = _repeat_count(body)
    counter.add(body, REQUEST_HEAD_BYTES, REQUEST_HEAD_BYTES + size // repeats)
    return counter.work * repeats


def _repeat_count(body: bytes) -> int:
    """Return the number of commands in a REQUEST if all cost the same as the first, or else 1.

    Counting such commands one by one would take as long as executing a DEQUEUE for each.
    """
    start = REQUEST_HEAD_BYTES
    size = len(body) - REQUEST_HEAD_BYTES
    command_bytes = _LENGTH_BYTES + _u32(body, start)[0]
    if size % command_bytes or command_bytes == _LENGTH_BYTES:
        return 1
    count = size // command_bytes
    operation = body[start + _LENGTH_BYTES]
    if operation in _BY_COUNT:  # the commands must be identical
        all_alike = body.endswith(body[start : start + command_bytes] * count)
    else:  # only their first bytes, the length and the operation, must be equal
        all_alike = operation in _BY_LENGTH and all(
            body[offset::command_bytes].count(body[offset]) == count
            for offset in range(start, start + _LENGTH_BYTES + 1)
        )
    if all_alike:
        return count
    return 1


def of_read(command: bytes, executor: Executor) -> int:
    """Return the work of the single command of a READ."""
    counter = _Counter(executor, _GUESSED_MAX)
    counter.add(command, 0, len(command))
    return counter.work


def of_runs(runs: Runs, executor: Executor) -> int | None:
    """Return the work of a request that consists only of these runs of ENQUEUEs.

    Returns None if one of their queues is not ordinary; the caller must then use `of_request`.
    """
    by_name = executor.queues.by_name
    work = _RUN * len(runs)
    for name, messages in runs:
        queue = by_name.get(name)
        if queue is not None and not queue.ordinary:
            return None
        work += _PLAIN * len(messages)
    return work


class _Counter:
    """Adds up the work of the commands of one request, in order, in `work`."""

    __slots__ = ("_added", "_enough", "_executor", "_subscribed", "is_plain", "work")

    def __init__(self, executor: Executor, enough: int):
        self.work = 0
        self.is_plain = True  # all commands so far were ENQUEUEs into ordinary queues
        self._executor = executor
        self._enough = enough
        self._added = 0  # messages that these commands enqueue, which later ones may take
        self._subscribed = 0  # subscriptions that these commands may add

    def add(self, data: bytes, offset: int, end: int, is_list: bool = False) -> None:
        """Add the work of the commands from `offset` to `end`, each preceded by its length.

        `is_list` is True for the commands inside a transaction, which cannot contain another one.
        """
        while offset + _LENGTH_BYTES < end and self.work <= self._enough:
            start = offset + _LENGTH_BYTES
            offset = start + _u32(data, offset)[0]
            if offset > end:
                return
            operation = data[start]
            self.work += _RUN
            if operation != _ENQUEUE:
                self.is_plain = False
                self.work += _COMMAND - _RUN
            if not is_list and operation in LISTS:
                self._add_list(data, start, offset)
            elif operation in _COUNTING:
                add_work, cost = _COUNTING[operation]
                try:
                    add_work(self, cost, data, start, offset)
                except (IndexError, error):
                    continue  # the command is truncated

    def _add_list(self, data: bytes, start: int, end: int) -> None:
        """Add the work of a transaction: its conditions, if it is a TRANSACT, and its commands."""
        offset = start + 1
        if data[start] == _TRANSACT:
            conditions_left = 0
            if offset + _LENGTH_BYTES <= end:
                conditions_left = _u32(data, offset)[0]
            offset += _LENGTH_BYTES
            while conditions_left and offset + _LENGTH_BYTES <= end and self.work <= self._enough:
                offset += _LENGTH_BYTES + _u32(data, offset)[0]
                self.work += _CONDITION
                conditions_left -= 1
        self.add(data, offset + _LENGTH_BYTES, end, is_list=True)

    # --- one method for each unit of cost (`Per`)
    #
    # Each adds the work of the command `data[start:end]`. Its first byte is the operation. In a
    # command on a queue, the second byte is the length of the queue's name, which follows. In a
    # command that ends with a limit, the limit is the last 4 bytes.

    def add_receipts(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command that handles a list of receipts, such as ACK."""
        # Only the last receipt is examined, because consumers seldom mix queues in one command.
        # Its last 8 bytes are the number of the delivery.
        lease = self._executor.leases.by_delivery.get(int.from_bytes(data[end - 8 : end]))
        per_receipt = cost.weight
        if lease is not None and lease.message.tags:
            per_receipt += _TAGGED
        self.work += per_receipt * ((end - start) // _RECEIPT_BYTES)

    def add_counted(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command that asks for a number of messages, such as DEQUEUE."""
        name_end = start + 2 + data[start + 1]  # the requested number follows the name
        queue = self._executor.queues.by_name.get(data[start + 2 : name_end])
        if queue is None:
            available = 0
        elif cost.per is _READY:
            available = queue.ready()
        else:
            available = queue.held()

        is_ordinary = queue is None or queue.ordinary
        per_message = cost.weight if is_ordinary else cost.special_weight
        if queue is not None and queue.has_tags:
            per_message += _TAGGED
            available = queue.held()  # each message that leaves lets the next of its group in
        if available and queue is not None and cost.per is _READY:
            # The reply contains the bodies, so add the work for a body of average size.
            body_bytes = queue.size_bytes
            if queue.has_tags:
                body_bytes += queue.away_bytes
            per_message += body_bytes // (available * REPLY_BYTES)

        self.work += per_message * min(_u32(data, name_end)[0], self._added + available)
        if is_ordinary and data[start] == _DEQUEUE:
            self.work -= _COMMAND - _ORDINARY_DEQUEUE

    def add_received(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a RECEIVE, which may also turn delivered messages into dead letters."""
        self.add_counted(cost._replace(per=_READY), data, start, end)
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        # Only the first message is examined, because messages that were delivered come first.
        first = queue and queue.first()  # (place, message)
        if queue and first and isinstance(first[1], Message) and first[1].events:
            examined = min(BURIAL_WORK * queue.held(), self._executor.config.page_work_max)
            self.work += _EXAMINED * examined

    def add_moved(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a REDRIVE, which examines several messages for each that it may move."""
        ready = self._ready(data, start)
        limit = _u32(data, end - 4)[0]
        self.work += _MOVED * min(_PASSED_PER_MOVED * limit, ready)

    def add_scanned(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a REDRIVE_WITH: the messages that it moves, skips and examines."""
        name_end = start + 2 + data[start + 1]
        destination_end = name_end + 1 + data[name_end]
        limit = _u32(data, destination_end)[0]
        ready = self._ready(data, start)
        self.work += (
            _MOVED * min(limit, ready)
            + ready // _PLAIN_PASSED
            + _PASSED * min(self._executor.config.purge_count_max, ready)
        )

    def _ready(self, data: bytes, start: int) -> int:
        """Return how many messages may be ready in the command's queue when it is executed."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        if queue is None:
            return self._added
        return self._added + queue.ready()

    def add_ids(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command with a list of message ids, and of finding those messages."""
        name_end = start + 2 + data[start + 1]
        id_count = max(0, end - name_end) // _ID_BYTES
        search_work = self._ready(data, start) // _PLAIN_PASSED
        self.work += (_MOVED + _TAGGED + SERVED) * id_count + search_work

    def add_page(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of one page of LIST_MESSAGES."""
        executor = self._executor
        name_end = start + 2 + data[start + 1]
        queue = executor.queues.by_name.get(data[start + 2 : name_end])
        id_start = name_end + 1  # after the byte that selects the states
        held = examined = self._added
        if any(data[id_start : id_start + _ID_BYTES]):  # the command asks for one message by id
            held = 1
            examined = executor.config.history_max
        elif queue is not None:
            held += queue.held()
            body_kib = (queue.size_bytes + queue.away_bytes) // 1_024
            events_max = executor.config.history_max * len(queue.by_id or ())
            examined = held + body_kib + events_max
        limit = _u32(data, end - 4)[0]
        self.work += (
            _EXAMINED * min(examined, executor.config.page_work_max)
            + _MOVED * min(limit, held)
            + self._ready(data, start) // _PLAIN_PASSED
        )

    def add_state(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the maximum, for a command whose work may depend on the size of the whole state."""
        self.work += _GUESSED_MAX

    def add_waiters(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of listing a queue's waiting consumers."""
        limit = _u32(data, end - 4)[0]
        self.work += _LISTED * min(limit, len(self._executor.waits.pending))

    def add_listed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a listing, which has at most as many rows as there are things to list."""
        executor = self._executor
        rows_max = (
            len(executor.kv.by_key)
            + len(executor.queues.by_name)
            + len(executor.tokens.by_name)
            + executor.topics.by_topic.size
            + executor.schedules.keys.size
        )
        limit = _u32(data, end - 4)[0]
        self.work += _LISTED * min(limit, rows_max)

    def add_filtered(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of listing subscriptions. With a prefix, the listing may skip them all."""
        self.add_listed(cost, data, start, end)
        if data[start + 1]:  # the length of the prefix
            self.work += 2 * _PASSED * self._executor.topics.by_topic.size

    def add_subscribed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Record a possible new subscription, which makes later enqueues of the request cost
        more."""
        self._subscribed = min(self._subscribed + 1, self._executor.config.subscribers_max)

    def add_freed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a CONFIGURE, which may free the messages that a limit has kept from
        waiting consumers."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        if queue is not None and queue.waiters:
            ready = queue.ready()
            self.work += SERVED * min(ready, len(queue.waiters)) + (_DEDUPLICATED + _TAGGED) * ready

    def add_enqueued(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of an ENQUEUE, an ENQUEUE_WITH or a SEND."""
        operation = data[start]
        offset = start + 2 + data[start + 1]
        queue = self._executor.queues.by_name.get(data[start + 2 : offset])
        # Skip the options between the name and the number of messages.
        if operation == _ENQUEUE_WITH:
            offset += _WITH_BYTES
        elif operation == _SEND:
            offset += _SEND_BYTES + data[offset]
        count = min(_u32(data, offset)[0], (end - offset) // _LENGTH_BYTES)
        self._added += count
        if self._subscribed:
            self.work += self._subscribed * (_COPY + (_DEDUPLICATED + _TAGGED) * count)
        if operation == _ENQUEUE and (queue is None or queue.ordinary):
            self.work += _PLAIN * count
            return
        self.is_plain = False
        if operation == _ENQUEUE_WITH:
            per_message = _DEDUPLICATED
        elif operation == _ENQUEUE:
            per_message = _SPECIAL
        else:
            per_message = _DEDUPLICATED + _TAGGED
        self.work += _COMMAND - _RUN + per_message * count
        if queue is None:
            return
        if queue.subscribers:
            self._add_copies(queue, count, per_message, end - start)
        else:
            self._add_effects(queue, count, end - start)

    def add_ticked(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a schedule's TICK, which enqueues one message."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        self.work += _COMMAND + _TAGGED
        if queue is not None:
            self._add_copies(queue, count=1, per_message=_TAGGED, size=0)

    def _add_copies(self, topic: Queue, count: int, per_message: int, size: int) -> None:
        """Add the work of copying `count` messages to each subscriber of a topic. `size` is the
        size of the command in bytes."""
        by_name = self._executor.queues.by_name
        for name in topic.subscribers:
            queue = by_name.get(name)
            if queue is not None and not queue.ordinary:
                self.work += _COPY + per_message * count
                self._add_effects(queue, count, size)
            elif per_message == _SPECIAL:  # an ENQUEUE, whose messages are plain in this queue
                self.work += _COPY + _PLAIN * count
            else:
                self.work += _COPY + per_message * count

    def _add_effects(self, queue: Queue, count: int, size: int) -> None:
        """Count the waiters that new messages serve, and the old messages that they evict."""
        if queue.waiters:
            self.work += SERVED * min(count, len(queue.waiters))
        settings = queue.settings
        if settings is not None and settings.overflow:
            # Old messages are evicted to make room; a larger command may evict more of them.
            moved = count + size // self._executor.config.overflow_extra_bytes
            self.work += _MOVED * min(moved, queue.ready() + queue.behind())


# The method that counts each unit, or None if there is no work beyond that of any command. A unit
# that is missing here fails the import.
_BY_UNIT = {
    Per.BYTE: None,
    Per.COMMAND: None,
    Per.ENQUEUED: _Counter.add_enqueued,
    Per.RECEIPT: _Counter.add_receipts,
    Per.READY: _Counter.add_counted,
    Per.RECEIVED: _Counter.add_received,
    Per.HELD: _Counter.add_counted,
    Per.MOVED: _Counter.add_moved,
    Per.SCANNED: _Counter.add_scanned,
    Per.LISTED: _Counter.add_listed,
    Per.FILTERED: _Counter.add_filtered,
    Per.SUBSCRIBED: _Counter.add_subscribed,
    Per.FREED: _Counter.add_freed,
    Per.TICKED: _Counter.add_ticked,
    Per.ID: _Counter.add_ids,
    Per.PAGE: _Counter.add_page,
    Per.WAITER: _Counter.add_waiters,
    Per.STATE: _Counter.add_state,
}
# (method, cost) by the number of the operation.
_COUNTING = {row.number: (method, row.cost) for row in ROWS if (method := _BY_UNIT[row.cost.per])}
