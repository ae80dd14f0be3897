"""The dashboard's table of queues and a queue's figures, from a machine without a node."""

import asyncio
import time
from types import SimpleNamespace
from unittest import mock

from raftnet.client.values.statistics import ORDERS, encode_question
from raftnet.node.serving.queuepages import QUEUES_A_STEP, RECENT_MS, QueuePage
from raftnet.web.dashboard import queues
from raftnet.web.dashboard.recorder import Recorder, message_totals
from raftnet.web.dashboard.rings import ALL, STEPS, Point, Rings
from raftnet.web.observer import observer
from raftnet.web.observer.counters import Counters
from raftnet.wire import commands, queuecommands, schedules
from raftnet.wire.statistics import Page, Statistics, decode_statistics
from tests.machine.contents.test_eventcounts import told
from tests.machine.driver import A
from tests.machine.operations.test_leases import QueueCase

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
        self.stream = SimpleNamespace(
            observer=observer.Observer(client),
            leader=mock.AsyncMock(),
            rings=self.enterContext(Rings()),
            report=None,
        )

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
        expected = {
            "oldest_ready_ms": 90_000,
            "acknowledged": 8,
            "returned": 2,
            "out": 2.0,
            "failing": 0.5,
            "in": 0.0,
        }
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
                look=SimpleNamespace(figures=None),
                queues=None,
                moment=SimpleNamespace(time=1_000.0),
                leader=SimpleNamespace(
                    numbers={"counted_after": counted_after, "uptime_ms": 60_000}
                ),
            )
            self.assertEqual(
                (self.page()["totals_since"], self.figures()["totals_since"]), (since, since)
            )

    def test_a_full_last_page_has_no_next_page(self):
        for name in b"abcd":
            self.put(b"x", queue=bytes([name]))
        self.assertEqual(self.pages(2), [["a", "b"], ["c", "d"]])
        self.assertEqual(self.pages(0), [[]])

    def test_each_order_reaches_all_queues_while_time_passes(self):
        for number in range(12):
            name = b"%d/%%41&\xff" % number
            self.put(*[b"x"] * (3 + number % 4), queue=name)
            self.put(b"later", queue=name, delay_ms=HOUR_MS)
            done, failed, _running = self.lease(3, queue=name, lease_ms=HOUR_MS)
            if number % 3:
                self.ack(done)
                self.nack(failed)
            self.clock(self.machine.time_ms + number % 2)
        for order in ORDERS:
            whole = self.pages(100, order=order)[0]
            self.assertEqual(len(whole), 12)
            found, more = [], ""
            while more is not None:
                page = self.page(5, order, after=more)
                found += [row["name"] for row in page["queues"]]
                more = page["more"]
                self.clock(self.machine.time_ms + 10)
            self.assertEqual(found, whole, order)


class PoolTest(ListCase):
    def test_each_state(self):
        for name in (b"busy", b"drained", b"abandoned", b"x.dead.dead"):
            self.put(b"1", b"2", queue=name)
        self.put(b"later", queue=b"scheduled", delay_ms=HOUR_MS)
        self.lease(queue=b"busy", lease_ms=HOUR_MS)
        self.ask(A, 1, queuecommands.encode_lease(b"idle", 100, 1, HOUR_MS, b"me"))
        self.assertIsNone(self.column("pool")["abandoned"], "one look cannot rule out dequeues")
        self.fine(commands.encode_dequeue(b"drained"))
        self.assertEqual(
            self.column("pool"),
            {
                "busy": "busy",
                "idle": "idle",
                "drained": "active",
                "abandoned": "none",
                "scheduled": None,
                "x.dead.dead": None,
            },
        )

    def test_a_slow_consumer_counts_for_a_minute(self):
        self.put(b"x")
        self.page()
        for ago_s, pool in ((75, "none"), (35, "active")):
            point, at = Point(1, 0, 0, 0.1), time.time() - ago_s
            self.stream.rings.add([(ALL, point), (b"q", point)], at - 1, at)
            self.assertEqual(self.column("pool"), {"q": pool})

    def test_the_consumers_of_a_paused_queue_are_not_blamed(self):
        self.put(b"x")
        self.page()
        for paused, pool in ((1, None), (0, "none")):
            self.configure(paused=paused)
            self.assertEqual(
                (self.column("paused"), self.column("pool"), self.figures()["pool"]),
                ({"q": bool(paused)}, {"q": pool}, pool),
            )


class RowsTest(ListCase):
    """Which queues have a row, and in which order."""

    def use(self, name):
        self.put(b"x", queue=name)
        self.fine(commands.encode_dequeue(name))

    def test_a_deleted_queue_has_no_row_until_it_is_used_again(self):
        self.configure(b"configured", delivery_limit=1)
        self.fine(schedules.encode_schedule(schedules.Schedule(b"timed", b"s", b"every 9s")))
        self.put(b"x", queue=b"failed.dead")
        for name in (b"configured", b"emptied", b"timed", b"failed"):
            self.use(name)
            self.one(queuecommands.encode_delete_queue(name))
        self.use(b"kept")
        self.assertEqual((self.pages(9), self.page()["count"]), ([["failed", "kept", "timed"]], 3))
        self.assertEqual(told(self.machine).all_queues["acknowledged"], 5)
        self.use(b"emptied")
        self.assertIn("emptied", self.column("ready"))

    def test_dead_letters_and_recent_activity_break_ties(self):
        for name in (b"a unused", b"b polled", b"c earlier", b"leased"):
            self.configure(name, delivery_limit=9)
        self.use(b"c earlier")
        self.put(b"x", queue=b"leased")
        self.lease(queue=b"leased", lease_ms=HOUR_MS)
        self.put(b"x", queue=b"z failed.dead")
        for name, priority in ((b"old", 0), (b"old urgent", 3)):
            self.put(b"x", queue=name, priority=priority)
        self.clock(2 * RECENT_MS)
        self.one(commands.encode_dequeue(b"b polled"))
        self.use(b"used")
        for name, priority in ((b"recent", 0), (b"recent urgent", 3)):
            self.put(b"x", queue=name, priority=priority)
        names = [
            "recent",
            "recent urgent",
            "old",
            "old urgent",
            "z failed",
            "leased",
            "used",
            "a unused",
            "b polled",
            "c earlier",
        ]
        for now_ms in (2 * RECENT_MS, 3 * RECENT_MS):
            self.clock(now_ms)
            self.assertEqual(self.pages(1, order="ready"), [[name] for name in names])
            self.assertEqual(self.pages(99, order="ready"), [names])
        self.clock(3 * RECENT_MS + 1)
        self.assertEqual(self.pages(99, order="ready")[0][-1], "used")


class DeadLetterTest(ListCase):
    """`live` has messages and dead letters. `lost` has only dead letters, as after a restart."""

    def setUp(self):
        super().setUp()
        self.put(b"x", queue=b"live")
        self.put(b"1", b"2", queue=b"live.dead")
        self.put(b"1", b"2", b"3", queue=b"lost.dead")

    def test_they_are_in_the_row_of_their_queue(self):
        self.assertEqual(
            list(self.column("dead_letters", order="dead_letters").items()),
            [("lost", 3), ("live", 2)],
        )
        self.assertEqual(self.page()["count"], 2)
        self.assertEqual(self.column("ready", backlog=True), {"live": 1})
        for find, names in (("los", ["lost"]), ("lost.dead", ["lost"]), ("d", [])):
            self.assertEqual(list(self.column("ready", find=find)), names)

    def test_other_readers_still_see_them(self):
        self.assertEqual(
            [queue.name for queue in told(self.machine).queues], ["live", "live.dead", "lost.dead"]
        )
        self.clock(3_000)
        self.assertEqual(self.figures(b"lost.dead")["oldest_ready_ms"], 2_000)

    def test_a_queue_that_no_row_would_show_keeps_its_own(self):
        self.configure(b"live", dead_letter=b"graveyard")
        for name in (b"graveyard", b".dead", b"lost.dead.dead"):
            self.put(b"x", queue=name)
        self.assertEqual(
            self.column("ready"),
            {".dead": 1, "graveyard": 1, "live": 1, "live.dead": 2, "lost": 0, "lost.dead.dead": 1},
        )

    def test_the_plot_of_all_queues_leaves_them_out(self):
        recorder = Recorder(self.stream.rings)
        for at in (50, 52):
            recorder.record(Counters(told(self.machine), at), at)
        self.assertEqual(
            [self.stream.rings.line(name, STEPS[0], 50)[-1].ready for name in (ALL, b"lost.dead")],
            [1, 3],
        )

    def test_the_totals_count_each_dead_letter_once_and_not_as_ready(self):
        for name in (b"a", b"b"):
            self.configure(name, dead_letter=b"graveyard")
        self.configure(b"c", dead_letter=b"live.dead")
        self.configure(b"d", dead_letter=b"still empty")
        self.put(*[b"x"] * 10, queue=b"graveyard")
        self.put(b"1", b"2", b"3")
        self.put(b"later", delay_ms=HOUR_MS)
        self.lease(2)
        self.assertEqual(
            message_totals(Counters(told(self.machine), 0)),
            {"ready": 2, "leased": 2, "delayed": 1, "behind": 0, "dead": 15},
        )

    def test_pages_are_full_and_have_each_queue_once(self):
        rows = {"live": (1, 2), "lost": (0, 3)} | {
            f"q{number}": (number % 3, number % 4) for number in range(400) if number % 12
        }
        for place, ending in enumerate(("", ".dead")):
            for name, sizes in rows.items():
                if name.startswith("q") and sizes[place]:
                    self.put(*[b"x"] * sizes[place], queue=f"{name}{ending}".encode())
        for order, key in (
            ("name", str),
            ("ready", lambda name: (-rows[name][0], not rows[name][1], name)),
            ("dead_letters", lambda name: (-rows[name][1], name)),
        ):
            names = sorted(rows, key=key)
            self.assertEqual(
                self.pages(100, order=order),
                [names[at : at + 100] for at in range(0, len(names), 100)],
            )

    def test_a_queue_that_appears_during_the_scan_is_listed_once(self):
        for number in range(QUEUES_A_STEP):
            self.put(b"x", queue=b"%d" % number)
        self.put(b"x", queue=b"new.dead")
        page = QueuePage(Page(9, prefix=b"new", fold_dead=True), 9, self.machine.time_ms)
        self.assertTrue(page.go_on(self.machine))
        self.put(b"x", queue=b"new")
        self.assertFalse(page.go_on(self.machine))
        self.assertEqual([name for name, _ in page.tables(self.machine)[0].rows], [b"new"])
