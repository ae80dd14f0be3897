"""Estimates how much work a request asks for, before the request is executed.

A few bytes may ask for much work: to lease ten thousand messages, or to end as many leases. So a
leader limits its batches by work (node/serving/gateway.py), and a node applies slow entries outside
its main loop (node/applier.py).

The unit of *work* is the time that one byte of plain enqueues takes; by measurement, 25 units take
a microsecond. Constants whose names end in `_WORK` are the work for one command, message or row of
that kind.

A *plain* message has only an id and a body. An *ordinary* queue has only such messages ready, and
no waiting consumers, subscribers or limits. A message's *tags* are its group and the time for which
its result is kept; handling them takes extra work.

An estimate is enough, because nodes need not agree on it. But no command may take many times as
long as its estimate. Counting changes no state, and stops once the caller's limit is exceeded. A
malformed command counts little, and is refused elsewhere. The column `cost` of wire/operations.py
says how each operation is counted.
"""

from struct import Struct
from struct import error as StructError

from raftnet.errors import MalformedError
from raftnet.machine import bulkenqueue
from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.operations.receives import BURIAL_WORK
from raftnet.wire import alikeenqueues, restores
from raftnet.wire.operations import LISTS, ROWS, Cost, Operation, Per, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

OF_A_MS = 25_000  # the work that takes one millisecond

# The work for one of each of these things:
_COMMAND_WORK = 250  # any command
_ENQUEUE_BASE_WORK = 60  # instead of _COMMAND_WORK: consecutive plain ENQUEUEs to one queue
_ORDINARY_DEQUEUE_WORK = 80  # instead of _COMMAND_WORK: a DEQUEUE from an ordinary queue
_JOINED_WORK = 30  # instead of _COMMAND_WORK: an enqueue that is executed together with others
_PLAIN_WORK = 5  # a plain message that is added to an ordinary queue
_NON_PLAIN_WORK = 75  # a message that is not plain, or whose queue is not ordinary
_DEDUPLICATED_WORK = 125  # a message that may have a deduplication id
SERVED = 250  # a waiting consumer that is served
_MOVED_WORK = 150  # a message that is moved elsewhere
_TAGS_WORK = 250  # in addition: a message with tags that enters or leaves a queue
_COPY_WORK = 60  # a subscriber that gets the messages of a command
_ROW_WORK = 35  # a row of a listing
_CONDITION_WORK = 50  # a condition of a TRANSACT
_CHECKED_WORK = 10  # a message that REDRIVE_WITH examines, or a check in a listing
_EXAMINED_WORK = 40  # a message, an event or a KiB that a page of a listing examines

# This many bytes of a reply are one unit of work, which also bounds the memory of an entry's
# replies.
REPLY_BYTES = 20
_PLAIN_SKIPS_PER_WORK = 10  # skipping this many plain messages is one unit of work
_EXAMINED_PER_MOVED = 10  # REDRIVE examines this many dead letters for each that it may move
_WORK_OF_FULL_BATCH = 1 << 20  # this much work fills any batch, so counting can stop there
_REPEATED_BYTES_MIN = 200  # a shorter request is counted quickly, without a search for repeats
_STREAM_BYTES_MAX = 300 * 1024  # a stream's requests are smaller; this bounds the search

_U32_BYTES = 4  # a 32-bit field: a count, or the length before a command or a message
_RECEIPT_BYTES = 16
_ID_BYTES = 8
_ENQUEUE_WITH_OPTION_BYTES = 17  # between an ENQUEUE_WITH's name and count
_SEND_OPTION_BYTES = 26  # between a SEND's name and count, without the group's text
_ENQUEUE, _ENQUEUE_WITH = int(Operation.ENQUEUE), int(Operation.ENQUEUE_WITH)
_DEQUEUE, _TRANSACT = int(Operation.DEQUEUE), int(Operation.TRANSACT)
_SEND, _ACK = int(Operation.SEND), int(Operation.ACK)
# The size of a request with one ACK of one receipt. The 5 bytes are the operation and the count.
_ONE_ACK_BYTES = REQUEST_HEAD_BYTES + _U32_BYTES + 5 + _RECEIPT_BYTES
_ONE_ACK_WORK = _COMMAND_WORK + Operation.ACK.row.cost.weight
# A request of two commands has these bytes from its count on, if the first is such an ACK.
_TWO_WITH_ONE_ACK = Struct(">IIBI").pack(2, 5 + _RECEIPT_BYTES, _ACK, 1)
LEASE_AFTER_ACK_AT = _ONE_ACK_BYTES + _U32_BYTES  # the offset of the second command
SIMPLE_LEASES = select(lambda row: row.leases and row.cost.per is Per.READY)  # not RECEIVE
_LEASE_COST = Operation.LEASE_WITH.row.cost  # the higher of the two
# The operations that never take more work than their size suggests.
SIMPLE = select(lambda row: row.cost.per is Per.BYTE)
# The operations whose work follows from their length, and those that ask for a number of messages.
_OPERATIONS_COSTED_BY_LENGTH = SIMPLE | select(lambda row: row.cost.per is Per.RECEIPT)
_OPERATIONS_WITH_MESSAGE_COUNT = select(
    lambda row: row.cost.per in (Per.READY, Per.RECEIVED, Per.HELD)
)
_ENQUEUES = select(lambda row: row.cost.per is Per.ENQUEUED)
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
    if size <= start + _U32_BYTES:  # too short to contain a command
        return size
    # A fast path for a request with a single ACK, which consumers send for each job.
    if size == _ONE_ACK_BYTES and body[start + _U32_BYTES] == _ACK:
        return size + _ONE_ACK_WORK
    if is_ack_and_lease(body):  # the lease may cost much more than the ACK
        counter = _Counter(executor, work_limit=_WORK_OF_FULL_BATCH)
        counter.add_counted(_LEASE_COST, body, LEASE_AFTER_ACK_AT, size)
        return size + _ONE_ACK_WORK + _COMMAND_WORK + counter.work
    # The head's fourth field is the number of commands. It may be wrong, so cap it: each command
    # takes at least the 4 bytes of its length.
    command_count = min(REQUEST.unpack_from(body)[3], size // _U32_BYTES)
    first_command_end = min(size, start + _U32_BYTES + _u32(body, start)[0])
    counter = _Counter(executor, work_limit=_WORK_OF_FULL_BATCH)
    counter.add(body, start, first_command_end)
    if counter.only_plain_enqueues:  # these cost one unit for each byte
        return size
    if command_count > 1 and (work := _joined_work(body, executor)):
        return size + work
    return size + command_count * counter.work


def is_ack_and_lease(body: bytes) -> bool:
    """Return whether a REQUEST has an ACK of one receipt, then a lease, and nothing else. Busy
    consumers and pools send this request for each message."""
    lease_bytes = len(body) - LEASE_AFTER_ACK_AT
    return (
        body.startswith(_TWO_WITH_ONE_ACK, REQUEST_HEAD_BYTES - _U32_BYTES)
        and lease_bytes > 1
        and body[LEASE_AFTER_ACK_AT] in SIMPLE_LEASES
        and _u32(body, _ONE_ACK_BYTES)[0] == lease_bytes
        # The lease is long enough for its operation, its queue's name and its count.
        and lease_bytes >= 2 + body[LEASE_AFTER_ACK_AT + 1] + _U32_BYTES
    )


def of_request(body: bytes, executor: Executor, enough: int) -> int:
    """Return the work of all commands of a REQUEST. Counting stops early once the work exceeds
    `enough`."""
    counter = _Counter(executor, enough)
    size = len(body) - REQUEST_HEAD_BYTES
    repeats = 1  # if all commands cost the same, count only the first, and multiply
    if size >= _REPEATED_BYTES_MIN:
        if work := _joined_work(body, executor):
            return work
        repeats = _repeat_count(body)
    counter.add(body, REQUEST_HEAD_BYTES, REQUEST_HEAD_BYTES + size // repeats)
    return counter.work * repeats


def _repeat_count(body: bytes) -> int:
    """Return the number of commands in a REQUEST if all cost the same as the first, or else 1.

    This spares the caller from counting them one by one, which can take as long as executing them.
    """
    start = REQUEST_HEAD_BYTES
    size = len(body) - REQUEST_HEAD_BYTES
    command_bytes = _U32_BYTES + _u32(body, start)[0]
    if size % command_bytes or command_bytes == _U32_BYTES:
        return 1  # the commands differ in length, or the first one is empty
    count = size // command_bytes
    operation = body[start + _U32_BYTES]
    if operation in _OPERATIONS_WITH_MESSAGE_COUNT:
        # The work of a command such as DEQUEUE depends on its queue and on how many messages it
        # asks for, so the commands must be identical.
        all_alike = body.endswith(body[start : start + command_bytes] * count)
    else:
        # For commands such as ACK, only the length and the operation must be equal. Compare each of
        # those five bytes across all commands.
        all_alike = operation in _OPERATIONS_COSTED_BY_LENGTH and all(
            body[offset::command_bytes].count(body[offset]) == count
            for offset in range(start, start + _U32_BYTES + 1)
        )
    if all_alike:
        return count
    return 1


def _joined_work(body: bytes, executor: Executor) -> int:
    """Return the work of a stream's REQUEST whose enqueues will be executed as one
    (bulkenqueue.py), or 0 for any other request."""
    operation = body[REQUEST_HEAD_BYTES + _U32_BYTES]
    if operation not in _ENQUEUES or len(body) > _STREAM_BYTES_MAX:
        return 0
    name, count = alikeenqueues.count_alike(body, REQUEST_HEAD_BYTES)
    queue = executor.queues.by_name.get(name)
    is_plain = operation == _ENQUEUE and (queue is None or queue.ordinary)  # a still shorter path
    if count < 2 or is_plain or bulkenqueue.has_side_effects(queue):
        return 0
    return 2 * _COMMAND_WORK + count * (_JOINED_WORK + _message_work(operation))


def _message_work(operation: int) -> int:
    """Return the work for each message of an enqueue that misses the fast path."""
    if operation == _ENQUEUE_WITH:
        return _DEDUPLICATED_WORK
    if operation == _ENQUEUE:
        return _NON_PLAIN_WORK
    return _DEDUPLICATED_WORK + _TAGS_WORK


def of_read(command: bytes, executor: Executor) -> int:
    """Return the work of the single command of a READ."""
    counter = _Counter(executor, work_limit=_WORK_OF_FULL_BATCH)
    counter.add(command, 0, len(command))
    return counter.work


def of_runs(runs: Runs, executor: Executor) -> int | None:
    """Return the work of a request that consists only of ENQUEUEs. Each run is (queue name,
    messages) for consecutive ENQUEUEs to one queue.

    Returns None if one of the queues is not ordinary; the caller must then use `of_request`.
    """
    by_name = executor.queues.by_name
    work = _ENQUEUE_BASE_WORK * len(runs)
    for name, messages in runs:
        queue = by_name.get(name)
        if queue is not None and not queue.ordinary:
            return None
        work += _PLAIN_WORK * len(messages)
    return work


class _Counter:
    """Adds up the work of the commands of one request, in order, in `work`.

    The `add_` methods each count one command, `data[start:end]`. They are called through a table,
    so all get the operation's `cost`, although only some use it. A command's first byte is its
    operation. In a command on a queue, the second byte is the length of the queue's name, which
    follows. A limit at the end of a command takes the last 4 bytes.

    Nothing is executed, so the counter tracks what the earlier commands of the request would add:
    `_enqueued_count` messages, and `_new_subscriptions`.
    """

    __slots__ = (
        "_enqueued_count",
        "_executor",
        "_new_subscriptions",
        "_work_limit",
        "only_plain_enqueues",
        "work",
    )

    def __init__(self, executor: Executor, work_limit: int):
        self.work = 0
        self.only_plain_enqueues = True  # all commands so far were ENQUEUEs into ordinary queues
        self._executor = executor
        self._work_limit = work_limit
        self._enqueued_count = 0  # messages that these commands enqueue, which later ones may take
        self._new_subscriptions = 0  # subscriptions that these commands may add

    def add(self, data: bytes, offset: int, end: int, in_transaction: bool = False) -> None:
        """Add the work of the commands from `offset` to `end`, each preceded by its length.

        With `in_transaction`, a further transaction is not examined, because they cannot be nested.
        """
        while offset + _U32_BYTES < end and self.work <= self._work_limit:
            start = offset + _U32_BYTES
            offset = start + _u32(data, offset)[0]
            if offset > end:
                return
            operation = data[start]
            if operation == _ENQUEUE:
                self.work += _ENQUEUE_BASE_WORK
            else:
                self.only_plain_enqueues = False
                self.work += _COMMAND_WORK
            if not in_transaction and operation in LISTS:  # a transaction
                self._add_transaction(data, start, offset)
            elif operation in _COUNTING:
                add_work, cost = _COUNTING[operation]  # one of the `add_` methods below
                try:
                    add_work(self, cost, data, start, offset)
                except IndexError, StructError, MalformedError:
                    continue  # the command is truncated

    def _add_transaction(self, data: bytes, start: int, end: int) -> None:
        """Add the work of a transaction. An EXECUTE has only a list of commands, and a TRANSACT has
        a list of conditions before that. Each list starts with its count."""
        offset = start + 1  # after the operation
        if data[start] == _TRANSACT:
            conditions_left = 0
            if offset + _U32_BYTES <= end:
                conditions_left = _u32(data, offset)[0]
            offset += _U32_BYTES
            while conditions_left and offset + _U32_BYTES <= end and self.work <= self._work_limit:
                offset += _U32_BYTES + _u32(data, offset)[0]
                self.work += _CONDITION_WORK
                conditions_left -= 1
        # Skip the count of the commands.
        self.add(data, offset + _U32_BYTES, end, in_transaction=True)

    # --- one method for each unit of cost (`Per`)

    def add_receipts(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command that handles a list of receipts, such as ACK."""
        # Only the last receipt is examined, because consumers seldom mix queues in one command.
        # Its last 8 bytes are the number of the delivery.
        lease = self._executor.leases.by_delivery.get(int.from_bytes(data[end - 8 : end]))
        per_receipt = cost.weight
        if lease is not None and lease.message.tags:
            per_receipt += _TAGS_WORK
        self.work += per_receipt * ((end - start) // _RECEIPT_BYTES)

    def add_counted(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command that asks for a number of messages, such as DEQUEUE.

        The command handles that number of messages, or all available ones if those are fewer.
        `cost.per` says which are available: the ready ones, or all that the queue holds.
        """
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
            per_message += _TAGS_WORK
            available = queue.held()  # each delivery may make the next of a group ready
        if available and queue is not None and cost.per is _READY:
            # The reply contains the bodies. Add one unit of work for every REPLY_BYTES bytes of an
            # average body.
            body_bytes = queue.size_bytes
            if queue.has_tags:
                body_bytes += queue.away_bytes  # of the messages that are not ready
            per_message += body_bytes // (available * REPLY_BYTES)

        self.work += per_message * min(_u32(data, name_end)[0], self._enqueued_count + available)
        if is_ordinary and data[start] == _DEQUEUE:
            # This takes a fast path, so replace the _COMMAND_WORK that `add` counted.
            self.work += _ORDINARY_DEQUEUE_WORK - _COMMAND_WORK

    def add_received(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a RECEIVE. It is a lease that may also make dead letters of messages that
        have reached their delivery limit."""
        # First count it as an ordinary lease, which can take only the ready messages.
        self.add_counted(cost._replace(per=_READY), data, start, end)
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        # Only messages that failed before, and so have events in their history, can be at the
        # limit. They come first in the queue, so it is enough to check the first message.
        first = queue and queue.first()  # (place, message)
        if queue and first and isinstance(first[1], Message) and first[1].events:
            # Assume that every message becomes a dead letter. Making one takes as long as examining
            # BURIAL_WORK messages, and a command stops after `page_work_max` examined messages.
            # Despite their names, both are numbers of messages.
            examined = min(BURIAL_WORK * queue.held(), self._executor.config.page_work_max)
            self.work += _EXAMINED_WORK * examined

    def add_moved(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a REDRIVE, which examines several messages for each that it may move."""
        ready = self._ready_count(data, start)
        limit = _u32(data, end - 4)[0]
        self.work += _MOVED_WORK * min(_EXAMINED_PER_MOVED * limit, ready)

    def add_scanned(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a REDRIVE_WITH: the messages that it moves, skips and examines."""
        name_end = start + 2 + data[start + 1]
        # After the name come the destination, also with a length byte, and the limit.
        destination_end = name_end + 1 + data[name_end]
        limit = _u32(data, destination_end)[0]
        ready = self._ready_count(data, start)
        # Plain messages are skipped quickly, and the others are checked one by one. All the purges
        # and redrives of a request share one budget of `purge_count_max` messages.
        self.work += (
            _MOVED_WORK * min(limit, ready)
            + ready // _PLAIN_SKIPS_PER_WORK
            + _CHECKED_WORK * min(self._executor.config.purge_count_max, ready)
        )

    def _ready_count(self, data: bytes, start: int) -> int:
        """Return how many messages may be ready in the command's queue when it is executed."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        if queue is None:
            return self._enqueued_count
        return self._enqueued_count + queue.ready()

    def add_ids(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a command with a list of message ids, and of finding those messages."""
        name_end = start + 2 + data[start + 1]
        id_count = max(0, end - name_end) // _ID_BYTES
        # Plain messages have no index, so a search by id may have to pass all ready messages.
        search_work = self._ready_count(data, start) // _PLAIN_SKIPS_PER_WORK
        # At worst, each message has tags, is moved, and is then served to a waiting consumer.
        self.work += (_MOVED_WORK + _TAGS_WORK + SERVED) * id_count + search_work

    def add_page(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of one page of LIST_MESSAGES.

        That is the work to examine messages, to encode those that are listed, and to find the start
        of the page. Each message, KiB of a body and event of a history counts as one thing
        examined.
        """
        executor = self._executor
        name_end = start + 2 + data[start + 1]
        queue = executor.queues.by_name.get(data[start + 2 : name_end])
        id_start = name_end + 1  # after the byte that selects the states
        held = examined = self._enqueued_count
        if any(data[id_start : id_start + _ID_BYTES]):  # the command asks for one message by id
            held = 1
            examined = executor.config.history_max  # the most events that its history can have
        elif queue is not None:
            held += queue.held()
            # `size_bytes` counts the bodies of the ready messages, and `away_bytes` all others.
            body_kib = (queue.size_bytes + queue.away_bytes) // 1_024
            # Only the messages in `by_id` can have a history.
            events_max = executor.config.history_max * len(queue.by_id or ())
            examined = held + body_kib + events_max
        limit = _u32(data, end - 4)[0]
        examine_work = _EXAMINED_WORK * min(examined, executor.config.page_work_max)
        encode_work = _MOVED_WORK * min(limit, held)  # encoding a message counts like moving it
        # Plain messages have no index, so finding the page's start may pass all ready messages.
        search_work = self._ready_count(data, start) // _PLAIN_SKIPS_PER_WORK
        self.work += examine_work + encode_work + search_work

    def add_state(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the maximum, for a command whose work may depend on the size of the whole state."""
        self.work += _WORK_OF_FULL_BATCH

    def add_waiters(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of listing a queue's waiting consumers."""
        limit = _u32(data, end - 4)[0]
        self.work += _ROW_WORK * min(limit, len(self._executor.waits.pending))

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
        self.work += _ROW_WORK * min(limit, rows_max)

    def add_subscription_listing(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of listing subscriptions. With a prefix, the listing may have to examine and
        skip every subscription."""
        self.add_listed(cost, data, start, end)
        if data[start + 1]:  # the length of the prefix
            subscription_count = self._executor.topics.by_topic.size
            self.work += 2 * _CHECKED_WORK * subscription_count

    def add_subscribed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Record a possible new subscription, which makes later enqueues of the request cost
        more."""
        self._new_subscriptions = min(
            self._new_subscriptions + 1, self._executor.config.subscribers_max
        )

    def add_configure(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a CONFIGURE. If it lifts a delivery limit or a pause, all ready messages
        may be delivered to the waiting consumers at once."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        if queue is not None and queue.waiters:
            ready = queue.ready()
            # The kind of the messages is unknown, so count each as the most expensive kind: one
            # with a deduplication id and tags.
            self.work += (
                SERVED * min(ready, len(queue.waiters)) + (_DEDUPLICATED_WORK + _TAGS_WORK) * ready
            )

    def add_enqueued(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of an ENQUEUE, an ENQUEUE_WITH or a SEND.

        An ENQUEUE has only bodies. The messages of an ENQUEUE_WITH may also have deduplication ids,
        and those of a SEND both such ids and tags. The estimate assumes that they do.
        """
        operation = data[start]
        offset = start + 2 + data[start + 1]
        queue = self._executor.queues.by_name.get(data[start + 2 : offset])
        # Skip the options between the name and the number of messages.
        if operation == _ENQUEUE_WITH:
            offset += _ENQUEUE_WITH_OPTION_BYTES
        elif operation == _SEND:
            group_length = data[offset]  # this length byte is part of _SEND_OPTION_BYTES
            offset += _SEND_OPTION_BYTES + group_length
        # The count may be wrong, but each message takes at least the bytes of its length.
        count = min(_u32(data, offset)[0], (end - offset) // _U32_BYTES)
        self._enqueued_count += count
        # Any subscription that this request has added may get a copy of each message.
        if self._new_subscriptions:
            self.work += self._new_subscriptions * (
                _COPY_WORK + (_DEDUPLICATED_WORK + _TAGS_WORK) * count
            )
        if operation == _ENQUEUE and (queue is None or queue.ordinary):
            self.work += _PLAIN_WORK * count
            return

        self.only_plain_enqueues = False
        per_message = _message_work(operation)
        # This misses the fast path, so add the difference between the two amounts of base work. For
        # an ENQUEUE, `add` has counted only the lower one.
        self.work += _COMMAND_WORK - _ENQUEUE_BASE_WORK + per_message * count
        if queue is None:
            return
        if queue.subscribers:  # a topic
            self._add_copies(queue, count, per_message, end - start)
        else:
            self._add_serving_and_eviction(queue, count, end - start)

    def add_restored(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a RESTORE."""
        options, count, _ = restores.take_options(data[start:end])
        self._enqueued_count += count
        self.only_plain_enqueues = False
        is_plain = options == restores.RestoreOptions(options.queue)
        self.work += count * (_NON_PLAIN_WORK if is_plain else _TAGS_WORK)
        queue = self._executor.queues.by_name.get(options.queue)
        if queue is not None:
            self._add_serving_and_eviction(queue, count, end - start)

    def add_ticked(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        """Add the work of a schedule's TICK, which enqueues one message. If its queue is a topic,
        each subscriber gets a copy."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        # A TICK runs a SEND, and the schedule may give the message a group, which is a tag.
        self.work += _COMMAND_WORK + _TAGS_WORK
        if queue is not None:
            # The TICK does not contain the message, so its size is left out of the estimate.
            self._add_copies(queue, count=1, per_message=_TAGS_WORK, size=0)

    def _add_copies(self, topic: Queue, count: int, per_message: int, size: int) -> None:
        """Add the work of copying `count` messages to each subscriber of a topic. `per_message` is
        the work for one copy, and `size` is the size of the command in bytes."""
        by_name = self._executor.queues.by_name
        # Only a plain ENQUEUE passes this value. Its copies are cheaper in an ordinary queue.
        is_plain_enqueue = per_message == _NON_PLAIN_WORK
        for name in topic.subscribers:
            queue = by_name.get(name)
            if queue is not None and not queue.ordinary:
                self.work += _COPY_WORK + per_message * count
                self._add_serving_and_eviction(queue, count, size)
            elif is_plain_enqueue:
                self.work += _COPY_WORK + _PLAIN_WORK * count
            else:
                self.work += _COPY_WORK + per_message * count

    def _add_serving_and_eviction(self, queue: Queue, count: int, size: int) -> None:
        """Add the work of the side effects of enqueuing `count` messages in a command of `size`
        bytes: serving waiting consumers, and evicting old messages from a full queue."""
        if queue.waiters:
            self.work += SERVED * min(count, len(queue.waiters))
        settings = queue.settings
        if settings is not None and settings.overflow:
            # An evicted message is moved to the dead-letter queue. An enqueue may evict one for
            # each new message, and one more for every `overflow_extra_bytes` bytes of the command.
            evicted = count + size // self._executor.config.overflow_extra_bytes
            # Only messages that are ready or wait for their turn in a group can be evicted.
            self.work += _MOVED_WORK * min(evicted, queue.ready() + queue.behind())


# The method that counts each unit, or None if there is no work beyond that of any command. A unit
# that is missing here fails the import.
_BY_UNIT = {
    Per.BYTE: None,
    Per.COMMAND: None,
    Per.ENQUEUED: _Counter.add_enqueued,
    Per.RESTORED: _Counter.add_restored,
    Per.RECEIPT: _Counter.add_receipts,
    Per.READY: _Counter.add_counted,
    Per.RECEIVED: _Counter.add_received,
    Per.HELD: _Counter.add_counted,
    Per.MOVED: _Counter.add_moved,
    Per.SCANNED: _Counter.add_scanned,
    Per.LISTED: _Counter.add_listed,
    Per.FILTERED: _Counter.add_subscription_listing,
    Per.SUBSCRIBED: _Counter.add_subscribed,
    Per.FREED: _Counter.add_configure,
    Per.TICKED: _Counter.add_ticked,
    Per.ID: _Counter.add_ids,
    Per.PAGE: _Counter.add_page,
    Per.WAITER: _Counter.add_waiters,
    Per.STATE: _Counter.add_state,
}
# (method, cost) by the number of the operation.
_COUNTING = {row.number: (method, row.cost) for row in ROWS if (method := _BY_UNIT[row.cost.per])}
