"""One pool on several queues, and the burst mode."""

import unittest
from unittest import mock

from raftnet.workers.core import fullness, leasing
from raftnet.workers.pool import broker
from raftnet.workers.pool.cluster import Cluster
from tests.workers import jobs
from tests.workers.pools import LIMIT_S, PoolCase


class SeveralQueues(PoolCase):
    def test_queues_take_turns(self):
        for name, count in (("mail", 9), ("bills", 3), ("post", 3)):
            self.client.queue(name).enqueue_batch(["queue"] * count)
        self.client.work(
            jobs.run, queues=["mail", "bills", "post", "empty", "mail"], processes=1, burst=True
        )
        self.assertEqual(self.seen(), ["mail", "bills", "post"] * 3 + ["mail"] * 6)

    def test_the_command_line_serves_each_queue(self):
        for name in ("mail", "bills"):
            self.client.queue(name).enqueue("queue")
        status, _, err = self.run_words(
            "work",
            "tests.workers.jobs:run",
            "-q",
            "mail",
            "-q",
            "bills",
            "--processes=1",
            "--burst",
        )
        self.assertEqual((status, self.seen()), (0, ["mail", "bills"]))
        self.assertIn("started 1 worker on mail, bills\n", err)

    def test_a_quiet_queue_gets_its_turn_beside_a_backlog(self):
        self.queue.enqueue_batch(["wait"] * 5)
        self.start_pool(queues=["quiet", "jobs"])
        self.next_seen()
        self.client.queue("quiet").enqueue("queue")
        self.client.queue("go").enqueue_batch([""] * 5)
        self.assertIn("quiet", [self.next_seen() for _ in range(3)])


class FullPool(PoolCase):
    def fill_pool(self):
        """Start a pool on the queues jobs and urgent, and occupy its only worker."""
        self.urgent = self.client.queue("urgent")
        self.urgent.configure(delivery_limit=1)
        self.start_pool(queues=["jobs", "urgent"])
        self.until(lambda: len(self.cluster.waits()) == 2, "the pool waits")
        self.queue.enqueue("wait")
        self.next_seen()

    def test_it_stops_waiting_until_it_has_room_again(self):
        self.fill_pool()
        self.until(lambda: not self.urgent.describe().waiting, "the waiting lease ends")
        self.urgent.enqueue("queue")
        self.assertEqual(self.urgent.size().messages, 1)
        self.client.queue("go").enqueue("")
        self.assertEqual(self.next_seen(), "urgent")
        self.until(lambda: self.urgent.describe().waiting, "the pool waits again")
        self.assertEqual({record.levelname for record in self.records}, {"INFO"})

    def test_a_message_that_arrives_while_the_waits_end_keeps_its_attempt(self):
        end_waits, leased = Cluster.end_waits, []

        def enqueue_and_end(cluster, queues):
            self.urgent.enqueue("queue")
            leased.append(self.urgent.describe().leased)
            end_waits(cluster, queues)  # the reply with the message is never read

        self.enterContext(mock.patch.object(Cluster, "end_waits", enqueue_and_end))
        self.fill_pool()
        self.until(lambda: self.urgent.size().messages, "the message goes back")
        self.assertEqual((leased, self.urgent.lease(30)[0].deliveries), ([1], 1))


class Surplus(PoolCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(fullness, "FULL_S", LIMIT_S))

    def test_an_idle_pool_waits_on_each_queue_and_keeps_no_surplus(self):
        names = ["jobs", "a", "b"]
        for name in names:
            self.client.queue(name).configure(delivery_limit=1)
        self.start_pool(queues=names)
        self.until(lambda: len(self.cluster.waits()) == 3, "the pool waits")
        self.queue.enqueue("wait")
        self.next_seen()
        for name in "ab":
            self.client.queue(name).enqueue("queue")
        self.until(
            lambda: all(self.client.queue(name).size().messages for name in "ab"),
            "the messages that the busy pool received go back",
        )
        self.assertEqual([self.reasons(name) for name in "ab"], [{"queue": []}] * 2)
        self.client.queue("go").enqueue("")
        self.assertCountEqual([self.next_seen(), self.next_seen()], "ab")

    def test_a_busy_pool_holds_no_message_of_a_limited_queue_and_wastes_none_of_its_rate(self):
        limited = self.client.queue("a")
        limited.configure(rate="1/m")
        self.start_pool(queues=["jobs", "a"])
        self.until(lambda: len(self.cluster.waits()) == 2, "the pool waits")
        self.queue.enqueue("wait")
        self.next_seen()
        limited.enqueue_batch(["queue"] * 2)
        self.until(lambda: limited.size().messages == 2, "the surplus goes back")
        self.time.let_pass(20)
        self.client.queue("go").enqueue("")
        self.assertEqual(self.next_seen(), "a")
        self.until(lambda: limited.describe().waiting, "the pool waits for the next one")
        self.time.let_pass(59)  # the interval counts from that job's start
        self.client.kv_put("time", "passes")
        self.assertEqual(limited.size().messages, 1)


class Burst(PoolCase):
    def test_it_runs_the_jobs_that_its_jobs_enqueue(self):
        self.burst("follow_up first", queues=["first", "jobs"])
        self.assertEqual(self.seen(), ["first"])

    def test_it_repeats_a_job_without_backoff_and_leaves_a_delayed_one(self):
        self.queue.configure(delivery_limit=3, backoff=0)
        self.burst("fail", "retry", processes=2)
        found = self.queue.describe()
        self.assertEqual(
            (len(self.reasons()["fail"]), found.ready, found.leased, found.delayed), (3, 0, 0, 1)
        )

    def test_it_ends_at_a_paused_queue_even_if_that_has_a_limit(self):
        paused = self.client.queue("paused")
        paused.configure(rate="1/h", paused=True)
        paused.enqueue_batch(["queue"] * 2)
        self.burst("queue", queues=["paused", "jobs"])
        self.assertEqual((self.seen(), paused.size().messages), (["jobs"], 2))

    def test_it_ends_even_if_asking_all_queues_takes_longer_than_a_tick(self):
        self.enterContext(mock.patch.object(leasing, "_RECHECK_S", 0.001))
        self.burst(queues=[f"empty {number}" for number in range(50)])
        self.assertEqual(self.records[-1].getMessage(), "stopped; jobs completed: 0")

    def test_it_takes_new_messages_while_a_job_runs(self):
        self.queue.enqueue("wait")
        pool = self.start_pool(processes=2, burst=True)
        self.next_seen()
        self.until(
            lambda: any("started 2" in record.getMessage() for record in self.records),
            "both processes are ready",
        )
        self.queue.enqueue("queue")
        self.assertEqual((self.next_seen(), pool.ended.done()), ("jobs", False))
        self.client.queue("go").enqueue("")
        pool.ended.result(LIMIT_S)

    def test_a_message_that_arrives_just_after_an_empty_lease_is_not_taken_for_a_limit(self):
        """The cluster's time stands still, so a burst that waited for a limit would never end."""
        late, describe = ["queue"], broker.describe

        def enqueue_and_describe(*arguments):
            if late:
                self.queue.enqueue(late.pop())
            return describe(*arguments)

        self.enterContext(mock.patch.object(broker, "describe", enqueue_and_describe))
        self.burst()
        self.assertEqual(self.seen(), ["jobs"])


if __name__ == "__main__":
    unittest.main()
