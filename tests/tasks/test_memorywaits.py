"""Waits, renewals and connections in `app.testing()`, where they cannot be as on a node."""

import asyncio
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, JobError, LockError, MalformedError, RaftnetError
from tests.tasks.offline import LeftTheProcess, no_connections
from tests.tasks.test_app import AppCase


class OfflineCase(AppCase):
    def setUp(self):
        self.enterContext(no_connections())
        super().setUp()
        self.queue = self.client.queue("audit")

    def consume_texts(self, **options):
        return [message.text for message in self.queue.consume(**{"auto_ack": True} | options)]


class WaitTest(OfflineCase):
    def test_a_wait_for_a_message_that_is_not_ready_is_refused_and_leaves_no_waiter(self):
        self.queue.enqueue("later", delay_s=5)
        for wait in (
            lambda: self.queue.dequeue(wait_s=60),
            lambda: self.queue.dequeue_many(2, wait_s=60),
            lambda: next(self.queue.dequeue_pieces(wait_s=60)),
            lambda: self.queue.lease(30, wait_s=60),
            lambda: self.queue.lease(30, wait_s=60, batch_groups=True),
            lambda: next(self.queue.lease_pieces(30, wait_s=60)),
        ):
            with self.assertRaisesRegex(RaftnetError, r"while a test waits: .*cluster\.run"):
                wait()
        self.assertEqual(self.queue.waiters(), [])
        self.cluster.run(5)
        self.assertEqual(self.queue.dequeue(wait_s=60).text, "later")

    def test_a_paused_queue_has_nothing_to_wait_for(self):
        self.queue.enqueue("held")
        self.queue.pause()
        with self.assertRaisesRegex(RaftnetError, "while a test waits"):
            self.queue.dequeue(wait_s=60)
        self.assertEqual(self.consume_texts(wait_s=3600), [])

    def test_a_wait_for_a_pending_job_is_refused(self):
        job = self.note.enqueue()
        with self.assertRaisesRegex(JobError, r"pending: .*cluster\.run"):
            job.result()

    def test_a_wait_for_a_lock_that_is_held_is_refused(self):
        with self.client.lock("report"):
            for other in (self.client.lock("report"), self.client.leadership("report", wait_s=60)):
                with self.assertRaisesRegex(LockError, "report is held by .* release it first"):
                    other.acquire()


class ConsumeTest(OfflineCase):
    def test_a_loop_with_a_wait_ends_at_once_and_opens_no_socket(self):
        self.queue.enqueue_many(["a", "b"])
        began = self.cluster.now()
        with mock.patch.object(socket, "socketpair", side_effect=LeftTheProcess):
            self.assertEqual(self.consume_texts(wait_s="1h"), ["a", "b"])
        self.assertEqual(self.cluster.now(), began)

    def test_a_loop_without_an_end_is_refused_after_the_last_message(self):
        self.queue.enqueue_many(["a", "b"])
        with self.assertRaisesRegex(RaftnetError, "'audit' has no ready message.*pass wait_s"):
            for message in self.queue.consume(auto_ack=True):
                self.seen.append(message.text)
        self.assertEqual((self.seen, self.messages("audit")), (["a", "b"], []))

    def test_moving_on_from_an_unsettled_message_is_an_error(self):
        self.queue.enqueue_many(["a", "b"])
        with self.assertRaisesRegex(MalformedError, "moved on before message"):
            for message in self.queue.consume(wait_s=0):
                self.seen.append(message)
        self.cluster.run("31s")
        self.assertEqual(self.consume_texts(wait_s=0), ["a", "b"])

    def test_a_nack_without_a_delay_waits_for_the_backoff(self):
        self.queue.configure(backoff=10)
        self.queue.enqueue("later")
        self.queue.lease(60)[0].nack()
        self.assertEqual(self.consume_texts(wait_s=0), [])
        self.cluster.run(10)
        self.assertEqual(self.consume_texts(wait_s=0), ["later"])

    def assert_due_in_10_s(self):
        self.assertEqual(self.consume_texts(wait_s=9), [])
        with self.assertRaisesRegex(RaftnetError, r"is due in 10 s, .*cluster\.run"):
            self.consume_texts(wait_s=10)
        self.cluster.run(10)
        self.assertEqual(self.consume_texts(wait_s=10), ["due"])

    def test_a_loop_does_not_miss_the_end_of_a_delay(self):
        self.queue.enqueue("due", delay_s=10)
        self.assert_due_in_10_s()

    def test_a_loop_does_not_miss_the_end_of_a_lease(self):
        self.queue.enqueue("due")
        self.queue.lease(10)
        self.assert_due_in_10_s()

    def test_a_loop_does_not_miss_the_end_of_a_rate_limit(self):
        self.queue.configure(rate="6/m")
        self.queue.enqueue_many(["first", "due"])
        self.assertEqual(self.consume_texts(wait_s=0), ["first"])
        self.assert_due_in_10_s()

    def test_a_loop_waits_for_the_threads_that_settle_its_messages(self):
        texts = [str(number) for number in range(30)]
        for group in (None, "one"):
            with self.subTest(group=group), ThreadPoolExecutor(2) as threads:
                self.queue.enqueue_many(texts, group=group)
                seen = []
                for message in self.queue.consume(prefetch=2, wait_s=60, auto_ack=False):
                    seen.append(message.text)
                    threads.submit(message.ack)
                self.assertEqual((seen, self.messages("audit")), (texts, []))

    def test_another_thread_stops_a_loop_that_waits(self):
        self.queue.enqueue_many(["a", "b"])
        consumer = self.queue.consume(prefetch=1, auto_ack=False)
        stopper = threading.Thread(target=consumer.stop)
        for message in consumer:
            self.seen.append(message.text)
            stopper.start()
        stopper.join()
        self.assertEqual(self.seen, ["a"])

    def test_a_loop_whose_messages_nobody_settles_ends_with_the_time_limit(self):
        self.queue.enqueue_many(["a", "b", "c"])
        self.client.timeout_s = 0.01
        with self.assertRaisesRegex(RaftnetError, "its 2 unacknowledged messages: call ack"):
            self.consume_texts(prefetch=2, wait_s=0, auto_ack=False)


class RenewalTest(OfflineCase):
    def test_a_loop_keeps_its_leases_while_virtual_time_passes(self):
        self.queue.enqueue_many(["a", "b", "c"])
        for message in self.queue.consume(wait_s=0, auto_ack=True):
            self.cluster.run("2d")
            self.assertEqual((message.deliveries, message.lost), (1, False))
            self.seen.append(message.text)
        self.assertEqual((self.seen, self.messages("audit")), (["a", "b", "c"], []))

    def test_a_lock_lasts_while_virtual_time_passes(self):
        job = self.start(lambda: self.client.lock("report", wait_s=0).acquire(), delay="2d")
        with self.client.lock("report"):
            self.cluster.run("2d")
        self.assertIs(job.result(), False)
        self.assertNotIn("report", self.client.kv)

    def test_a_lock_whose_key_was_deleted_is_lost_when_time_passes(self):
        with self.client.leadership("scheduler") as leader:
            del self.client.kv["scheduler"]
            self.cluster.run(10)
            self.assertTrue(leader.lost.is_set())


class ConnectionTest(OfflineCase):
    def assert_refused(self, call):
        with self.assertRaisesRegex(RaftnetError, r"app\.testing\(\) has no nodes to connect to"):
            call()

    def test_a_method_that_nobody_has_adapted_is_refused(self):
        self.assert_refused(lambda: Client.watch(self.client, "colour").take(60))
        self.assert_refused(lambda: Client.snapshot(self.client))

    def test_a_second_client_of_the_same_endpoint_is_refused(self):
        async def enqueue():
            async with AsyncClient(self.client.store_endpoint) as other:
                await other.queue("audit").enqueue("a")

        with Client(self.client.endpoint) as other:
            self.assert_refused(lambda: other.queue("audit").enqueue("a"))
        self.assert_refused(lambda: asyncio.run(asyncio.wait_for(enqueue(), 60)))
