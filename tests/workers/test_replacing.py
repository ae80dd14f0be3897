"""An acknowledgement and the leases that replace its jobs travel in one request."""

import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import ErrorCode
from raftnet.client.values.results import JobResult
from raftnet.wire.frames import Kind
from raftnet.wire.queueresults import Outcome
from tests.support.fakenode import DROP_AFTER, DROP_BEFORE, SILENT_AFTER, SILENT_BEFORE, Refuse
from tests.workers.brokers import BrokerCase
from tests.workers.pools import LIMIT_S

DONE, STALE = Outcome.DONE, Outcome.STALE


class WithoutProcesses(BrokerCase):
    def test_jobs_that_finish_together_share_the_request(self):
        self.queue.enqueue_batch(list("abcdefgh"))
        self.fill(4)
        self.assertEqual((self.finish(3), self.ready()), ([DONE] * 3, "defg"))
        self.assertEqual(self.requests(), ["ACK LEASE_WITH"])
        self.assertEqual([message.text for message in self.extended()], list("defg"))

    def test_a_stale_receipt_undoes_nothing_else(self):
        for result in (None, JobResult(b"1")):
            with self.subTest(result):
                self.queue.enqueue_batch(list("abcdef"), keep_s=60)
                self.fill(3)
                self.client.ack(self.messages()[1].receipt)
                self.assertEqual(self.finish(3, result), [DONE, STALE, DONE])
                self.assertEqual((self.ready(), self.queue.describe().leased), ("def", 3))
                self.finish(3)

    def test_a_request_without_an_answer_is_executed_once(self):
        self.queue.enqueue_batch(list("abcdefg"), keep_s=60)
        self.client.timeout_s = 0.1
        self.fill(1)
        for fault, following in zip(
            (
                DROP_BEFORE,
                DROP_AFTER,
                SILENT_BEFORE,
                SILENT_AFTER,
                Refuse(ErrorCode.LEADERSHIP_LOST),
            ),
            "bcdef",
            strict=True,
        ):
            with self.subTest(fault):
                self.leader.script.append(fault)
                self.assertEqual((self.finish(1), self.ready()), ([DONE], following))
                self.assertEqual(self.messages()[0]._keep_ms, 60_000)
        self.assertEqual(self.cluster.messages(b"jobs"), [b"g"])

    def test_only_free_room_is_refilled(self):
        self.queue.enqueue_batch(list("abcdefgh"))
        self.fill(4)
        self.capacity = 3
        self.finish(2)
        self.assertEqual(self.ready(), "cde")
        self.capacity = 0
        self.finish(3)
        self.assertEqual((self.ready(), self.requests()), ("", ["ACK LEASE_WITH", "ACK"]))

    def test_queues_share_the_room_and_take_turns(self):
        self.queue.enqueue_batch(["j"] * 9)
        self.client.queue("other").enqueue_batch(["o"] * 9)
        self.fill(4, ("jobs", "other"))
        self.finish(4)
        self.assertEqual((self.ready(), self.requests()), ("jjoo", ["ACK LEASE_WITH LEASE_WITH"]))
        for _ in range(4):
            self.finish(1)
        self.assertEqual(self.ready(), "jojo")

    def test_the_results_of_several_queues_are_one_transaction(self):
        jobs = [self.client.queue(name).submit("") for name in ("jobs", "other")]
        self.fill(2, ("jobs", "other"))
        self.assertEqual(self.finish(2, JobResult(b"1")), [DONE] * 2)
        self.assertEqual(self.requests(), ["EXECUTE LEASE_WITH LEASE_WITH"])
        self.assertEqual([job.state() for job in jobs], ["done"] * 2)

    def test_many_results_are_one_transaction(self):
        jobs = [self.queue.submit("") for _ in range(17)]
        self.fill(17)
        self.assertEqual(self.finish(17, JobResult(b"1")), [DONE] * 17)
        self.assertEqual(self.requests(), ["EXECUTE LEASE_WITH"])
        self.assertEqual([job.state() for job in jobs], ["done"] * 17)

    def test_a_backlog_leaves_room_for_the_waiting_request_of_an_empty_queue(self):
        self.queue.enqueue_batch(["j"] * 9)
        self.client.queue("other").enqueue("o")
        self.fill(2, ("jobs", "other"))
        self.finish(2)  # finds the other queue empty
        self.client.queue("other").enqueue("o")
        self.finish(1)
        self.finish(1)
        self.assertEqual(self.ready(), "")
        self.refill()
        self.assertIn("o", self.ready())

    def test_a_burst_stops_asking_an_empty_queue(self):
        self.queue.enqueue_batch(["j"] * 9)
        self.client.queue("other").enqueue("o")
        self.fill(1, ("other", "jobs"), burst=True)
        self.finish(1)
        self.finish(1)  # finds the other queue empty
        while not self.messages():
            self.refill()
        for _ in range(3):
            self.assertEqual((self.finish(1), self.ready()), ([DONE], "j"))

    def test_a_consumer_that_waits_gets_the_room_of_a_limited_queue_first(self):
        self.queue.configure(max_leased=1)
        self.queue.enqueue_batch(list("ab"))
        self.fill(1)
        other = self.enterContext(ThreadPoolExecutor()).submit(self.queue.lease, 60, wait_s=LIMIT_S)
        self.until(self.cluster.waits, "the other consumer waits")
        self.finish(1)
        self.assertEqual((self.ready(), other.result(LIMIT_S)[0].text), ("", "b"))

    def test_a_large_result_travels_alone(self):
        job = self.queue.submit("a")
        self.queue.enqueue("b")
        self.fill(1)
        self.assertEqual(self.finish(1, JobResult(b"x" * 300_000)), [DONE])
        self.assertEqual((self.requests(), len(job.outcome(0).data)), (["ACK_WITH"], 300_000))

    def test_a_refused_lease_does_not_affect_the_acknowledgement(self):
        self.queue.enqueue_batch(list("abc"))
        self.fill(1)
        with mock.patch.object(self.cluster.machine.executor.config, "leases_max", 0):
            self.assertEqual((self.finish(1), self.ready()), ([DONE], ""))
        self.refill()
        self.assertEqual((self.finish(1), self.ready()), ([DONE], "c"))
        self.assertEqual(self.requests(), ["ACK LEASE_WITH", "LEASE_WITH", "ACK LEASE_WITH"])


class WithProcesses(BrokerCase):
    def test_a_job_costs_one_request_and_a_stop_waits_for_the_last_one(self):
        self.queue.enqueue_batch(["nothing"] * 10 + ["wait", "next"])
        self.cluster.bodies.clear()
        pool = self.start_pool()
        self.next_seen()
        self.until(self.cluster.waits, "the job waits")
        self.assertEqual(
            [names for names in self.requests() if "QUEUE" not in names],
            ["LEASE_WITH"] + ["ACK LEASE_WITH"] * 10,
        )

        def hold_reply(_kind, request_id, body, _how):
            held.append((Kind.REPLY, request_id, self.cluster.apply(body)))

        held, connection = [], self.leader.connections[1]
        with mock.patch.object(connection, "_execute", hold_reply):
            self.client.queue("go").enqueue("")
            self.until(lambda: held, "the acknowledgement is executed")
        pool.stop()
        self.until(lambda: "stopping" in self.records[-1].getMessage(), "the pool stops")
        connection.answer(*held[0])
        pool.ended.result(LIMIT_S)
        self.assertEqual([job["outcome"] for job in self.logged()], ["done"] * 11)
        self.assertEqual(
            [(message.text, message.deliveries) for message in self.queue.lease(9, 9)],
            [("next", 1)],
        )


if __name__ == "__main__":
    unittest.main()
