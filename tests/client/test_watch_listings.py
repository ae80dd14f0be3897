"""A copy that is built from a watch's listings and changes is right, whatever happens meanwhile."""

import itertools
import random
import unittest
from collections import Counter

from raftnet.client.watching import PREFIX, WatchExchange
from raftnet.errors import ErrorCode
from raftnet.wire import kvcommands, requests, watches
from raftnet.wire.commands import Status
from raftnet.wire.frames import FrameReader, Kind
from raftnet.wire.watches import Change, EventType
from tests.thorough import runs

KEYS = [b"%02d" % number for number in range(12)]
PAGE_KEYS_MAX = 3


class Node:
    """A leader whose keys change at random, and which keeps only some changes."""

    def __init__(self, chance):
        self.chance = chance
        self.states = [{}, {}, {}]  # by log index: key -> version
        self.changes = []
        self.kept_after = 0
        self.request_id = 0
        self.untold = []

    @property
    def index(self):
        return len(self.states) - 1

    def write(self):
        """Append an entry with a few changes."""
        state = dict(self.states[-1])
        for key in self.chance.choices(KEYS, k=self.chance.randrange(4)):
            version, kind = len(self.changes) + 1, EventType.PUT
            if key in state and self.chance.random() < 0.4:
                kind = EventType.DELETED
                del state[key]
            else:
                state[key] = version
            self.changes.append(Change(kind, key, version, self.index + 1, b""))
            self.untold.append(self.changes[-1])
        self.states.append(state)

    def send_page(self, exchange):
        _, after, _ = kvcommands.decode_kv_list(exchange.page_request()[4:])
        rows = sorted(
            (key, version, b"") for key, version in self.states[-1].items() if key > after
        )
        count = self.chance.randint(1, PAGE_KEYS_MAX)
        page = kvcommands.encode_kv_list_result(len(rows) > count, rows[:count])
        exchange.add_page(self.index, Status.OK, page)

    def send_frame(self, exchange):
        """Answer a WATCH, or send more of its changes. A frame may end within an entry."""
        for _, self.request_id, body in FrameReader().feed(exchange.output(0.0)):
            start = watches.decode_watch(body).from_index or self.index
            if start < self.kept_after:
                error = requests.encode_error(ErrorCode.WATCH_GONE, "too old")
                exchange.receive(Kind.ERROR, self.request_id, error)
                return
            self.untold = [change for change in self.changes if change.index > start]
        count = self.chance.randint(1, 5)
        told, self.untold = self.untold[:count], self.untold[count:]
        index = self.untold[0].index - 1 if self.untold else self.index
        exchange.receive(Kind.WATCH_EVENT, self.request_id, watches.encode_watch_event(index, told))


class Copies(unittest.TestCase):
    def setUp(self):
        self.seen = Counter()
        self.request_ids = itertools.count(1)

    def test_with_current(self):
        for seed in range(runs(150, 2000)):
            with self.subTest(seed=seed):
                self.keep_copy(random.Random(seed), current=True)
        for name in ("gone", "synced", "a change within a listing", "a restart within a listing"):
            self.assertGreater(self.seen[name], 20, name)

    def test_without_current(self):
        for seed in range(runs(150, 2000)):
            with self.subTest(seed=seed):
                self.keep_copy(random.Random(seed), current=False)
        self.assertEqual(self.seen["synced"], 0)
        self.assertGreater(self.seen["a restart within a listing"], 20)

    def keep_copy(self, chance, current):
        node = Node(chance)
        for _ in range(chance.randrange(15)):
            node.write()
        self.start(0 if current else node.index, current)
        self.copy = {} if current else dict(node.states[-1])
        self.is_complete = not current
        for _ in range(150):
            self.disturb(node, chance.random(), current)
            self.step(node, current)
        for _ in range(200):
            self.step(node, current)
        self.assertEqual((self.copy, self.is_complete), (node.states[-1], True))
        self.assertEqual(self.watch.taken, node.index)

    def start(self, from_index, current):
        self.watch = WatchExchange(PREFIX, b"", from_index, False, self.request_ids, current)
        self.versions = {}  # the newest that this watch has reported of each key

    def disturb(self, node, luck, current):
        if luck < 0.25:
            node.write()
        elif luck < 0.3:
            self.watch.connection_lost()
        elif luck < 0.33:
            node.kept_after = node.index
        elif luck < 0.36:  # the program restarts, with its copy and the index that it has saved
            self.seen["a restart within a listing"] += self.watch.is_listing
            self.start(self.watch.taken, current)

    def step(self, node, current):
        watch = self.watch
        if watch.has_events:
            self.apply(node, watch.take(), current)
        elif watch.gone:
            watch.connection_lost()  # the clients end their first WATCH before they list
            node.send_page(watch)
            self.assertLessEqual(len(watch.listing), PAGE_KEYS_MAX + 1, "one page at a time")
        else:
            node.send_frame(watch)

    def apply(self, node, event, current):
        self.seen[event.type] += 1
        if event.type == "gone":
            self.copy, self.versions, self.is_complete = {}, {}, False
        elif event.type == "synced":
            self.assertFalse(self.is_complete, "only a listing ends with synced")
            self.assertEqual(self.copy, node.states[event.index], "the keys of one moment")
            self.is_complete = True
        else:
            self.assertGreater(event.version, self.versions.get(event.name, 0))
            self.versions[event.name] = event.version
            self.seen["a change within a listing"] += not (event.listed or self.is_complete)
            if event.type == "put":
                self.copy[event.name] = event.version
            else:
                self.copy.pop(event.name, None)
        if current:
            self.assertEqual(self.watch.is_listing, not self.is_complete)
        elif event.type == "gone" or event.listed:
            self.is_complete = not self.watch.is_listing
            self.assertEqual(event.index > 1, self.is_complete, "the last event ends a listing")


if __name__ == "__main__":
    unittest.main()
