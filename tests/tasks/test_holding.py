"""Held messages, without a database. long_django_apps.py has Django's transactions."""

from unittest import mock

from raftnet.client import NoAnswerError, RaftnetError
from raftnet.tasks import holding
from tests.tasks.test_app import AppCase
from tools.processes import wait_until


class HoldingTest(AppCase):
    def hold(self, *values, **options):
        return holding.Held(self.cluster, list(map(self.note.using(**options).bind, values)))

    def test_only_committed_calls_run_and_nothing_stays(self):
        self.hold("rolled back", group="a")
        held = self.hold(*range(1001), group="a")
        self.cluster.run("1h")
        self.assertEqual((self.seen, self.cluster.queued()), ([], []))
        held.commit()
        self.cluster.run()
        self.assertEqual(self.seen, list(range(1001)))
        with self.assertLogs("raftnet") as logs:
            self.cluster.run("31d")
        self.assertIn("is dropped", *logs.output)
        self.assertEqual((len(self.cluster.done()), len(self.seen)), (1001, 1001))
        self.assertEqual((self.messages(), list(self.client.kv)), ([], []))

    def test_a_delay_counts_from_the_enqueue_and_the_ttl_from_its_end(self):
        held = self.hold("late", delay=100, ttl=5)
        self.cluster.run(40)
        held.commit()
        self.cluster.run(59)
        self.assertEqual(self.cluster.queued(), [self.note.bind("late")])
        self.cluster.run(2)
        self.assertEqual((self.seen, self.messages()), (["late"], []))
        self.hold("expires", ttl=5).commit()
        self.client.queue("shop").pause()
        self.cluster.run(6)
        self.assertEqual(self.cluster.queued(), [])
        self.assertRaises(RaftnetError, self.hold, 1, delay="31d")

    def test_a_promote_or_cancel_before_the_commit(self):
        held, queue = self.hold("promoted", "cancelled", "other"), self.client.queue("shop")
        queue.promote(held.ids[0]), queue.cancel(held.ids[1])
        with self.assertLogs("raftnet"):
            self.cluster.run("1h")
        self.assertEqual(self.seen, [])
        held.commit()
        self.cluster.run()
        self.assertEqual(self.seen, ["promoted", "other"])

    def test_an_outage_at_the_commit_loses_nothing(self):
        self.enterContext(mock.patch.object(holding, "_PAUSE_S", 0.01))
        both = self.hold(1), self.hold(2)
        with (mock.patch.object(self.client, "execute", side_effect=NoAnswerError("down", False)),
              self.assertLogs("raftnet", "ERROR")):
            for held in both:
                held.commit()
        wait_until(lambda: len(self.cluster.queued()) == 2, 30, "both are released")
        self.cluster.run()
        self.assertEqual(self.seen, [1, 2])

    def test_a_single_commit_in_an_outage_is_repeated(self):
        self.enterContext(mock.patch.object(holding, "_PAUSE_S", 0.01))
        held = self.hold(1)
        with (mock.patch.object(self.client, "execute", side_effect=NoAnswerError("down", False)),
              self.assertLogs("raftnet", "ERROR")):
            held.commit()
        wait_until(self.cluster.queued, 30, "it is released")
        self.cluster.run()
        self.assertEqual(self.seen, [1])
