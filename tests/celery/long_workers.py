"""Celery's workers and connections as they start, stop and die, on one real node.

python -m unittest tests.celery.long_workers
"""

import os
import socket
import threading
import unittest
from unittest import mock

from celery import chord, exceptions, group
from celery.app.task import Context
from kombu import Exchange, Queue
from kombu.exceptions import OperationalError

from raftnet.celery import failures
from raftnet.celery.keeper import LeaseKeeper
from raftnet.client import Client, NoAnswerError
from raftnet.client import Queue as RaftnetQueue
from tests.celery import shop
from tests.celery.project import LIMIT_S, Project, kill, url_of, wait_until_empty
from tests.celery.shop import add, collect, echo, note
from tools.processes import LocalCluster, free_ports, wait_until


def setUpModule():
    global client, cluster
    cluster = unittest.enterModuleContext(LocalCluster(1)).start()
    client = unittest.enterModuleContext(Client(cluster.endpoint))


class OwnPrefixCase(unittest.TestCase):
    """Each test has its own project, whose names start with the test's name."""

    def begin(self, options=None, **settings):
        self.prefix = f"{self._testMethodName[:100]}/"
        options = {"global_keyprefix": self.prefix} | (options or {})
        self.project = self.enterContext(
            Project(url_of(cluster), broker_transport_options=options, **settings)
        )
        self.app = self.project.app
        self.enterContext(mock.patch.dict(failures._warned_at, clear=True))
        self.queue = client.queue(self.prefix + "celery")

    def wait_for_counts(self, queue, **counts):
        def has_counts():
            found = queue.describe()
            return all(getattr(found, name) == count for name, count in counts.items())

        wait_until(has_counts, LIMIT_S, f"{queue.name} has {counts}")


class Pools(OwnPrefixCase):
    def check_pool(self, pool):
        self.begin(task_acks_late=True)
        worker = self.project.start_worker("--pool", pool)
        members = [add.s(number, 1) for number in range(12)]
        self.assertEqual(chord(members, echo.s()).delay().get(LIMIT_S), list(range(1, 13)))
        self.assertEqual(len(self.app.control.ping(timeout=LIMIT_S, limit=1)), 1)
        worker.terminate()
        self.assertEqual(worker.wait(LIMIT_S), 0)
        found = self.queue.describe()
        self.assertEqual((found.ready, found.leased, found.waiting), (0, 0, 0))
        self.assertNotIn("Traceback", self.project.log())

    def test_threads(self):
        self.check_pool("threads")

    def test_solo(self):
        self.check_pool("solo")

    def test_gevent(self):
        self.check_pool("gevent")


class Workers(OwnPrefixCase):
    def test_acknowledgements_prefetch_and_a_warm_shutdown(self):
        self.begin(task_acks_late=True, worker_prefetch_multiplier=3)
        other = client.queue(self.prefix + "other")
        worker = self.project.start_worker(queues="celery,other", concurrency=1)
        running = note.delay("running", "gate")
        self.project.wait_for_notes(1)
        for queue in ("celery", "other"):
            group(note.s("waiting") for _ in range(5)).apply_async(queue=queue)

        def is_full():
            counts = [self.queue.describe(), other.describe()]
            return sum(found.leased for found in counts) == 3 and not any(
                found.waiting for found in counts
            )

        wait_until(is_full, LIMIT_S, "both queues share one prefetch, and no lease waits")
        worker.terminate()
        wait_until(lambda: "Warm shutdown" in self.project.log(), LIMIT_S, "the shutdown begins")
        self.project.open_gate("gate")
        self.assertEqual(worker.wait(LIMIT_S), 0)

        self.assertEqual(running.get(0), "running")
        returned = self.queue.lease(1, 10) + other.lease(1, 10)
        self.assertEqual(len(returned), 11 - len(self.project.notes()))
        self.assertEqual({message.deliveries for message in returned}, {1})
        self.assertEqual(
            list(client.kv_list(self.prefix + "celery/exchange-bindings/celery.pid")), []
        )

    def test_an_early_acknowledgement_and_a_task_that_outlasts_its_lease(self):
        self.begin({"lease_s": 2})
        self.project.start_worker()
        early = note.delay("early", "gate")
        self.project.wait_for_notes(1)
        wait_until_empty(self.queue)

        late = shop.late_note.delay("late", "gate")
        self.project.wait_for_notes(2)
        _, (lease,) = self.queue.leases()
        client.kv_put("timer", "", ttl_s=3)
        wait_until(lambda: not client.kv_get("timer"), LIMIT_S, "the first lease would have ended")
        self.assertEqual([later.delivery for later in self.queue.leases()[1]], [lease.delivery])
        self.project.open_gate("gate")
        self.assertEqual([early.get(LIMIT_S), late.get(LIMIT_S)], ["early", "late"])
        wait_until_empty(self.queue)

    def test_the_body_runs_once_if_the_last_members_process_dies(self):
        self.begin(task_acks_late=True, task_reject_on_worker_lost=True)
        self.project.start_worker("--max-tasks-per-child", "2")
        moments = ["die before the publish", "die after the publish"]
        for moment in moments:
            result = chord([echo.s(1), echo.s(2)], collect.s(moment)).delay()
            self.assertEqual(result.get(LIMIT_S), [1, 2])
            self.assertTrue((self.project.folder / moment).exists())
        wait_until_empty(self.queue)
        self.assertEqual(self.project.notes(), moments)

    def test_a_new_worker_learns_revocations_and_a_dead_one_leaves_nothing(self):
        self.begin({"lease_s": 1})
        first = self.project.start_worker("--pool", "solo", "--hostname", "same@name")
        add.delay(1, 2).get(LIMIT_S)
        self.app.control.revoke("unwanted", reply=True, timeout=LIMIT_S, limit=1)
        second = self.project.start_worker(
            "--pool", "solo", "--hostname", "other@name", queues="other", mingle=True
        )
        add.apply_async((1, 2), queue="other").get(LIMIT_S)
        revoked = self.app.control.inspect(["other@name"], timeout=LIMIT_S).revoked()
        self.assertEqual(revoked, {"other@name": ["unwanted"]})

        kill(first)
        kill(second)
        bindings = self.prefix + "celery/exchange-bindings/celery.pidbox/"
        self.assertEqual(len(list(client.kv_list(bindings))), 2)
        self.app.control.broadcast("ping")
        mailboxes = [name for name, _ in client.queues() if "@name" in name]
        self.assertEqual(len(mailboxes), 2)
        for name in mailboxes:
            _, (command,) = client.queue(name).inspect()
            self.assertTrue(command.expires_ms)
        wait_until(lambda: not list(client.kv_list(bindings)), LIMIT_S, "the bindings have expired")

    def test_a_countdown_stays_revoked_when_no_worker_remembers_that(self):
        self.begin()
        revoked = note.apply_async(("revoked",), countdown=0.1)
        wanted = note.apply_async(("wanted",), countdown=0.1)
        revoked.revoke()
        self.project.start_worker("--pool", "solo")
        with self.assertRaises(exceptions.TaskRevokedError):
            revoked.get(LIMIT_S)
        wanted.get(LIMIT_S)
        self.assertEqual(self.project.notes(), ["wanted"])

    def test_beat(self):
        self.begin(beat_schedule={"often": {"task": "note", "args": ["tick"], "schedule": 0.1}})
        self.project.start("beat")
        message = self.queue.dequeue(LIMIT_S)
        self.assertIn(b'"task":"note"', message.data)


class Connections(OwnPrefixCase):
    """kombu's own interface, without a worker."""

    def order_of(self, priorities):
        for priority in priorities:
            echo.apply_async((priority,), priority=priority)
        with self.app.connection() as connection, connection.SimpleQueue("celery") as queue:
            messages = [queue.get_nowait() for _ in priorities]
            messages[-1].ack(multiple=True)
        self.assertEqual(self.queue.describe().held_bytes, 0)
        return [message.payload[0][0] for message in messages]

    def test_high_priorities_come_first(self):
        self.begin()
        self.assertEqual(self.order_of([None, 3, 9, 7, 1]), [9, 7, 3, 1, None])

    def test_priorities_as_on_redis(self):
        self.begin({"redis_priorities": True})
        self.assertEqual(self.order_of([9, 3, None, 1]), [None, 1, 3, 9])

    def test_a_repeated_publish_makes_no_duplicate(self):
        self.begin()
        enqueue = RaftnetQueue.enqueue
        attempts = []

        def lose_two_replies(queue, *arguments):
            attempts.append(enqueue(queue, *arguments))
            if len(attempts) <= 2:
                raise NoAnswerError("the reply was lost", known=False)

        with mock.patch.object(RaftnetQueue, "enqueue", lose_two_replies):
            add.apply_async((1, 2), task_id="same")
        self.assertEqual(len(attempts), 3)
        self.assertEqual(self.queue.size().messages, 1)
        add.apply_async((1, 2), task_id="same")
        self.assertEqual(self.queue.size().messages, 2)

    def test_an_acknowledgement_is_retried(self):
        self.begin()
        add.delay(1, 2)
        failures = [NoAnswerError("no leader", known=True)]
        ack = Client.ack

        def fail_once(*arguments):
            if failures:
                raise failures.pop()
            return ack(*arguments)

        with (
            mock.patch.object(Client, "ack", fail_once),
            self.assertLogs("raftnet"),
            self.app.connection() as connection,
        ):
            connection.SimpleQueue("celery").get(timeout=LIMIT_S).ack()
            wait_until_empty(self.queue)

    def test_a_message_that_returns_while_it_is_held_is_not_delivered_again(self):
        self.begin()
        add.delay(1, 2)
        with self.app.connection() as connection:
            queue = connection.SimpleQueue("celery")
            message = queue.get(timeout=LIMIT_S)
            self.end_leases()
            add.delay(3, 4)
            self.assertEqual(queue.get(timeout=LIMIT_S).payload[0], [3, 4])
            message.ack()
        self.assertEqual(self.queue.describe().ready, 1)

    def end_leases(self):
        _, leases = self.queue.leases()
        client.nack([f"{lease.id}:{lease.delivery}" for lease in leases], 0)

    def test_a_late_acknowledgement_removes_a_message_that_has_returned(self):
        self.begin()
        add.delay(1, 2)
        with self.assertNoLogs("raftnet"), self.app.connection() as connection:
            message = connection.SimpleQueue("celery").get_nowait()
            self.end_leases()
            message.ack()
        self.assertEqual(self.queue.describe().held_bytes, 0)

    def test_a_message_that_another_worker_had_is_not_delivered_after_its_acknowledgement(self):
        self.begin()
        add.delay(1, 2)
        with self.app.connection() as connection:
            queue = connection.SimpleQueue("celery")
            queue.consumer.qos(prefetch_count=1)
            message = queue.get(timeout=LIMIT_S)
            self.wait_for_counts(self.queue, waiting=0)
            self.end_leases()
            (elsewhere,) = self.queue.lease(LIMIT_S)
            with self.assertLogs("raftnet") as logs:
                message.ack()
                wait_until(lambda: logs.output, LIMIT_S, "the acknowledgement is refused")
            self.assertIn("may run again", logs.output[0])
            client.release(elsewhere)
            add.delay(3, 4)
            second = queue.get(timeout=LIMIT_S)
            self.assertEqual(second.payload[0], [3, 4])
            second.ack()
            wait_until_empty(self.queue)

    def test_a_reply_whose_queue_is_deleted_causes_no_warning(self):
        self.begin()
        ack = Client.ack

        def ack_after_the_deletion(*arguments):
            self.queue.purge(leased=True)
            return ack(*arguments)

        with (
            mock.patch.object(Client, "ack", ack_after_the_deletion),
            self.assertNoLogs("raftnet"),
            self.app.connection() as connection,
        ):
            queue = connection.SimpleQueue("celery", no_ack=True)
            queue.put("pong")
            self.assertEqual(queue.get(timeout=LIMIT_S).payload, "pong")

    def test_outside_a_worker_a_requeued_message_is_ready_at_once(self):
        self.begin()
        self.queue.configure(backoff="1h", backoff_max="1h")
        add.delay(1, 2)
        with self.app.connection() as connection:
            connection.SimpleQueue("celery").get_nowait().requeue()
        self.assertEqual(self.queue.describe().ready, 1)

    def test_a_copy_of_a_compressed_message_is_readable(self):
        self.begin()
        text = "x" * (1 << 20)
        with self.app.connection() as connection:
            queue = connection.SimpleQueue("celery")
            queue.put(text)
            original = queue.get_nowait()
            queue.put(original.payload[:3], headers=original.headers)
            self.assertEqual([original.payload, queue.get_nowait().payload], [text, "xxx"])

    def test_a_cancel_returns_undelivered_messages_at_once(self):
        self.begin()
        group(echo.s(number) for number in range(3)).delay()
        with self.app.connection() as connection:
            with connection.Consumer(shop.QUEUES[0], on_message=lambda message: message.ack()):
                connection.drain_events(timeout=LIMIT_S)
            self.wait_for_counts(self.queue, ready=2, leased=0, waiting=0)
            with self.assertRaises(socket.timeout):
                connection.drain_events(timeout=0)

    def test_backlogs_take_turns(self):
        self.begin()
        for name in ("celery", "other"):
            group(echo.s(name) for _ in range(20)).apply_async(queue=name)
        order = []

        def on_message(message):
            order.append(message.payload[0][0])
            message.ack()

        with (
            self.app.connection() as connection,
            connection.Consumer(shop.QUEUES[:2], on_message=on_message, prefetch_count=1),
        ):
            while len(order) < 40:
                connection.drain_events(timeout=LIMIT_S)
        self.assertEqual(set(order[:20]), {"celery", "other"})

    def test_an_unbound_queue_gets_nothing(self):
        self.begin()
        with self.app.connection() as connection:
            queue = Queue("bound", Exchange("a/b", "topic"), "#")(connection)
            queue.declare()
            connection.Producer().publish("first", exchange="a/b")
            connection.Producer().publish("to another exchange", exchange="a")
            queue.queue_unbind()
            connection.Producer().publish("second", exchange="a/b")
            self.assertEqual(queue.purge(), 1)
            with self.assertRaisesRegex(OperationalError, "direct, topic or fanout"):
                Exchange("by headers", "headers")(connection).declare()

    def test_a_fork_leaves_its_parents_messages_alone(self):
        self.begin()
        add.delay(1, 2)
        with self.app.connection() as connection:
            message = connection.SimpleQueue("celery").get(timeout=LIMIT_S)
            pid = os.fork()
            if not pid:
                try:
                    connection.close()
                    add.apply_async((1, 2), queue="other")
                finally:
                    os._exit(0)
            os.waitpid(pid, 0)
            self.assertEqual(client.queue(self.prefix + "other").size().messages, 1)
            self.assertEqual(self.queue.describe().leased, 1)
            message.ack()
            wait_until_empty(self.queue)
            with self.assertRaises(socket.timeout):
                connection.drain_events(timeout=0)

    def test_remote_control_leaves_no_thread_behind(self):
        self.begin()
        threads = set(threading.enumerate())
        with self.app.connection() as connection:
            for _ in range(3):
                self.app.control.ping(timeout=0.01, connection=connection)
            wait_until(
                lambda: len(set(threading.enumerate()) - threads) <= 1,
                LIMIT_S,
                "only the thread that renews bindings is left",
            )
            self.assertLessEqual(len(connection.default_channel._keepers), 1)

    def test_an_error_in_a_thread_reaches_the_event_loop(self):
        self.begin()
        for owner, method in ((Client, "ack"), (LeaseKeeper, "hold")):
            add.delay(1, 2)
            with (
                mock.patch.object(owner, method, side_effect=MemoryError),
                self.app.connection() as connection,
                self.assertRaises(MemoryError),
            ):
                connection.SimpleQueue("celery").get(timeout=LIMIT_S).ack()
                connection.drain_events(timeout=LIMIT_S)

    def test_a_result_is_stored_without_details_that_do_not_fit(self):
        self.begin(result_extended=True, result_expires="3600")
        request = Context(id="large", args=["x" * (1 << 20)], kwargs={})
        self.app.backend.mark_as_done("large", 42, request)
        self.assertEqual(self.app.AsyncResult("large").get(0), 42)

    def test_a_full_queue_is_an_error(self):
        self.begin()
        self.queue.configure(max_messages=1)
        add.delay(1, 2)
        with self.assertRaisesRegex(OperationalError, "cannot publish: .*the queue is full"):
            add.delay(1, 2)

    def test_without_a_cluster_a_publish_fails_and_a_wait_times_out(self):
        url = f"raftnet://127.0.0.1:{free_ports(1)[0]}"
        with (
            Project(
                url,
                broker_transport_options={"timeout_s": 1, "max_retries": 0},
                task_publish_retry=False,
            ) as project,
            self.assertLogs("raftnet"),
        ):
            with self.assertRaisesRegex(OperationalError, "127.0.0.1"):
                add.delay(1, 2)
            with self.assertRaises(exceptions.TimeoutError):
                project.app.AsyncResult("any").get(0.1)
            with self.assertRaisesRegex(OperationalError, "cannot store a result"):
                project.app.backend.store_result("any", None, "SENT")


if __name__ == "__main__":
    unittest.main()
