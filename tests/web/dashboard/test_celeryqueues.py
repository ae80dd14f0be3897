"""Celery's own queues, and vanished queues, in the dashboard, the metrics and the statistics."""

import uuid

from raftnet.machine.contents.queues import GONE_MAX
from raftnet.node.serving.queuenotes import NO_CONSUMER_MS
from raftnet.node.serving.queuepages import RECENT_MS, QueuePage
from raftnet.web.dashboard.recorder import Recorder
from raftnet.web.dashboard.rings import ALL, STEPS, Point
from raftnet.web.metrics.rising import Rising
from raftnet.web.metrics.scraper import _rows
from raftnet.web.observer.counters import Counters
from raftnet.wire import commands, queuecommands
from raftnet.wire.celeryqueues import BACKLOG_MS
from raftnet.wire.queuenotes import notes_in
from raftnet.wire.statistics import Page, Statistics
from tests.machine.contents.test_eventcounts import told
from tests.web.dashboard.test_queuelist import ListCase

UUID = "0b0e4c5a-7d1f-3c62-9a48-51f2e6d7c839"
COMMANDS = "celery@host.example.celery.pidbox.5f0c9a1e"
EVENTS = f"celeryev.{UUID}"
REPLIES = f"{UUID}.reply.celery.pidbox"
OWN = [COMMANDS, EVENTS, REPLIES]


class CeleryCase(ListCase):
    def fill(self, *names):
        for name in names:
            self.put(b"x", queue=name.encode())

    def use(self, *names):
        """Let each queue vanish after one message."""
        for name in names:
            self.fill(name)
            self.fine(commands.encode_dequeue(name.encode()))

    def keep(self, *names):
        """Let each queue exist without messages."""
        for name in names:
            self.configure(name.encode(), delivery_limit=9)

    def ping(self, count):
        self.use(*(f"{uuid.UUID(int=number)}.reply.celery.pidbox" for number in range(count)))

    def wait(self, ms):
        self.clock(self.machine.time_ms + ms)

    def fullest(self, limit=500):
        scan = QueuePage(Page(limit, order="ready"), limit, self.machine.time_ms)
        while scan.go_on(self.machine):
            pass
        return Statistics("", "", scan.tables(self.machine))

    def names(self, limit=500):
        return [queue.name for queue in self.fullest(limit).queues]


class RowsTest(CeleryCase):
    def test_they_are_hidden_with_any_prefix_and_control_exchange(self):
        names = [prefix + name for prefix in ("", "shop/", "shop") for name in OWN]
        names += ["a@b.my.app.pidbox.0123abcd", f"{UUID}.reply.my.app.pidbox"]
        self.keep(*names, "a", "m", "z")
        self.assertEqual((self.pages(2), self.page()["count"]), ([["a", "m"], ["z"]], 3))
        self.assertLessEqual(set(names), set(self.names()))

    def test_similar_names_are_shown(self):
        names = [
            "celery",
            "celeryev",
            "celeryev.audit",
            f"{EVENTS}.old",
            "celery.pidbox",
            "reply.celery.pidbox",
            "orders.reply.celery.pidbox",
            f"{REPLIES}\n",
            UUID,
            "jobs.pidbox.20240101",
            "ann@example.com.pidbox",
            "celery@host.dq2",
        ]
        self.use(*names)
        self.assertEqual(self.pages(99), [sorted(names)])

    def test_a_backlog_has_a_row_but_no_note(self):
        self.fill(*OWN)
        self.wait(BACKLOG_MS - 1)
        self.assertEqual(self.pages(9), [[]])
        self.wait(1)
        self.assertEqual(self.pages(9), [sorted(OWN)])
        self.fill("mail")
        self.wait(2 * NO_CONSUMER_MS)
        self.assertEqual([note.queue for note in notes_in(self.fullest())], [b"mail"])

    def test_dead_letters_have_a_row(self):
        self.fill(EVENTS)
        (leased,) = self.lease(queue=EVENTS.encode())
        self.outcomes(queuecommands.encode_reject([leased[:2]], b""))
        self.assertEqual(self.column("dead_letters"), {EVENTS: 1})

    def test_a_long_vanished_queue_follows_the_living_ones(self):
        self.use("a vanished")
        self.keep("living")
        self.wait(RECENT_MS + 1)
        self.use("z drained")
        self.assertEqual(self.pages(1, order="ready"), [["z drained"], ["living"], ["a vanished"]])


class StatisticsTest(CeleryCase):
    def test_vanished_queues_displace_no_living_ones(self):
        self.use("a vanished")
        self.wait(RECENT_MS + 1)
        self.use("b drained")
        self.keep(COMMANDS, "mail")
        names = ["mail", COMMANDS, "b drained", "a vanished"]
        for limit in range(1, 5):
            self.assertEqual(self.names(limit), names[:limit])

    def test_pings_change_neither_rows_nor_totals(self):
        self.use("drained")
        before = told(self.machine).tables
        self.ping(3 * GONE_MAX)
        self.assertEqual(told(self.machine).tables, before)

    def test_a_stopped_workers_queues_lose_their_rows_but_no_total_falls(self):
        self.use(COMMANDS, EVENTS)
        self.assertEqual(self.names(), [COMMANDS, EVENTS])
        self.wait(RECENT_MS + 1)
        found = self.fullest()
        self.assertEqual(
            (found.queues, found.all_queues["queues"], found.all_queues["enqueued"]), ([], 0, 2)
        )

    def test_a_reply_queue_has_no_series(self):
        self.fill(*OWN)
        found = self.fullest()
        rows = _rows(
            Rising(), found, {queue.name: queue for queue in found.queues}, found.all_queues
        )
        self.assertEqual([queue.name for _, queue in rows], [COMMANDS, EVENTS])


class PlotsTest(CeleryCase):
    def points(self, earlier):
        """Return the points of one step since the earlier statistics, with counts for rates."""
        recorder = Recorder(self.stream.rings)
        recorder.record(Counters(earlier, 50), 50)
        recorder.record(Counters(self.fullest(), 60), 60)
        lines = {
            name: self.stream.rings.line(name.encode(), STEPS[0], 50)
            for name in (ALL.decode(), "mail", *OWN)
        }
        return {
            name: point._replace(into=round(10 * point.into), out=round(10 * point.out))
            for name, line in lines.items()
            if (point := line[-1])
        }

    def test_their_traffic_is_left_out(self):
        self.use("mail", COMMANDS)
        earlier = self.fullest()
        self.use("mail", *OWN, *OWN)
        self.fill(*OWN)
        self.assertEqual(self.points(earlier), {"": Point(0, 0, 1, 1), "mail": Point(0, 0, 1, 1)})

    def test_a_backlog_is_plotted_except_that_of_replies(self):
        self.fill(EVENTS, REPLIES)
        self.wait(BACKLOG_MS)
        self.assertEqual(
            self.points(self.fullest()), {"": Point(1, 0, 0, 0), EVENTS: Point(1, 0, 0, 0)}
        )

    def test_a_queue_that_was_beyond_the_limit_takes_no_old_events_away(self):
        self.keep("mail")
        self.use(EVENTS, EVENTS)
        earlier = self.fullest(limit=1)
        self.use("mail")
        self.assertEqual(self.points(earlier)[""], Point(0, 0, 1, 1))
