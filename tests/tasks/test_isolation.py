"""Inside `app.testing()`, no app reaches a real cluster."""

import asyncio
import contextlib
import contextvars
import unittest
from concurrent.futures import ThreadPoolExecutor

from raftnet.client import RaftnetError
from raftnet.tasks import App
from tests.support.stores import clusters_of
from tests.tasks.offline import no_connections


def new_app(name, servers=None):
    app = App(name, servers)
    return app, app.task(name=f"{name}_task")(lambda value: value)


class RealClusterTest(unittest.TestCase):
    def test_what_was_taken_before_the_test_is_refused_until_its_end(self):
        (real,) = self.enterContext(clusters_of(1))
        shop, _ = new_app("shop", real.endpoint)
        mailer, mail = new_app("mailer", real.endpoint)
        client = mailer.client
        self.addCleanup(client.close)
        queue = client.queue("audit")
        job = queue.submit("before")
        (message,) = queue.lease(600)  # so the queue has no ready message
        task_job = mail.enqueue("before")
        uses = {
            "enqueue": lambda: queue.enqueue("test"),
            "stream": lambda: list(queue.enqueue_stream(["test"])),
            "consume": lambda: list(client.queue("mailer").consume(wait_s=0)),
            "work": lambda: queue.work("json:loads", burst=True),
            "read": queue.size,
            "key": lambda: client.kv_put("key", "test"),
            "lock": client.lock("lock").acquire,
            "watch": lambda: client.watch("key"),
            "members": lambda: client.remove(real.addresses[0]),
            "snapshot": lambda: client.snapshot(),
            "job": job.cancel,
            "message": message.ack,
        }
        with shop.testing():
            with shop.testing():
                pass  # the end of an inner block allows nothing
            for name, use in uses.items():
                with self.subTest(name), self.assertRaisesRegex(RaftnetError, "use app.client in"):
                    use()
            self.assertFalse(task_job.cancel())
            mail.enqueue("test")

        self.assertEqual([queue.size().messages, client.queue("mailer").size().messages], [0, 1])
        self.assertEqual((list(client.kv_list("key")), task_job.state()), ([], "pending"))
        message.ack()
        self.assertEqual(job.state(), "done")


class OtherAppsTest(unittest.TestCase):
    def setUp(self):
        self.shop, self.order = new_app("shop")
        self.mailer, self.mail = new_app("mailer", "127.0.0.1:1")
        self.enterContext(no_connections())

    def test_the_calls_of_other_apps_are_queued_but_do_not_run(self):
        with self.shop.testing(eager=True) as cluster, ThreadPoolExecutor() as threads:
            _, late = new_app("late")
            self.mail.enqueue(1)
            asyncio.run(self.mail.aenqueue(2))
            threads.submit(contextvars.Context().run, self.mail.enqueue, 3).result()
            late.enqueue(4)
            with self.assertNoLogs("raftnet"):
                cluster.run("1h")
            expected = [*map(self.mail.bind, (1, 2, 3)), late.bind(4)]
            self.assertEqual((cluster.queued(), cluster.dead()), (expected, []))
            self.assertIs(self.mailer.client, cluster.client)
        self.assertFalse(self.mailer._task_set.connection.is_testing)

    def test_an_app_prefers_its_own_test_and_then_that_of_the_running_job(self):
        _, third = new_app("third")

        @self.shop.task
        async def check_out():
            await self.mail.aenqueue(1)
            await third.aenqueue(2)

        with self.shop.testing() as outer, self.mailer.testing() as inner:
            check_out.enqueue()
            outer.run()
            inner.run()
            self.assertEqual((outer.queued(), inner.done()), ([third.bind(2)], [self.mail.bind(1)]))

    def test_blocks_may_end_in_any_order_and_in_another_context(self):
        with contextlib.ExitStack() as first, contextlib.ExitStack() as second:
            contextvars.Context().run(first.enter_context, self.shop.testing())
            cluster = second.enter_context(self.shop.testing())
            first.close()
            self.assertIs(self.shop._task_set.connection, cluster)
        self.assertFalse(self.shop._task_set.connection.is_testing)

    def test_a_thread_of_a_fixture_uses_the_block_that_a_test_opens_later(self):
        with self.shop.testing():
            of_thread = contextvars.copy_context()
            with self.shop.testing() as inner:
                self.assertIs(of_thread.run(lambda: self.shop._task_set.connection), inner)

    def test_concurrent_tests_keep_their_calls_apart(self):
        async def test(number, barrier):
            with self.shop.testing() as cluster:
                await barrier.wait()
                self.order.enqueue(number)
                self.mail.enqueue(number)
                await barrier.wait()
                cluster.run()
                return cluster.done(), cluster.queued()

        async def both():
            barrier = asyncio.Barrier(2)
            return await asyncio.gather(test(1, barrier), test(2, barrier))

        with self.shop.testing():  # as a fixture would
            seen = asyncio.run(both())
        self.assertEqual(seen, [([self.order.bind(n)], [self.mail.bind(n)]) for n in (1, 2)])
