"""A watch that ends after any of its events, and goes on from where it says: nothing is missed, and
versions tell what comes twice."""

import contextlib
import unittest
from collections.abc import Callable
from functools import partial

from raftnet.cli.commands import watch
from raftnet.client import WatchEvent
from raftnet.client.core.timeouts import Timeouts
from raftnet.client.watching import GONE, KEY, PREFIX, QUEUE, Watching
from raftnet.errors import ErrorCode
from raftnet.wire import kvcommands, requests, watches
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind
from raftnet.wire.operations import Operation
from raftnet.wire.watches import Change, EventType

# The changes of each entry from 2 on: (key, value), None: deleted.
ENTRIES = [
    [(b"a", b"1"), (b"b", b"2")],
    [(b"c", b"3")],
    [],
    [],
    [(b"a", None), (b"d", b"4"), (b"a", b"5"), (b"e", b"6")],
    [(b"b", None)],
    [(b"f", b"7"), (b"c", b"8")],
]
LAST = len(ENTRIES) + 1


class AllTold(Exception):
    """Nothing more happens."""


class Node:
    """The leader, as the link of one watch. It tells `piece` changes a frame, and holds those after
    `held_from`. Each read is of a later moment than the one before, a key a page."""

    def __init__(self, piece: int = 100, held_from: int = 0, applied: int = LAST):
        self.piece, self.held_from, self.applied = piece, held_from, applied
        changes = [(entry, *change) for entry, some in enumerate(ENTRIES, 2) for change in some]
        self.changes = [
            Change(
                EventType.DELETED if value is None else EventType.PUT,
                key,
                version,
                entry,
                value or b"",
            )
            for version, (entry, key, value) in enumerate(changes, 1)
        ]
        self.left: list[Change] = []
        self.request_id = 0
        self.timeouts = Timeouts()
        self.address = "node"
        self.connection = object()

    def state(self, applied: int) -> dict[bytes, Change]:
        """What the keys are after that entry."""
        found = {change.name: change for change in self.changes if change.index <= applied}
        return {key: found[key] for key in sorted(found) if found[key].type == EventType.PUT}

    def resume_wait(self) -> None:
        """This node is never silent."""

    def turn(self, exchange, deadline: float) -> None:
        """Take what is sent, and answer with one frame."""
        if exchange.told == LAST:
            raise AllTold
        for _, self.request_id, body in FrameReader().feed(exchange.output(0.0)):
            asked = watches.decode_watch(body)
            if asked.from_index < self.held_from:
                exchange.receive(
                    Kind.ERROR,
                    self.request_id,
                    requests.encode_error(ErrorCode.WATCH_GONE, "held no more"),
                )
                return
            self.applied = LAST
            self.left = [
                change
                for change in self.changes
                if change.index > asked.from_index and change.name.startswith(asked.name)
            ]
        told, self.left = self.left[: self.piece], self.left[self.piece :]
        index = self.left[0].index - 1 if self.left else LAST
        exchange.receive(Kind.WATCH_EVENT, self.request_id, watches.encode_watch_event(index, told))

    def finish(self, read, deadline: float) -> None:
        """Answer a read."""
        ((_, request_id, body),) = FrameReader().feed(read.output(0.0))
        _, command = requests.decode_read(body)
        state = self.state(self.applied)
        if command[4] == Operation.KV_GET:
            item = state.get(kvcommands.decode_kv_get(command[4:]))
            status = Status.OK if item else Status.EMPTY
            payload = kvcommands.encode_kv_get_result(item.version, 0, item.value) if item else b""
        else:
            prefix, after, _ = kvcommands.decode_kv_list(command[4:])
            keys = [key for key in state if key.startswith(prefix) and key > after]
            status, payload = (
                Status.OK,
                kvcommands.encode_kv_list_result(
                    len(keys) > 1, [(key, state[key].version, state[key].value) for key in keys[:1]]
                ),
            )
        read.receive(
            Kind.READ_REPLY, request_id, requests.encode_read_reply(self.applied, status, payload)
        )
        self.applied = min(self.applied + 1, LAST)


class Reader:
    """What somebody who watches knows of the keys, after the rule of watching.py."""

    def __init__(self):
        self.known: dict[bytes, WatchEvent] = {}
        self.taken = self.twice = 0

    def take(self, event: WatchEvent) -> None:
        """One event."""
        self.taken += 1
        if event.type == GONE:
            self.known.clear()
        elif event.name in self.known and event.version <= self.known[event.name].version:
            self.twice += 1
        else:
            self.known[event.name] = event

    @property
    def state(self) -> dict[bytes, bytes]:
        """The keys that there are."""
        return {key: event.value for key, event in self.known.items() if event.type == "put"}


class Resumed(unittest.TestCase):
    def watch(self, node: Node, from_index: int, what: int = PREFIX, name: bytes = b"") -> Watching:
        return Watching(node, what, name, from_index, False, 9.0, lambda text: None)

    def take_all(self, events: Watching, reader: Reader) -> None:
        """Up to the last entry."""
        with contextlib.suppress(AllTold):
            for event in events:
                reader.take(event)

    def check(
        self,
        make: Callable[[], Node],
        from_index: int,
        twice_max: int,
        what: int = PREFIX,
        name: bytes = b"",
    ) -> None:
        """End after each number of events, and go on from either index."""
        whole = Reader()
        right = {
            key: change.value for key, change in make().state(LAST).items() if key.startswith(name)
        }
        events = self.watch(make(), from_index, what, name)
        self.take_all(events, whole)
        self.assertEqual((whole.state, whole.twice, events.index), (right, 0, LAST))
        for how in ("Watching.index", "Event.index"):
            for count in range(1, whole.taken + 1):
                reader, events = Reader(), self.watch(make(), from_index, what, name)
                for _ in range(count):
                    reader.take(event := next(events))
                self.assertLessEqual(event.index, events.index)
                at = events.index if how == "Watching.index" else event.index
                with self.subTest(how, count=count, at=at):
                    self.take_all(self.watch(make(), at, what, name), reader)
                    self.assertEqual(reader.state, right)
                    self.assertLessEqual(reader.twice, twice_max)

    def test_after_each_change(self):
        for piece in (1, 2, 3, 100):
            with self.subTest(piece=piece):
                self.check(partial(Node, piece), 1, 3)  # an entry has four changes at most
                self.check(partial(Node, piece), 1, 1, KEY, b"a")

    def test_within_a_listing(self):
        self.check(lambda: Node(2, held_from=4, applied=4), 2, 7)
        self.check(lambda: Node(2, held_from=6, applied=6), 3, 7)
        self.check(lambda: Node(2, held_from=4, applied=4), 2, 1, KEY, b"c")

    def test_a_listing_that_is_resumed_at_a_node_with_a_longer_history(self):
        reader = Reader()
        events = self.watch(Node(held_from=LAST), 6)
        reader.take(next(events))  # GONE
        self.take_all(self.watch(Node(), events.index), reader)
        self.assertEqual(reader.state, {key: put.value for key, put in Node().state(LAST).items()})

    def test_an_index_that_was_never_reached(self):
        node = Node(held_from=99, applied=LAST)  # refuses it
        events = self.watch(node, 50)
        self.assertEqual(next(events).type, GONE)
        self.assertEqual(events.index, 1, "from 50 on much may be missed, once it is reached")

    def test_before_the_first_event_was_taken(self):
        """A key begins with what it is: that is told again to whoever did not get it."""
        events = self.watch(Node(), 0, KEY, b"k")
        exchange = events._exchange
        exchange.output(0.0)
        exchange.receive(
            Kind.WATCH_EVENT,
            1,
            watches.encode_watch_event(7, [Change(EventType.PUT, b"k", 3, 7, b"v")]),
        )
        self.assertEqual(events.index, 0)
        self.assertEqual((next(events).index, events.index), (7, 7))

    def test_a_queue(self):
        events = self.watch(Node(), 0, QUEUE, b"q")
        exchange = events._exchange
        exchange.output(0.0)
        for index, ready in ((4, 0), (6, 2)):
            exchange.receive(
                Kind.WATCH_EVENT,
                1,
                watches.encode_watch_event(
                    index,
                    [Change(EventType.SIZE, b"q", ready, index, watches.encode_sizes(0, 0, 9))],
                ),
            )
        self.assertEqual([next(events)[2:4] for _ in range(2)], [(0, 4), (2, 6)])
        self.assertEqual(events.index, 6)

    def test_ctrl_c_while_it_waits(self):
        class Interrupted(Node):
            interrupt = True

            def turn(self, exchange, deadline):
                if self.interrupt:
                    self.interrupt = False
                    exchange.output(0.0)
                    raise KeyboardInterrupt
                super().turn(exchange, deadline)

        events = self.watch(Interrupted(), 1)
        with self.assertRaises(KeyboardInterrupt):
            next(events)
        self.assertEqual(events.index, 1)
        self.assertEqual(next(events).name, b"a", "it was asked for anew")


class Printed(unittest.TestCase):
    """What mqclient prints first on each line is the index of the event."""

    def test_lines(self):
        events = Watching(Node(), PREFIX, b"", 1, False, 9.0, lambda text: None)
        lines = [watch._line(next(events)).split(b"\t") for _ in range(3)]
        self.assertEqual(
            [(line[0], line[2]) for line in lines], [(b"1", b"a"), (b"2", b"b"), (b"3", b"c")]
        )


if __name__ == "__main__":
    unittest.main()
