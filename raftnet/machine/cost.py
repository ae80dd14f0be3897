"""The cost of a request: how much work it asks for, counted before it is executed.

A few bytes may ask for much: to lease ten thousand messages, or to end as many leases. So a leader
cuts its batches by work (node/serving/gateway.py), and a node applies beside its loop what takes
long (node/applier.py).

Rules: work is counted in bytes, namely in those of plain enqueues that take as long; by measurement
25 of them take a microsecond. A guess suffices, as no node has to agree with another, but nothing
may take many times as long as it counts. Counting changes nothing, and ends where enough is found.
What is malformed counts little, and is refused elsewhere. The column `cost` of wire/operations.py
says how each operation is counted.
"""

from struct import Struct, error

from raftnet.machine.contents.message import Message
from raftnet.machine.contents.queue import Queue
from raftnet.machine.executor import Executor
from raftnet.machine.operations.receives import BURIAL_WORK
from raftnet.wire.operations import LISTS, ROWS, Cost, Operation, Per, select
from raftnet.wire.requests import REQUEST, REQUEST_HEAD_BYTES

OF_A_MS = 25_000  # as much as a millisecond takes
# Of any command; of a run of plain ENQUEUEs to one queue, and of each of their messages.
_COMMAND, _RUN, _PLAIN = 250, 60, 5
_TAKING = 80  # in the place of _COMMAND: a DEQUEUE of an ordinary queue
_SPECIAL = 75  # a message that has anything special, or whose queue has
_KNOWN = 125  # one with a deduplication id
SERVED = 250  # who waits for it
_MOVED = 150  # a message that goes elsewhere
_TAGGED = 250  # more for a message with a group or a keep time, coming or going
_COPY = 60  # for each subscriber that gets the messages of a command
_LISTED = 35  # a row of a listing
REPLY_BYTES = 20  # count as one, which also bounds the memory of an entry's replies
_CONDITION = 50
_RECEIPT_BYTES = 16
_PASSED_PER_MOVED = 10  # dead letters that are looked at for each that may go
_GUESSED_MAX = 1 << 20  # more than that is as much as any batch takes
_LENGTH_BYTES = 4  # before each command
_REPEATED_BYTES_MIN = 200  # fewer are quickly counted
_WITH_BYTES = 17  # of an ENQUEUE_WITH, between the name and the count
_SEND_BYTES = 26  # of a SEND, between the name and the count, beside the group
_PASSED = 10  # one that REDRIVE_WITH looks at
_PLAIN_PASSED = 10  # so many plain ones count one there
_ID_BYTES = 8
_EXAMINED = 40  # a message, an event or a KiB that a page of a listing looks at
_ENQUEUE, _ENQUEUE_WITH = int(Operation.ENQUEUE), int(Operation.ENQUEUE_WITH)
_DEQUEUE, _TRANSACT = int(Operation.DEQUEUE), int(Operation.TRANSACT)
_SEND, _ACK = int(Operation.SEND), int(Operation.ACK)
_ONE_ACK_BYTES = REQUEST_HEAD_BYTES + _LENGTH_BYTES + 5 + _RECEIPT_BYTES
_ONE_ACK_WORK = _COMMAND + Operation.ACK.row.cost.weight
SIMPLE = select(lambda row: row.cost.per is Per.BYTE)
_BY_LENGTH = SIMPLE | select(lambda row: row.cost.per is Per.RECEIPT)
_BY_COUNT = select(lambda row: row.cost.per in (Per.READY, Per.RECEIVED, Per.HELD))
_READY = Per.READY  # looking a member up in an enum class is slow
_u32 = Struct(">I").unpack_from

Runs = list[tuple[bytes, list[bytes]]]  # as commands.decode_enqueues gives them


def guess(body: bytes, executor: Executor) -> int:
    """As how many bytes of a batch a REQUEST counts. Of several commands the first speaks for all,
    because clients send many only of what is alike."""
    size = len(body)
    first = REQUEST_HEAD_BYTES
    if size <= first + _LENGTH_BYTES:
        return size
    if size == _ONE_ACK_BYTES and body[first + _LENGTH_BYTES] == _ACK:
        return size + _ONE_ACK_WORK  # consumers send one for each job
    count = min(REQUEST.unpack_from(body)[3], size // _LENGTH_BYTES)
    stop = min(size, first + _LENGTH_BYTES + _u32(body, first)[0])
    counted = _Counter(executor, _GUESSED_MAX)
    counted.add(body, first, stop)
    return size if counted.is_plain else size + count * counted.work


def of_request(body: bytes, executor: Executor, enough: int) -> int:
    """The work of all of its commands; more than `enough` is not counted to the end."""
    counted = _Counter(executor, enough)
    size = len(body) - REQUEST_HEAD_BYTES
    times = _repeats(body) if size >= _REPEATED_BYTES_MIN else 1
    counted.add(body, REQUEST_HEAD_BYTES, REQUEST_HEAD_BYTES + size // times)
    return counted.work * times


def _repeats(body: bytes) -> int:
    """How many commands a request has where all count as its first one does; else 1. To count
    each would take as long as to dequeue it."""
    first, size = REQUEST_HEAD_BYTES, len(body) - REQUEST_HEAD_BYTES
    each = _LENGTH_BYTES + _u32(body, first)[0]
    if size % each or each == _LENGTH_BYTES:
        return 1
    times, operation = size // each, body[first + _LENGTH_BYTES]
    if operation in _BY_COUNT:
        alike = body.endswith(body[first : first + each] * times)
    else:  # by length and operation alone
        alike = operation in _BY_LENGTH and all(
            body[at::each].count(body[at]) == times
            for at in range(first, first + _LENGTH_BYTES + 1)
        )
    return times if alike else 1


def of_read(command: bytes, executor: Executor) -> int:
    """That of a READ's only command."""
    counted = _Counter(executor, _GUESSED_MAX)
    counted.add(command, 0, len(command))
    return counted.work


def of_runs(runs: Runs, executor: Executor) -> int | None:
    """That of a request which has only these enqueues; None: not all of their queues are ordinary,
    so that more must be known."""
    by_name = executor.queues.by_name
    work = _RUN * len(runs)
    for name, messages in runs:
        queue = by_name.get(name)
        if queue is not None and not queue.ordinary:
            return None
        work += _PLAIN * len(messages)
    return work


class _Counter:
    """Counts the commands of one request, in order."""

    __slots__ = ("_added", "_enough", "_executor", "_subscribed", "is_plain", "work")

    def __init__(self, executor: Executor, enough: int):
        self.work = 0
        self.is_plain = True  # all so far were ENQUEUEs into ordinary queues
        self._executor = executor
        self._enough = enough
        self._added = 0  # messages that these commands bring: others may take them
        self._subscribed = 0  # subscriptions that these commands may add

    def add(self, data: bytes, offset: int, end: int, is_list: bool = False) -> None:
        """The commands from there on, each with its length before it."""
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
                count, cost = _COUNTING[operation]
                try:
                    count(self, cost, data, start, offset)
                except (IndexError, error):
                    continue  # it is cut short

    def _add_list(self, data: bytes, start: int, end: int) -> None:
        offset = start + 1
        if data[start] == _TRANSACT:
            left = _u32(data, offset)[0] if offset + _LENGTH_BYTES <= end else 0
            offset += _LENGTH_BYTES
            while left and offset + _LENGTH_BYTES <= end and self.work <= self._enough:
                offset += _LENGTH_BYTES + _u32(data, offset)[0]
                self.work += _CONDITION
                left -= 1
        self.add(data, offset + _LENGTH_BYTES, end, is_list=True)

    # --- the work of the command from `start` to `end`, by the unit of its cost

    def add_receipts(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        # The last receipt speaks for all: consumers seldom mix queues in one command.
        lease = self._executor.leases.by_delivery.get(int.from_bytes(data[end - 8 : end]))
        each = cost.weight + (_TAGGED if lease is not None and lease.message.tags else 0)
        self.work += each * ((end - start) // _RECEIPT_BYTES)

    def add_counted(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        behind = start + 2 + data[start + 1]
        queue = self._executor.queues.by_name.get(data[start + 2 : behind])
        there = 0 if queue is None else queue.ready() if cost.per is _READY else queue.held()
        is_ordinary = queue is None or queue.ordinary
        each = cost.weight if is_ordinary else cost.special_weight
        if queue is not None and queue.has_tags:
            each, there = each + _TAGGED, queue.held()  # each that leaves lets the next in
        if there and queue is not None and cost.per is _READY:
            each += (queue.size_bytes + queue.away_bytes * queue.has_tags) // (there * REPLY_BYTES)
        self.work += each * min(_u32(data, behind)[0], self._added + there)
        if is_ordinary and data[start] == _DEQUEUE:
            self.work -= _COMMAND - _TAKING

    def add_received(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        self.add_counted(cost._replace(per=_READY), data, start, end)
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        # The first message speaks for all, because those that were delivered come first.
        first = queue and queue.first()
        if queue and first and isinstance(first[1], Message) and first[1].events:
            self.work += _EXAMINED * min(
                BURIAL_WORK * queue.held(), self._executor.config.page_work_max
            )

    def add_moved(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        most = self._ready(data, start)
        self.work += _MOVED * min(_PASSED_PER_MOVED * _u32(data, end - 4)[0], most)

    def add_scanned(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        behind = start + 2 + data[start + 1]
        limit, most = _u32(data, behind + 1 + data[behind])[0], self._ready(data, start)
        self.work += (
            _MOVED * min(limit, most)
            + most // _PLAIN_PASSED
            + _PASSED * min(self._executor.config.purge_count_max, most)
        )

    def _ready(self, data: bytes, start: int) -> int:
        """Return how many messages may be ready in the command's queue when it is executed."""
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        return self._added + (0 if queue is None else queue.ready())

    def add_ids(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        count = max(0, end - start - 2 - data[start + 1]) // _ID_BYTES
        self.work += (_MOVED + _TAGGED + SERVED) * count + self._ready(data, start) // _PLAIN_PASSED

    def add_page(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        executor = self._executor
        states_at = start + 2 + data[start + 1]
        queue = executor.queues.by_name.get(data[start + 2 : states_at])
        held = work = self._added
        if any(data[states_at + 1 : states_at + 1 + _ID_BYTES]):  # one message, by its id
            held, work = 1, executor.config.history_max
        elif queue is not None:
            held += queue.held()
            work = (
                held
                + (queue.size_bytes + queue.away_bytes) // 1_024
                + executor.config.history_max * len(queue.by_id or ())
            )
        self.work += (
            _EXAMINED * min(work, executor.config.page_work_max)
            + _MOVED * min(_u32(data, end - 4)[0], held)
            + self._ready(data, start) // _PLAIN_PASSED
        )

    def add_state(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        self.work += _GUESSED_MAX

    def add_waiters(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        self.work += _LISTED * min(_u32(data, end - 4)[0], len(self._executor.waits.pending))

    def add_listed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        executor = self._executor
        there_are = (
            len(executor.kv.by_key)
            + len(executor.queues.by_name)
            + len(executor.tokens.by_name)
            + executor.topics.by_topic.size
            + executor.schedules.keys.size
        )
        self.work += _LISTED * min(_u32(data, end - 4)[0], there_are)

    def add_filtered(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        self.add_listed(cost, data, start, end)
        if data[start + 1]:  # the length of the prefix
            self.work += 2 * _PASSED * self._executor.topics.by_topic.size

    def add_subscribed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        self._subscribed = min(self._subscribed + 1, self._executor.config.subscribers_max)

    def add_freed(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        if queue is not None and queue.waiters:
            ready = queue.ready()
            self.work += SERVED * min(ready, len(queue.waiters)) + (_KNOWN + _TAGGED) * ready

    def add_enqueued(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        operation = data[start]
        behind = start + 2 + data[start + 1]
        queue = self._executor.queues.by_name.get(data[start + 2 : behind])
        if operation == _ENQUEUE_WITH:
            behind += _WITH_BYTES
        elif operation == _SEND:
            behind += _SEND_BYTES + data[behind]
        count = min(_u32(data, behind)[0], (end - behind) // _LENGTH_BYTES)
        self._added += count
        if self._subscribed:
            self.work += self._subscribed * (_COPY + (_KNOWN + _TAGGED) * count)
        if operation == _ENQUEUE and (queue is None or queue.ordinary):
            self.work += _PLAIN * count
            return
        self.is_plain = False
        each = (
            _KNOWN
            if operation == _ENQUEUE_WITH
            else _SPECIAL
            if operation == _ENQUEUE
            else _KNOWN + _TAGGED
        )
        self.work += _COMMAND - _RUN + each * count
        if queue is None:
            return
        if queue.subscribers:
            self._add_copies(queue, count, each, end - start)
        else:
            self._add_effects(queue, count, end - start)

    def add_ticked(self, cost: Cost, data: bytes, start: int, end: int) -> None:
        queue = self._executor.queues.by_name.get(data[start + 2 : start + 2 + data[start + 1]])
        self.work += _COMMAND + _TAGGED
        if queue is not None:
            self._add_copies(queue, 1, _TAGGED, 0)

    def _add_copies(self, topic: Queue, count: int, each: int, size: int) -> None:
        """Count what a command of `size` bytes with `count` messages does to the subscribers."""
        by_name = self._executor.queues.by_name
        for name in topic.subscribers:
            queue = by_name.get(name)
            if queue is None or queue.ordinary:
                self.work += _COPY + (_PLAIN if each == _SPECIAL else each) * count
            else:
                self.work += _COPY + each * count
                self._add_effects(queue, count, size)

    def _add_effects(self, queue: Queue, count: int, size: int) -> None:
        """Count the waiters that new messages serve, and the old messages that they evict."""
        if queue.waiters:
            self.work += SERVED * min(count, len(queue.waiters))
        settings = queue.settings
        if settings is not None and settings.overflow:
            # Old ones make room, about as many as the command has bytes for.
            moved = count + size // self._executor.config.overflow_extra_bytes
            self.work += _MOVED * min(moved, queue.ready() + queue.behind())


# None: nothing beyond the work of any command. A unit that is missing here fails the import.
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
_COUNTING = {row.number: (count, row.cost) for row in ROWS if (count := _BY_UNIT[row.cost.per])}
