"""The users of a simulated store. Each has its own names, and makes one call at a time on them.

So a user knows the right reply to every call, from a model that has no shards: lists for queues,
and a dict for keys. A user never gives up, and checks all of its model at the end.
"""

from collections import deque
from collections.abc import Callable
from typing import Any

from raftnet.client.calls import keys
from raftnet.client.calls.operation import Command, Question, Steps
from raftnet.client.core.session import ClientSession
from raftnet.client.watching import GONE, KEY, WatchExchange
from raftnet.errors import ErrorCode, RefusedError
from raftnet.wire import (
    commands,
    kvcommands,
    queuecommands,
    queueresults,
    requests,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Setting
from raftnet.wire.slots import slot_of, slot_of_delivery, slot_session
from tools.simulation.promises import InvariantError
from tools.simulation.sharded.process import Process, Turns

_PATIENCE_S = 3_600.0
_HOUR_MS = 3_600_000  # longer than any run
_TTL_MS = 4_000
_CLOCK_ERROR_MS = 50  # a time limit may seem to end so much early
_THINK_MS = 120

MESSAGES = "each message is delivered once, in order"
NUMBERS = "ids, deliveries and versions rise"
KEYS = "a key has its last value"


class User(Process):
    """The loop of all users. `roots` are the names whose slots the operators move."""

    roots: tuple[bytes, ...] = ()

    def __init__(self, store: Any, name: str, addresses: list[str]) -> None:
        super().__init__(store, name, addresses, _PATIENCE_S)
        self._count = 0
        self._highest: dict[tuple, int] = {}

    def work(self) -> Steps[None]:
        """Make random calls until the faults end, and then check everything, unless a shard is
        still to be lost."""
        try:
            while not self.store.is_ending:
                yield from self.random.choice(self.calls())()
                yield self.sleep(0, _THINK_MS)
            if not self.store.will_lose:
                yield from self.check_all()
        except RefusedError as error:
            raise InvariantError(f"no call fails: {self.name} got: {error}") from error

    def calls(self) -> list[Callable[[], Any]]:
        """Return the calls to choose from."""
        raise NotImplementedError

    def check_all(self) -> Any:
        """Compare the store with the whole model."""
        raise NotImplementedError

    def forget(self, root: bytes) -> None:
        """Expect that the names of this root are empty. Their numbers must still rise."""
        raise NotImplementedError

    def do(self, command: bytes, wait_s: float = 0.0) -> Steps[tuple[int, bytes]]:
        """Return the status and payload of a command."""
        return self.call(Command(command, lambda *result: result, wait_s))

    def do_if_together(self, command: bytes) -> Steps[tuple[int, bytes] | None]:
        """Return None if the command is refused because its names are on two shards."""
        try:
            return (yield from self.do(command))
        except RefusedError as error:
            if error.code != ErrorCode.MOVED or "raftnet shards move" not in str(error):
                raise
            self.store.used["refused as spanning shards"] += 1
            return None

    def body(self) -> bytes:
        """Return a text that was not used before."""
        self._count += 1
        return b"%d" % self._count

    def expect(self, invariant: str, found: object, expected: object) -> None:
        """Raise InvariantError unless the two are equal."""
        if found != expected:
            raise InvariantError(f"{invariant}: {self.name} got {found!r}, not {expected!r}")

    def expect_rising(self, what: tuple, number: int) -> None:
        """Raise InvariantError unless the number is above the earlier ones of its kind."""
        self.expect(NUMBERS, (*what, number > self._highest.get(what, 0)), (*what, True))
        self._highest[what] = number

    def dequeue(self, queue: bytes, count: int, wait_ms: int = 0) -> Steps[list[bytes]]:
        """Return the bodies of up to `count` messages."""
        status, payload = yield from self.do(
            commands.encode_dequeue(queue, count, wait_ms), wait_ms / 1000
        )
        return [body for _, body in commands.decode_messages(payload)] if not status else []


class QueueUser(User):
    """Enqueues with deduplication ids, leases, waits, and links its first queue to a topic."""

    def __init__(self, store: Any, name: str, addresses: list[str]) -> None:
        super().__init__(store, name, addresses)
        *queues, self._topic = self.roots = tuple(
            f"{name}-{part}".encode() for part in ("a", "b", "topic")
        )
        self._ready: dict[bytes, deque[bytes]] = {queue: deque() for queue in self.roots}
        self._queues = queues
        self._dedup_ids: dict[tuple[bytes, bytes], int] = {}
        self._receipts: list[tuple[int, int]] = []
        self._is_subscribed = False

    def work(self) -> Steps[None]:
        """Configure the queues first."""
        for queue in self._queues:
            yield from self.do(
                queuecommands.encode_configure(queue, {Setting.DEDUP_WINDOW_MS: _HOUR_MS})
            )
        yield from super().work()

    def calls(self) -> list[Callable[[], Any]]:
        """Return the calls to choose from."""
        return [
            *[self._enqueue] * 4,
            self._dequeue,
            self._lease,
            self._lease,
            self._ack,
            self._publish,
            self._subscribe,
        ]

    def forget(self, root: bytes) -> None:
        """Expect that this queue is new."""
        self._ready[root].clear()
        self._dedup_ids = {key: each for key, each in self._dedup_ids.items() if key[0] != root}
        self._receipts = [
            receipt for receipt in self._receipts if slot_of_delivery(receipt[1]) != slot_of(root)
        ]
        self._is_subscribed &= root != self._topic

    def _enqueue(self) -> Steps[None]:
        queue, body = self.random.choice(self._queues), self.body()
        dedup_id = self.random.choice((body, body, b"%d" % self.random.randint(1, self._count)))
        _, payload = yield from self.do(
            queuecommands.encode_enqueue_with(queue, [body], dedup_ids=[dedup_id])
        )
        ((message_id, is_duplicate),) = queueresults.decode_enqueue_with_result(payload)
        earlier = self._dedup_ids.get((queue, dedup_id))
        self.expect(
            "a deduplication id counts once",
            (message_id, is_duplicate),
            (earlier or message_id, earlier is not None),
        )
        if not is_duplicate:
            self.expect_rising((queue, "id"), message_id)
            self._dedup_ids[queue, dedup_id] = message_id
            self._ready[queue].append(body)

    def _taken(self, queue: bytes, count: int) -> list[bytes]:
        ready = self._ready[queue]
        return [ready.popleft() for _ in range(min(count, len(ready)))]

    def _dequeue(self) -> Steps[None]:
        queue, count = self.random.choice(self.roots), self.random.randint(1, 2)
        wait_ms = 0 if self._ready[queue] else self.random.choice((0, 300))
        self.expect(
            MESSAGES, (yield from self.dequeue(queue, count, wait_ms)), self._taken(queue, count)
        )

    def _lease(self) -> Steps[None]:
        queue = self.random.choice(self._queues)
        status, payload = yield from self.do(queuecommands.encode_lease(queue, _HOUR_MS))
        leases = [] if status else queueresults.decode_lease_result(payload)
        self.expect(MESSAGES, [lease.message for lease in leases], self._taken(queue, 1))
        for lease in leases:
            self.expect_rising((queue, "delivery"), lease.delivery)
            self._receipts.append((lease.id, lease.delivery))

    def _ack(self) -> Steps[None]:
        receipts, self._receipts = self._receipts, []
        if receipts:
            _, payload = yield from self.do(queuecommands.encode_ack(receipts))
            self.expect(
                "a receipt is valid until its lease ends",
                queueresults.decode_outcomes_result(payload),
                [0] * len(receipts),
            )

    def _publish(self) -> Steps[None]:
        body = self.body()
        yield from self.do(commands.encode_enqueue(self._topic, [body]))
        self._ready[self._queues[0] if self._is_subscribed else self._topic].append(body)

    def _subscribe(self) -> Steps[None]:
        yield from self._drain(self._topic)
        if (
            yield from self.do_if_together(
                topics.encode_subscribe(self._queues[0], self._topic, not self._is_subscribed)
            )
        ):
            self._is_subscribed = not self._is_subscribed
            self.store.used["links"] += self._is_subscribed

    def _drain(self, queue: bytes) -> Steps[None]:
        self.expect(MESSAGES, (yield from self.dequeue(queue, 1_000)), self._taken(queue, 1_000))

    def check_all(self) -> Steps[None]:
        """Acknowledge and drain everything."""
        yield from self._ack()
        for queue in self.roots:
            yield from self._drain(queue)


class KeyUser(User):
    """Changes keys alone and in pairs, lists them across shards, and holds a key with a TTL."""

    def __init__(self, store: Any, name: str, addresses: list[str]) -> None:
        super().__init__(store, name, addresses)
        self._prefix, self._lock = f"{name}:".encode(), f"{name}-lock".encode()
        self.roots = (self._lock, *(self._prefix + root for root in (b"a", b"b", b"c")))
        self._keys = [root + rest for root in self.roots[1:] for rest in (b"", b"/x")]
        self._values: dict[bytes, bytes] = {}
        self._locked_until_ms = 0

    def calls(self) -> list[Callable[[], Any]]:
        """Return the calls to choose from."""
        return [
            self._set,
            self._set,
            self._delete,
            self._get,
            self._set_two,
            self._hold,
            self._hold,
            self.check_all,
        ]

    def forget(self, root: bytes) -> None:
        """Expect that the keys of this root are gone."""
        self._values = {
            key: value for key, value in self._values.items() if slot_of(key) != slot_of(root)
        }
        if root == self._lock:
            self._locked_until_ms = 0

    def _set(self) -> Steps[None]:
        key, value = self.random.choice(self._keys), self.body()
        version = yield from self.call(keys.cas(key, self._values.get(key), value, 0))
        self.expect_rising((key,), version)
        self._values[key] = value

    def _delete(self) -> Steps[None]:
        key = self.random.choice(self._keys)
        status, _ = yield from self.do(kvcommands.encode_kv_delete(key))
        self.expect(KEYS, status == Status.OK, self._values.pop(key, None) is not None)

    def _get(self) -> Steps[None]:
        key = self.random.choice(self._keys)
        item = yield from self.call(keys.get(key, None))
        self.expect(KEYS, item and item.value, self._values.get(key))

    def _set_two(self) -> Steps[None]:
        values = dict.fromkeys(self.random.sample(self._keys, 2), self.body())
        if (
            yield from self.do_if_together(
                commands.encode_execute(
                    [kvcommands.encode_kv_put(*item) for item in values.items()]
                )
            )
        ):
            self._values |= values

    def _hold(self) -> Steps[None]:
        item = yield from self.call(keys.get(self._lock, None))
        now_ms = self.scheduler.now_ms
        if item is None:
            self.expect("nothing expires early", now_ms >= self._locked_until_ms, True)
            self._locked_until_ms = now_ms + _TTL_MS - _CLOCK_ERROR_MS
            yield from self.do(kvcommands.encode_kv_put(self._lock, b"", _TTL_MS))

    def check_all(self) -> Steps[None]:
        """List all keys, in small pages."""
        found: list[tuple[bytes, bytes]] = []
        more, limit = True, self.random.choice((1, 2, 10))
        while more:
            more, page = yield from self.call(
                keys.page(self._prefix, found[-1][0] if found else b"", limit, None)
            )
            found += [(key, value) for key, _, value in page]
        self.expect("a listing has each name once", found, sorted(self._values.items()))


class StreamUser(User):
    """Enqueues with many requests in flight, in one slot session."""

    def __init__(self, store: Any, name: str, addresses: list[str]) -> None:
        super().__init__(store, name, addresses)
        self.roots = (self._queue,) = (name.encode(),)
        self._slot = slot_of(self._queue)
        self.forget(self._queue)

    def forget(self, root: bytes) -> None:
        """Begin with an empty queue and a new session."""
        self._session = ClientSession(
            slot_session(self._slot, self.random.randbytes(10)), request_ids=self.request_ids
        )
        self._sent: list[bytes] = []

    def calls(self) -> list[Callable[[], Any]]:
        """Return the calls to choose from."""
        return [self._stream, self._stream, self._stream, self.check_all]

    def _stream(self) -> Any:
        session, nodes = self._session, self.routes.owner_of(self._slot)
        left = self.random.randint(1, 4)
        while left or session.unanswered:
            if left:
                left -= 1
                self._sent.append(self.body())
                session.submit(commands.encode_enqueue(self._queue, self._sent[-1:]))
            try:
                yield Turns(nodes, session, lambda: not session.unanswered, 0 if left else _HOUR_MS)
            except RefusedError as error:
                if not self.routes.should_follow(error):
                    raise
                self.disconnect(nodes, session)
                nodes = yield from self.router().follow_session(self._slot, nodes, session)
                self.store.used["streams that followed a move"] += 1
        for reply in session.take_answers():
            self.expect_rising((), reply.first_message_id or 0)

    def check_all(self) -> Steps[None]:
        """Drain the queue."""
        sent, self._sent = self._sent, []
        self.expect(MESSAGES, (yield from self.dequeue(self._queue, 1_000)), sent)


class WatchUser(User):
    """Changes a key while it is not connected, and then continues its watch of that key."""

    def __init__(self, store: Any, name: str, addresses: list[str]) -> None:
        super().__init__(store, name, addresses)
        self.roots = (self._key,) = (name.encode(),)
        self.forget(self._key)

    def forget(self, root: bytes) -> None:
        """Begin with a new watch."""
        self._watch = WatchExchange(KEY, self._key, 0, False, self.request_ids)
        self._unseen: deque[bytes] = deque()

    def work(self) -> Any:
        """Begin the watch first."""
        yield from self._follow(lambda: self._watch.begun)
        yield from super().work()

    def calls(self) -> list[Callable[[], Any]]:
        """Return the calls to choose from."""
        return [self._put, self._put, self.check_all]

    def _put(self) -> Steps[None]:
        self._unseen.append(self.body())
        yield from self.do(kvcommands.encode_kv_put(self._key, self._unseen[-1]))

    def _follow(self, is_done: Callable[[], bool]) -> Any:
        watch, slot = self._watch, slot_of(self._key)
        nodes = self.routes.owner_of(slot)
        while not (is_done() or watch.gone):
            try:
                yield Turns(nodes, watch, lambda: bool(is_done() or watch.gone), _HOUR_MS)
            except RefusedError as error:
                if error.code == ErrorCode.BAD_REQUEST:  # the network has doubled the WATCH
                    self.disconnect(nodes, watch)
                elif self.routes.should_follow(error):
                    nodes = yield from self.router().follow([slot], nodes)
                else:
                    raise
        self.disconnect(nodes, watch)

    def check_all(self) -> Any:
        """Take all changes, or a GONE and then the current value."""
        watch, invariant = self._watch, "a watch misses nothing unless it says so"
        while self._unseen:
            yield from self._follow(lambda: bool(watch.changes))
            if watch.gone and not watch.changes:
                yield from self._list_again()
                events = [watch.take() for _ in range(len(watch.listing))]
                self.expect(
                    invariant,
                    [(event.type, event.value) for event in events],
                    [(GONE, b""), ("put", self._unseen[-1])],
                )
                self._unseen.clear()
                self.store.used["watches that were told of a gap"] += 1
            while watch.changes:
                self.expect(invariant, watch.take().value, self._unseen and self._unseen.popleft())

    def _list_again(self) -> Any:
        request = requests.encode_read(0, self._watch.page_request())
        found = yield from self.call(Question(Kind.READ, request, Kind.READ_REPLY, _whole_read))
        self._watch.add_page(*found)


def _whole_read(_: object, body: bytes) -> Any:
    index, status, payload = requests.decode_read_reply(body)
    if status == Status.MOVED:
        raise RefusedError(ErrorCode.MOVED, payload.decode())
    return index, status, payload
