"""The executor: performs one command after the other on the queues and keys, and serves those who
wait.

Rules: no command raises, whatever its bytes are; each ends with (status, payload). A command is
decoded and checked first, then performed. An atomic list is performed with a journal, which undoes
it where it fails (transactions.py). Waiters are served only after it succeeded.

One request's results have `room` bytes: each message counts its bytes and MESSAGE_OVERHEAD_BYTES,
any other result its bytes. What an undone list used stays used, because the room bounds the work of
a request too. Not counted are five bytes a result and eight an ENQUEUE: a request cannot ask for
more of those than it has bytes itself. Near the limit of stored replies a part of the room is
`withheld`. Only leases and enqueues may use that part, because their sessions store little.

The straight lines (enqueue_runs, dequeue_single) are for ordinary queues
(queue.py), and all that they know of the rest is that flag.

The other operations are in operations/. Their classes get this object, use only its public names,
and have handlers (handlers.py). The function that a handler returns reports each queue that it
changes with `touched`. Where `journal` is not None it appends the (function, *arguments) that undo
each change.
"""

import sys
from collections import deque
from collections.abc import Callable
from itertools import islice, repeat, starmap

from raftnet.config import MachineConfig, WireConfig
from raftnet.errors import MalformedError
from raftnet.machine.contents.dedup import Dedup
from raftnet.machine.contents.eventcounts import DONE, add_events
from raftnet.machine.contents.kv import KeyValue
from raftnet.machine.contents.leases import Leases
from raftnet.machine.contents.message import Message, later
from raftnet.machine.contents.queue import MESSAGE_OVERHEAD_BYTES, Item, Queue
from raftnet.machine.contents.queues import Queues
from raftnet.machine.contents.senttimes import SPARE, forget
from raftnet.machine.contents.waits import Wait, Waits
from raftnet.machine.operations import transactions
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.operations.deliverylimits import DeliveryLimits
from raftnet.machine.operations.enqueues import Enqueues
from raftnet.machine.operations.groupsandjobs import GroupsAndJobs
from raftnet.machine.operations.handlers import (EMPTY, LIMIT, MALFORMED, OK, REPLY_FULL, UNKNOWN,
                                                 Prepared, Result, handlers_of, handles)
from raftnet.machine.operations.kvoperations import KvOperations
from raftnet.machine.operations.messagelisting import MessageListing
from raftnet.machine.operations.messageoperations import MessageOperations
from raftnet.machine.operations.purgeredrive import PurgeRedrive
from raftnet.machine.operations.queueoperations import QueueOperations
from raftnet.machine.operations.receives import Receives
from raftnet.machine.operations.restores import Restores
from raftnet.machine.operations.schedules import Schedules
from raftnet.machine.operations.throttle import Throttle
from raftnet.machine.operations.tokens import TokenOperations, Tokens
from raftnet.machine.operations.topics import Topics
from raftnet.machine.paging.page import Body, read_first
from raftnet.machine.paging.pager import Pager
from raftnet.machine.sharding.table import ShardReads, Shards
from raftnet.wire import commands, receives
from raftnet.wire.operations import LISTS, Operation

_DEQUEUE, _RECEIVE = int(Operation.DEQUEUE), int(Operation.RECEIVE)
_COUNT_TEXT = b"count: 1 to dequeue_count_max"


class Executor:
    """The queues, the waits at them, the keys, and the request that is being performed."""

    def __init__(self, machine_config: MachineConfig, wire_config: WireConfig,
                 pager: Pager | None = None):
        self.config = machine_config
        self.message_bytes_max = wire_config.message_bytes_max
        self.result_bytes_max = wire_config.result_bytes_max
        self.queues = Queues()
        self.pager = pager or Pager()
        self.waits = Waits()
        self.leases = Leases()
        self.kv = KeyValue()
        self.tokens = Tokens()
        self.shards = Shards()
        self.next_message_id = 1        # one counter for all queues; places are taken from it too
        self.configured = 0             # queues that have settings
        self.dedup_count = 0            # deduplication ids of all queues
        # Waits that were ended and not yet fetched by the machine, in order.
        self.ended: list[tuple[Wait, int, bytes]] = []
        # Queues touched since this node's watches last looked; None: it has none. Not replicated.
        # Watches may end at any moment, while another thread applies an entry.
        self.queue_watch: set[bytes] | None = None
        # Deduplication ids of queues that were deleted, and who gives their memory back: of a
        # million at once, that takes half a second.
        self.dropped: list[Dedup] = []
        self.give_back: Callable[[list[Dedup]], object] = len
        self.now_ms = 0                 # replicated time of the entry that is applied
        self.index = 0                  # and its index
        self.state_version = 1          # of the replicated state, as of that entry
        self.sent_ms = 0                # as `now_ms`; 0 where messages do not keep when they came
        self.room = 0                   # bytes that this request's results may still have
        self.withheld = 0               # and further bytes, for results that are not stored
        self.withheld_each = 0          # from each request of the entry that is applied
        self.listings = 0               # that this request may still ask for
        self.moves = 0                  # what it may still move or pass over without returning it
        self.copies = 0                 # that it may still make for the subscribers of topics
        self.may_be_due = False         # a dequeue may have changed a key or a deadline
        self.is_alone = True            # False in a request of several commands, or a slot session
        self.journal: list[tuple] | None = None     # what to undo; None: not inside a list
        self._touched: dict[bytes, None] = {}       # queues, in the order of the first time
        # The last DEQUEUE of one message, and its queue: consumers send the same bytes for ever.
        self._single: tuple[bytes | None, bytes] = (None, b"")
        self.throttle = Throttle(self)
        self.deliveries = Deliveries(self)
        self.groups_and_jobs = GroupsAndJobs(self)
        self.limits = DeliveryLimits(self)
        self.topics = Topics(self)
        self.schedules = Schedules(self)
        self.enqueues = Enqueues(self, self.deliveries)
        self.queue_operations = QueueOperations(self, self.deliveries)
        self.receives = Receives(self)
        self._handlers = handlers_of(self, self.enqueues, self.queue_operations, self.receives,
                                     PurgeRedrive(self, self.deliveries), KvOperations(self),
                                     TokenOperations(self), self.topics, self.schedules,
                                     MessageOperations(self), MessageListing(self),
                                     Restores(self), ShardReads(self))

    def add_handlers(self, part: object) -> None:
        """Add the handlers of operations that need more of the machine than this object."""
        self._handlers |= handlers_of(part)

    def release(self) -> None:
        """Of no use any more: let go of the modules of operations, which hold on to this object, so
        that it is freed without the collector."""
        self._handlers = {}
        self.deliveries = self.enqueues = self.queue_operations = self.receives = None
        self.groups_and_jobs = self.limits = self.topics = self.schedules = self.throttle = None
        self.queues.due = ()

    def begin_request(self) -> None:
        """The commands to come share one reply."""
        self.withheld = self.withheld_each
        self.room = self.result_bytes_max - self.withheld
        self.listings = self.config.listings_per_request_max
        self.moves = self.config.purge_count_max
        self.copies = self.config.copies_per_request_max

    def with_all_room(self, function: Callable[..., Result], *arguments: object) -> Result:
        """Call a function that may also use the room that is withheld."""
        room = self.room
        self.room, self.withheld = room + self.withheld, 0
        result = function(*arguments)
        self.room, self.withheld = min(room, self.room), max(0, self.room - room)
        return result

    def explained(self, result: Result) -> Result:
        """Name the limit of stored replies, if that is why a result did not fit."""
        if self.withheld_each and result[0] == REPLY_FULL:
            return LIMIT, b"kept_reply_bytes_max"
        return result

    def enqueue_runs(self, runs: list[tuple[bytes, list[bytes]]]) -> int | None:
        """Perform the ENQUEUEs of commands.decode_enqueues; the id of the first message.

        None, and nothing was done, where one of the queues is not ordinary: waiters are served
        after each command, not after a run.
        """
        by_name = self.queues.by_name
        for name, _ in runs:
            queue = by_name.get(name)
            if queue is not None and not queue.ordinary:
                return None
        first_id = self.next_message_id
        next_id, sent_ms = first_id, self.sent_ms
        for name, messages in runs:
            queue = self.queues.make(name)
            if queue.sent[-1] != sent_ms:
                queue.sent.extend((next_id, sent_ms))
            queue.append(next_id, messages,
                         self.pager.page_out_all(name, messages) if self.pager.is_paging else None)
            next_id += len(messages)
        self.next_message_id = next_id
        if (watched := self.queue_watch) is not None:
            watched.update([name for name, _ in runs])
        return first_id

    def forget_single(self) -> None:
        """Make the next DEQUEUE take the path that checks whether its queue has moved."""
        self._single = (None, b"")

    def dequeue_single(self, command: bytes) -> Result | None:
        """A request that is the same DEQUEUE of one message as the last one, and it alone; None:
        another command."""
        if command != self._single[0]:
            return None
        self.begin_request()
        return self._dequeue_one(self._single[1])

    def perform(self, command: bytes) -> Result:
        """One command on the queues, without a wait."""
        operation = command[0] if command else 0
        if operation == _DEQUEUE and command == self._single[0]:
            return self._dequeue_one(self._single[1])
        if operation in LISTS:
            result = transactions.perform(self, command)
        else:
            handler = self._handlers.get(operation)
            if handler is None:
                return UNKNOWN, b""
            try:
                status, action = handler(command)
            except MalformedError:
                return MALFORMED, b""
            if status != OK:
                return self.text(status, action)
            function, name, argument = action
            if operation == _DEQUEUE and argument == 1:
                self._single = (command, name)
            result = function(name, argument)
        if self._touched:
            self.settle_touched()
        return self.explained(result) if self.withheld_each else result

    def begin_wait(self, command: bytes, session: bytes, sequence: int,
                   now_ms: int) -> Result | None:
        """A DEQUEUE or a lease of any form, alone in its request: as `perform`, but None where it
        waits from now on."""
        if command == self._single[0]:
            return self._dequeue_one(self._single[1])
        operation, options, over = command[0], 0, None
        try:
            if operation == _DEQUEUE:
                name, count, wait_ms = commands.decode_dequeue(command)
                lease_ms, consumer, tells_sent = 0, b"", False
                if not 1 <= count <= self.config.dequeue_count_max:
                    over = _COUNT_TEXT
                elif wait_ms > self.config.wait_ms_max:
                    over = b"wait_ms_max"
            elif operation == _RECEIVE:
                name, count, wait_ms, lease_ms, consumer, options = receives.decode_receive(command)
                tells_sent = True
                over = self.queue_operations.checked_lease(count, wait_ms, lease_ms)
            else:
                name, wait_ms, over, (count, lease_ms, consumer, tells_sent) = (
                    self.queue_operations.decoded_lease(command))
        except MalformedError:
            return MALFORMED, b""
        if not wait_ms:
            return self.perform(command)
        if over is not None:
            return self.text(LIMIT, over)
        queue = self.queues.by_name.get(name)
        is_ready = queue is not None and queue.ready()
        if is_ready and (queue.ordinary and not self.throttle.is_on
                         or self.limits.permitted(name, queue, bool(lease_ms))):
            result, _ = self.fetch(name, queue, count, self.result_bytes_max if lease_ms
                                   else self.room, lease_ms, consumer, tells_sent, options)
            self.settle_touched()
            return self.explained(result) if self.withheld_each else result
        if len(self.waits.pending) >= self.config.waiters_max:
            return self.text(LIMIT, b"waiters_max")
        wait = self.waits.begin(session, sequence, later(now_ms, wait_ms), name, count, lease_ms,
                                consumer, tells_sent, options)
        self.queues.make(name).add_waiter(wait)
        if is_ready:
            self.limits.note(name, queue)
        return None

    def end_wait(self, wait: Wait, status: int) -> None:
        """Answer a wait without messages."""
        queue = self.queues.by_name[wait.queue]
        queue.remove_waiter(wait)
        queue.used_ms = self.now_ms
        self.waits.end(wait)
        if self.throttle.is_on:         # the next waiter may be a dequeue, which needs no credit
            self.limits.note(wait.queue, queue)
        self.queues.settle(wait.queue)
        self.ended.append((wait, status, b""))

    def take_waiter(self, queue: Queue, wait: Wait) -> int:
        """Remove a waiter that is about to get messages, and return the room of its reply."""
        queue.remove_waiter(wait)
        self.waits.end(wait)
        return self.result_bytes_max - (0 if wait.lease_ms else self.withheld_each)

    # --- what the modules of operations use

    def touched(self, name: bytes) -> None:
        """The queue changed: its waiters may have to be served, or it may have to vanish."""
        self._touched[name] = None

    def append(self, name: bytes, queue: Queue, messages: list[bytes]) -> None:
        """Add plain messages of priority 0, which take the next ids."""
        first_id = self.next_message_id
        self.next_message_id = first_id + len(messages)
        if queue.sent[-1] != self.sent_ms:
            queue.stamp(first_id, 0, self.sent_ms, self.journal)
        queue.append(first_id, messages)
        if self.journal is not None:
            self.journal.append((queue.undo_append, len(messages)))
        self._touched[name] = None

    def settle_touched(self) -> None:
        """After a command or an atomic list: serve the waiters of the queues that were touched, in
        the order in which they were, and let the empty ones vanish."""
        assert self.journal is None
        while self._touched:        # a RECEIVE that is served may make dead letters
            touched, self._touched = self._touched, {}
            if (watched := self.queue_watch) is not None:
                watched.update(touched)
            for name in touched:
                queue = self.queues.by_name.get(name)
                if queue is None:
                    continue
                if SPARE < len(queue.sent) > len(queue.ids):
                    forget(queue.sent, queue.ids)
                if queue.messages and queue.plain():
                    continue
                if queue.waiters is not None and queue.ready():
                    self._serve(name, queue)
                self.queues.settle(name)
        if self.dropped:
            dropped, self.dropped = self.dropped, []
            self.give_back(dropped)

    def text(self, status: int, text: bytes) -> Result:
        """A refusal; its text only while there is room for it."""
        if len(text) > self.room:
            text = b""
        self.room -= len(text)
        return status, text

    def no_room(self) -> Result:
        """The end of a list that found no room for its first item: it looked for that, so that the
        room is used up."""
        self.room = 0
        return REPLY_FULL, b""

    # --- decode and check

    def prepare_all(self, operations: list[bytes]) -> tuple[int, list[tuple] | bytes]:
        """(OK, [(function, name, argument)]), or (status, text) of the first that cannot be
        performed in a list."""
        actions = []
        for operation in operations:
            status, action = self._prepare(operation)
            if status != OK:
                return status, action
            actions.append(action)
        return OK, actions

    def _prepare(self, command: bytes) -> Prepared:
        """(OK, (function, name, argument)), or (status, text) where it cannot be performed."""
        handler = self._handlers.get(command[0]) if command else None
        if handler is None:
            return UNKNOWN, b""
        try:
            return handler(command)
        except MalformedError:
            return MALFORMED, b""

    @handles(Operation.ENQUEUE)
    def _prepare_enqueue(self, command: bytes) -> Prepared:
        name, messages = commands.decode_enqueue(command)
        if max(map(len, messages)) > self.message_bytes_max:
            return LIMIT, b"message_bytes_max"
        return OK, (self._enqueue, name, messages)

    @handles(Operation.DEQUEUE)
    def _prepare_dequeue(self, command: bytes) -> Prepared:
        name, count, wait_ms = commands.decode_dequeue(command)
        if wait_ms:
            return LIMIT, b"a wait is alone in its request and has a session"
        return self._counted(self._dequeue, name, count)

    @handles(Operation.PEEK)
    def _prepare_peek(self, command: bytes) -> Prepared:
        return self._counted(self._peek, *commands.decode_peek(command))

    @handles(Operation.SIZE)
    def _prepare_size(self, command: bytes) -> Prepared:
        return OK, (self._size, commands.decode_size(command), None)

    @handles(Operation.QUEUES)
    def _prepare_queues(self, command: bytes) -> Prepared:
        after, limit = commands.decode_queues(command)
        if not limit:
            return LIMIT, b"limit: at least 1"
        return OK, (self._list, after, limit)

    @handles(Operation.EXECUTE, Operation.TRANSACT, Operation.CLOSE)
    def _refuse_misplaced(self, command: bytes) -> Prepared:
        """Refuse a command that is not allowed here. `perform` takes lists before it looks for a
        handler, and Machine takes a CLOSE where it is allowed."""
        return UNKNOWN, b""

    def _counted(self, function, name: bytes, count: int) -> Prepared:
        if not 1 <= count <= self.config.dequeue_count_max:
            return LIMIT, _COUNT_TEXT
        return OK, (function, name, count)

    # --- perform

    def _enqueue(self, name: bytes, messages: list[bytes]) -> Result:
        queue = self.queues.make(name)
        if not queue.ordinary and (queue.subscribers or queue.settings is not None
                                   and queue.settings.bind_enqueues):
            return self.enqueues.enqueue(name, queue, messages)
        if self.pager.is_paging:
            messages = self.pager.page_out_all(name, messages)
        first_id = self.next_message_id
        if queue.ordinary and self.journal is None:
            self.next_message_id = first_id + len(messages)
            if queue.sent[-1] != self.sent_ms:
                queue.sent.extend((first_id, self.sent_ms))
            queue.append(first_id, messages)
            if (watched := self.queue_watch) is not None:
                watched.add(name)
        else:
            self.append(name, queue, messages)
        return OK, commands.encode_enqueue_result(first_id)

    def _dequeue_one(self, name: bytes) -> Result:
        """`_dequeue` of one message outside of a list, in a straight line."""
        queue = self.queues.by_name.get(name)
        if queue is None:
            return EMPTY, b""
        if not queue.ordinary:
            result = self._dequeue(name, 1)
            self.settle_touched()
            return self.explained(result)
        if not queue.messages:
            return EMPTY, b""
        size = len(queue.messages[0])
        if size + MESSAGE_OVERHEAD_BYTES > self.room:
            return self.explained((REPLY_FULL, b""))
        self.room -= size + MESSAGE_OVERHEAD_BYTES
        queue.size_bytes -= size
        queue.done += 1
        queue.used_ms = self.now_ms
        body = queue.messages.popleft().__bytes__()     # faster than bytes()
        payload = commands.encode_one_message(queue.ids.popleft(), body)
        if SPARE < len(queue.sent) > len(queue.ids):
            forget(queue.sent, queue.ids)
        if (watched := self.queue_watch) is not None:
            watched.add(name)
        if not queue.messages:
            self.queues.settle(name)
        return OK, payload

    def _dequeue(self, name: bytes, count: int) -> Result:
        queue = self.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return EMPTY, b""
        if self.journal is not None or not queue.ordinary:
            result, self.room = self.fetch(name, queue, count, self.room, 0, b"", False)
            return result
        if self.pager.has_pages:
            taken, payload = self._take_paged(queue, count)
        else:
            taken, self.room = queue.take(count, self.room)
            payload = commands.encode_messages(taken)
        if not taken:
            return REPLY_FULL, b""
        queue.done += len(taken)
        queue.used_ms = self.now_ms
        forget(queue.sent, queue.ids)
        if (watched := self.queue_watch) is not None:
            watched.add(name)
        if not queue.messages:
            self.queues.settle(name)
        return OK, payload

    def _take_paged(self, queue: Queue, count: int) -> tuple[list[int], bytes]:
        """Take plain messages page by page instead of one by one. Returns their ids and the
        result."""
        lengths, pieces = read_first(list(islice(queue.messages, count)), self.room,
                                     MESSAGE_OVERHEAD_BYTES)
        ids = list(starmap(queue.ids.popleft, repeat((), len(lengths))))
        deque(starmap(queue.messages.popleft, repeat((), len(lengths))), maxlen=0)
        queue.size_bytes -= sum(lengths)
        self.room -= sum(lengths) + MESSAGE_OVERHEAD_BYTES * len(lengths)
        return ids, commands.encode_message_columns(ids, lengths, pieces)

    def fetch(self, name: bytes, queue: Queue, count: int, room: int, lease_ms: int,
              consumer: bytes, tells_sent: bool, options: int = 0) -> tuple[Result, int]:
        """Take messages for ever or, with `lease_ms`, so long; the result, and the room left. At
        least one is ready."""
        queue.used_ms = self.now_ms
        if (queue.has_tags and not lease_ms or self.throttle.is_on or options
                or queue.settings is not None and queue.settings.has_limit):
            return self.limits.take(name, queue, count, room, lease_ms, consumer, tells_sent,
                                    options)[:2]
        if lease_ms:
            return self.deliveries.lease(name, queue, count, room, lease_ms, consumer, tells_sent)
        if queue.special is None and queue.levels is None:      # all are plain, of priority 0
            taken, room = queue.take(count, room)
            undo, found = (queue.undo_take, taken), taken
        else:
            taken, room = queue.take_mixed(count, room)
            undo, found = (queue.put_back, taken), _plain(taken)
        if not taken:
            return (REPLY_FULL, b""), room
        queue.done += len(taken)
        if self.journal is not None:
            self.journal += (undo, (add_events, queue, DONE, -len(taken)))
        self._touched[name] = None
        return (OK, self._encode(found)), room

    def _peek(self, name: bytes, count: int) -> Result:
        queue = self.queues.by_name.get(name)
        if queue is None or not queue.ready():
            return EMPTY, b""
        if queue.ordinary:
            found, self.room = queue.head(count, self.room)
        else:
            items, self.room = queue.head_mixed(count, self.room)
            found = _plain(items)
        return (OK, self._encode(found)) if found else (REPLY_FULL, b"")

    def _encode(self, messages: list[tuple[int, Body]]) -> bytes:
        if not self.pager.has_pages:
            return commands.encode_messages(messages)
        lengths, pieces = read_first([body for _, body in messages], sys.maxsize, 0)
        return commands.encode_message_columns([pair[0] for pair in messages], lengths, pieces)

    def _size(self, name: bytes, _: None) -> Result:
        if self.room < 16:
            return REPLY_FULL, b""
        self.room -= 16
        queue = self.queues.by_name.get(name)
        if queue is None:
            return OK, commands.encode_size_result(0, 0)
        return OK, commands.encode_size_result(queue.ready(), queue.size_bytes)

    def _list(self, after: bytes, limit: int) -> Result:
        if not self.listings:
            return REPLY_FULL, b""
        self.listings -= 1
        found, cut, passed = self.queues.listing(after, limit, self.room - 4, self.moves)
        self.moves -= passed
        if self.room < 4 or (cut and not found):
            return self.no_room()
        payload = commands.encode_queue_list(found)
        self.room -= len(payload)
        return OK, payload

    def _serve(self, name: bytes, queue: Queue) -> None:
        """Give the messages to those who wait, in order of asking, each up to its count."""
        if (queue.groups or queue.settings is not None and queue.settings.has_limit
                or self.throttle.is_on):
            self.limits.serve(name, queue)
        else:
            while queue.waiters is not None and queue.ready():
                wait = queue.first_waiter()
                if wait.options:        # it may skip many messages, so its work must be counted
                    self.limits.serve(name, queue)
                    break
                result, _ = self.fetch(name, queue, wait.count, self.take_waiter(queue, wait),
                                       wait.lease_ms, wait.consumer, wait.tells_sent)
                self.ended.append((wait, *self.explained(result)))
        self._touched.pop(name, None)       # by what was fetched; the caller settles it


def _plain(items: list[Item]) -> list[tuple[int, bytes]]:
    """[(id, bytes)] of messages of all kinds."""
    return [(place, what) if type(what) is not Message else (what.id, what.body)
            for place, what, _ in items]
