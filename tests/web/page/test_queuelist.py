"""The dashboard's table of queues and a queue's figures, from a machine without a node."""

import asyncio
import time
from types import SimpleNamespace
from unittest import mock

from raftnet.client.values.statistics import encode_question
from raftnet.node.serving.queuepages import QueuePage
from raftnet.web.observer import observer
from raftnet.web.page import queues
from raftnet.web.page.rings import ALL, Point, Rings
from raftnet.wire import commands, queuecommands
from raftnet.wire.statistics import Statistics, decode_statistics
from tests.machine.driver import A
from tests.machine.test_leases import QueueCase

HOUR_MS = 3_600_000


class ListCase(QueueCase):
    """A real observer, whose client reads the machine. Two seconds pass between requests."""

    def setUp(self):
        super().setUp()
        self.clock(1_000)
        self.now_s = 0.0
        self.enterContext(mock.patch.object(observer, "clock", lambda: self.now_s))
        self.loop = self.enterContext(asyncio.Runner())
        client = mock.Mock(statistics=self.statistics, leader_status=mock.AsyncMock())
        self.stream = SimpleNamespace(observer=observer.Observer(client), leader=mock.AsyncMock(),
                                      rings=self.enterContext(Rings()), report=None)

    async def statistics(self, _address, count, **selection):
        asked = decode_statistics(encode_question(count, **selection))
        page = QueuePage(asked, asked.limit, self.machine.time_ms)
        while page.go_on(self.machine):
            pass
        return Statistics("", "", page.tables(self.machine))

    def page(self, limit=100, order="name", find="", backlog=False, after=""):
        self.now_s += 2
        return self.loop.run(queues.list_queues(self.stream, limit, order, find, backlog, after))

    def column(self, field, **selection):
        return {row["name"]: row[field] for row in self.page(**selection)["queues"]}

    def figures(self, name=b"q"):
        self.now_s += 2
        return self.loop.run(queues.figures(self.stream, name))

    def pages(self, limit, **selection):
        found, more = [], ""
        while more is not None:
            page = self.page(limit, after=more, **selection)
            found.append([row["name"] for row in page["queues"]])
            more = page["more"]
        return found


class FiguresTest(ListCase):
    def test_age_totals_and_rates(self):
        self.put(*[b"x"] * 20)
        self.assertEqual((self.column("failing"), self.figures()["out"]), ({"q": None}, None))
        nacked, _expired, *done = self.lease(10)
        self.ack(*done)
        self.nack(nacked)
        self.clock(91_000)
        expected = {"oldest_ready_ms": 90_000, "acknowledged": 8, "returned": 2, "out": 2.0,
                    "failing": 0.5, "in": 0.0}
        for found in (self.page()["queues"][0], self.figures()):
            self.assertEqual({field: found[field] for field in expected}, expected)

    def test_an_unused_queue_does_not_get_the_figures_of_a_longer_name(self):
        self.put(b"x", queue=b"q2")
        self.lease(queue=b"q2")
        found = self.figures()
        self.assertEqual((found["pool"], found["acknowledged"], found["failing"]), (None, 0, 0))

    def test_the_start_of_the_totals(self):
        for counted_after, since in ((0, None), (1, None), (2, 940)):
            self.stream.report = SimpleNamespace(
                queues=None, moment=SimpleNamespace(time=1_000.0), leader=SimpleNamespace(
                    numbers={"counted_after": counted_after, "uptime_ms": 60_000}))
            self.assertEqual((self.page()["totals_since"], self.figures()["totals_since"]),
                             (since, since))

    def test_a_full_last_page_has_no_next_page(self):
        for name in b"abcd":
            self.put(b"x", queue=bytes([name]))
        self.assertEqual(self.pages(2), [["a", "b"], ["c", "d"]])
        self.assertEqual(self.pages(0), [[]])


class PoolTest(ListCase):
    def test_each_state(self):
        for name in (b"busy", b"drained", b"abandoned", b"x.dead.dead"):
            self.put(b"1", b"2", queue=name)
        self.put(b"later", queue=b"scheduled", delay_ms=HOUR_MS)
        self.lease(queue=b"busy", lease_ms=HOUR_MS)
        self.ask(A, 1, queuecommands.encode_lease(b"idle", 100, 1, HOUR_MS, b"me"))
        self.assertIsNone(self.column("pool")["abandoned"], "one look cannot rule out dequeues")
        self.fine(commands.encode_dequeue(b"drained"))
        self.assertEqual(self.column("pool"), {
            "busy": "busy", "idle": "idle", "drained": "active", "abandoned": "none",
            "scheduled": None, "x.dead.dead": None})

    def test_a_slow_consumer_counts_for_a_minute(self):
        self.put(b"x")
        self.page()
        for ago_s, pool in ((75, "none"), (35, "active")):
            point = Point(1, 0, 0, 0.1)
            self.stream.rings.add([(ALL, point), (b"q", point)], time.time() - ago_s)
            self.assertEqual(self.column("pool"), {"q": pool})
