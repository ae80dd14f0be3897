"""Held messages, without a database. long_django_apps.py has Django's transactions."""

from unittest import mock

from raftnet.client import NoAnswerError, RaftnetError
from raftnet.tasks.delivery import oncommit
from tests.tasks.test_app import AppCase
from tools.processes import wait_until


class HoldingTest(AppCase):
    def hold(self, *values, **options):
        return oncommit.hold(self.cluster, list(map(self.note.using(**options).bind, values)))

    def hold_in_doubt(self, *values, **options):
        held = self.hold(*values, **options)
        self.cluster.run("59m")
        self.assertEqual(self.cluster.dead(), [])
        with self.assertLogs("raftnet"):
            self.cluster.run("1m")
        self.assertEqual((self.seen, self.cluster.dead()), ([], list(map(self.note.bind, values))))
        return held

    def test_only_committed_calls_run_and_nothing_stays(self):
        self.hold(*range(-1002, 0), group="a").roll_back()
        self.assertEqual((self.messages(), list(self.client.kv)), ([], []))
        held = self.hold(*range(1001), group="a")
        self.cluster.run("59m")
        self.assertEqual((self.seen, self.cluster.queued()), ([], []))
        held.commit()
        self.cluster.run("31d")
        self.assertEqual((len(self.cluster.done()), self.seen), (1001, list(range(1001))))
        self.assertEqual((self.messages(), list(self.client.kv)), ([], []))

    def test_a_redrive_runs_a_call_in_doubt(self):
        self.hold_in_doubt(1, 2)
        reasons = {letter.history[-1].text[:8] for letter in self.messages("shop.dead")}
        self.assertEqual(reasons, {b"in doubt"})
        self.client.queue("shop.dead").redrive()
        self.cluster.run("1d")
        self.assertEqual((self.seen, self.cluster.dead(), list(self.client.kv)), ([1, 2], [], []))

    def test_a_late_commit_runs_each_call_once(self):
        for redriven_count in range(3):
            self.seen.clear()
            held = self.hold_in_doubt(1, 2)
            if redriven_count:
                self.client.queue("shop.dead").redrive(limit=redriven_count)
                self.cluster.run()
            held.commit()
            self.cluster.run()
            self.assertEqual((self.seen, self.cluster.dead(), self.leftovers()), ([1, 2], [], []))

    def test_a_late_rollback_removes_the_dead_letters(self):
        self.hold_in_doubt(1, 2).roll_back()
        self.assertEqual((self.messages(), self.cluster.dead()), ([], []))

    def test_a_rollback_reaches_a_call_that_a_worker_has_leased(self):
        held, queue = self.hold(1, 2), self.client.queue("shop")
        queue.promote(held.ids[0])
        (message,) = queue.lease(60)
        held.roll_back()
        self.client.execute([{"release": message}])
        with self.assertLogs("raftnet") as logs:
            self.cluster.run("1d")
        self.assertIn("is dropped", *logs.output)
        self.assertEqual((self.seen, self.messages(), self.cluster.dead()), ([], [], []))

    def test_a_call_in_doubt_cannot_be_redriven_before_its_time(self):
        self.hold(1, delay="1d")
        self.cluster.run("23h")
        self.assertEqual(self.cluster.dead(), [])
        with self.assertLogs("raftnet"):
            self.cluster.run("1h")
        self.assertEqual((self.seen, self.cluster.dead()), ([], [self.note.bind(1)]))

    def test_a_topic_is_refused(self):
        self.client.queue("shop").subscribe("news")
        self.assertRaisesRegex(TypeError, "on_commit", self.hold, 1, queue="news", keep=0)
        self.assertRaises(RaftnetError, self.hold, 1, queue="news")
        self.assertEqual(self.messages(), [])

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
            self.cluster.run("59m")
        self.assertEqual(self.seen, [])
        held.commit()
        self.cluster.run()
        self.assertEqual(self.seen, ["promoted", "other"])

    def test_an_outage_at_the_commit_loses_nothing(self):
        self.enterContext(mock.patch.object(oncommit, "_PAUSE_S", 0.01))
        both = self.hold(1), self.hold(2)
        with (
            mock.patch.object(self.client, "execute", side_effect=NoAnswerError("down", False)),
            self.assertLogs("raftnet", "ERROR"),
        ):
            for held in both:
                held.commit()
        wait_until(lambda: len(self.cluster.queued()) == 2, 30, "both are released")
        self.cluster.run()
        self.assertEqual(self.seen, [1, 2])

    def test_a_single_commit_in_an_outage_is_repeated(self):
        self.enterContext(mock.patch.object(oncommit, "_PAUSE_S", 0.01))
        held = self.hold(1)
        with (
            mock.patch.object(self.client, "execute", side_effect=NoAnswerError("down", False)),
            self.assertLogs("raftnet", "ERROR"),
        ):
            held.commit()
        wait_until(self.cluster.queued, 30, "it is released")
        self.cluster.run()
        self.assertEqual(self.seen, [1])

    def test_a_rollback_in_an_outage_is_repeated(self):
        self.enterContext(mock.patch.object(oncommit, "_PAUSE_S", 0.01))
        held = self.hold(1)
        with (
            mock.patch.object(self.client, "execute", side_effect=NoAnswerError("down", False)),
            self.assertLogs("raftnet", "WARNING"),
        ):
            held.roll_back()
        wait_until(lambda: not self.messages(), 30, "it is removed")

    def test_the_calls_of_a_producer_that_reports_no_rollback_are_dropped(self):
        marker, queue = "shop/held/" + 20 * "a", self.client.queue("shop")
        self.client.execute([{"put": marker, "json": [self.cluster.now(), 3]}])
        body = {"task": "note", "parent": marker}
        ids = [queue.enqueue(json=body, delay_s="30d", group=group) for group in (None, None, "a")]
        queue.promote(ids[1:])
        with self.assertLogs("raftnet"):
            self.cluster.run("29d")
        self.assertEqual((len(self.messages()), len(self.cluster.dead())), (2, 1))
        self.client.queue("shop.dead").redrive()
        with self.assertLogs("raftnet"):
            self.cluster.run("1d")
        self.assertEqual((self.seen, self.messages(), self.cluster.dead()), ([], [], []))

    def test_a_delayed_call_needs_no_further_room_or_rate(self):
        self.client.queue("shop").configure(rate="1/m", max_messages=3)
        for held in [self.hold(number, delay=10) for number in range(3)]:
            held.commit()
        self.cluster.run(131)
        self.assertEqual(self.seen, [0, 1, 2])

    def test_a_slow_commit_keeps_the_order_of_a_group(self):
        first = self.hold(1, group="a", delay=10)
        self.cluster.run(1)
        second = self.hold(2, group="a", delay=10)
        sent_at = self.cluster.now()
        self.cluster.run(5)
        with mock.patch.object(self.cluster, "now", return_value=sent_at):
            first.commit()
        second.commit()
        self.cluster.run(5)
        self.assertEqual(self.seen, [1, 2])

    def test_a_delayed_call_outlasts_the_ttl_of_its_queue(self):
        queue = self.client.queue("shop")
        queue.configure(ttl=2, paused=True)
        self.hold("held", delay=1, ttl="1h").commit()
        self.assertEqual(len(self.messages()), 1)
        self.cluster.run(10)
        queue.unpause()
        self.cluster.run()
        self.assertEqual((self.seen, self.messages()), (["held"], []))

    def test_a_promoted_call_blocks_no_group_and_can_still_commit(self):
        for options in {"group": "a"}, {"ttl": 5}, {"group": "a", "delay": "90m"}:
            self.seen.clear()
            held = self.hold("held", **options)
            self.client.queue("shop").promote(held.ids)
            self.note.using(group="a").enqueue("next")
            with self.assertLogs("raftnet"):
                self.cluster.run("1h")
            self.assertEqual(self.seen, ["next"])
            held.commit()
            self.cluster.run("31m")
            self.assertEqual((self.seen, self.cluster.dead()), (["next", "held"], []))
            self.assertEqual(self.note.job(held.ids[0]).state(), "done")
