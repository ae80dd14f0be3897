"""Tokens in the library, on three real nodes: from `create` to `revoke`."""

import asyncio
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from functools import partial

from raftnet.client import AsyncClient, Client, RefusedError
from raftnet.errors import ErrorCode, RaftnetError
from raftnet.localcluster.processes import LocalCluster
from tests.support import forks, timelimits
from tests.support.secretfiles import secret_file
from tests.support.steadyleader import STEADY_LEADER

setUpModule = forks.instead_of_starts

DEADLINE_S = 30


class TokensInUseTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(
            LocalCluster(arguments=STEADY_LEADER, secret=secret_file())
        )
        cls.cluster.start()
        cls.root = cls.enterClassContext(Client(cls.cluster.endpoint))

    def client(self, name, **rights):
        """Return a client with a new token, whose prefix is its name and a dot."""
        return self.enterContext(Client(self.root.create_token(name, prefix=f"{name}.", **rights)))

    def follower(self):
        leader = self.cluster.leader().address
        return next(address for address in self.cluster.addresses if address != leader)

    def assert_refused(self, code, function, *arguments):
        with self.assertRaises(RefusedError) as caught:
            function(*arguments)
        self.assertEqual(caught.exception.code, code, caught.exception)

    def test_a_token_works_at_once_at_a_follower(self):
        follower = self.follower()
        for number in range(5):
            self.assertEqual(self.client(f"status{number}").status(follower).address, follower)
            self.assertIsNone(self.client(f"read{number}").kv_get(f"read{number}.k", follower))
            self.client(f"write{number}").queue(f"write{number}.q").enqueue("m")

    def test_a_read_token_lists_messages_but_changes_none(self):
        number = self.root.queue("look.q").enqueue("seen", delay_s=3600)
        client = self.client("look", role="read")
        queue = client.queue("look.q")
        for verb in ("cancel", "promote"):
            self.assert_refused(ErrorCode.FORBIDDEN, getattr(queue, verb), number)
            self.assert_refused(
                ErrorCode.FORBIDDEN, client.execute, [{verb: "look.q", "ids": [number]}]
            )
        for query in ({"state": "delayed"}, {"id": number}, {"find": "see"}):
            self.assertEqual(
                [(each.id, each.state) for each in queue.inspect(**query)[1]], [(number, "delayed")]
            )
        self.assertEqual(queue.waiters(), [])

    def test_the_prefix_applies_to_single_messages(self):
        client = self.client("single")
        own, foreign = client.queue("single.q"), client.queue("apart.q")
        self.root.queue("single.q").configure(dead_letter="apart.q")
        dead = own.enqueue("hidden")
        own.lease(600)[0].reject("hidden")
        ids = [dead, self.root.queue("apart.q").enqueue("hidden", delay_s=3600)]
        kept = own.enqueue("kept")
        self.assert_refused(ErrorCode.FORBIDDEN, foreign.waiters)
        for query in ({"state": "delayed"}, {"find": "hid"}, {"id": ids[0]}, {"id": ids[1]}):
            self.assertEqual(own.inspect(**query)[1], [])
            for local in (None, self.follower()):
                self.assert_refused(
                    ErrorCode.FORBIDDEN, partial(foreign.inspect, **query), 10, local
                )
        first = {"cancel": "single.q", "ids": [kept]}
        for verb in ("cancel", "promote"):
            self.assert_refused(ErrorCode.FORBIDDEN, getattr(foreign, verb), ids)
            self.assertEqual(getattr(own, verb)(ids), dict.fromkeys(ids, "unknown"))
            self.assert_refused(
                ErrorCode.FORBIDDEN, client.execute, [first, {verb: "apart.q", "ids": ids[1:]}]
            )
            with self.assertRaisesRegex(RefusedError, "not in the queue"):
                client.execute([first, {verb: "single.q", "ids": ids[1:]}])
        self.assertEqual(own.cancel(kept), {kept: "cancelled"})
        _, left = self.root.queue("apart.q").inspect(state="all")
        self.assertEqual(
            {each.id: each.state for each in left}, dict(zip(ids, ("ready", "delayed")))
        )

    def test_the_prefix_applies_to_the_settings_in_a_transaction(self):
        client, reader = self.client("tune"), self.client("view", role="read")
        first = {"put": "tune.key", "value": "v"}
        for queue, dead in (("tune.q", "apart.dead"), ("apart.q", "tune.dead")):
            self.assert_refused(
                ErrorCode.FORBIDDEN,
                client.execute,
                [first, {"configure": queue, "settings": {"dead-letter": dead}}],
            )
        self.assert_refused(
            ErrorCode.FORBIDDEN, reader.execute, [{"configure": "view.q", "settings": {"ttl": 1}}]
        )
        self.assertIsNone(client.kv_get("tune.key"))
        self.assertFalse(client.queue("tune.q").describe().configured)
        client.execute([first, {"configure": "tune.q", "settings": {"dead-letter": "tune.dead"}}])
        self.assertEqual(client.queue("tune.q").describe().settings["dead_letter"], "tune.dead")

    def test_a_token_works_after_all_nodes_were_killed(self):
        with LocalCluster(secret=secret_file()) as cluster:
            cluster.start()
            with Client(cluster.endpoint) as root:
                url, revoked = root.create_token("kept"), root.create_token("revoked")
                root.kv_put("key", "value")
                root.revoke_token("revoked")
            cluster.kill()
            for node in cluster.nodes:
                node.start()
            with Client(url) as client, Client(revoked) as other:
                self.assertEqual(client.kv_get("key").text, "value")
                self.assert_refused(ErrorCode.UNAUTHENTICATED, other.kv_get, "key")

    def test_revoking_ends_a_wait_and_a_watch_at_a_follower(self):
        client, queue = self.client("gone"), self.root.queue("gone.q")
        watch = self.enterContext(client.watch(prefix="", local=self.follower()))
        self.root.kv_put("gone.key", "v")
        self.assertEqual(watch.take(DEADLINE_S).text, "v")
        with ThreadPoolExecutor() as threads:
            calls = [
                threads.submit(client.queue("gone.q").dequeue, DEADLINE_S),
                threads.submit(watch.take, DEADLINE_S),
            ]
            while not queue.describe().waiting:
                self.assertFalse(calls[0].done())
            began = time.monotonic()
            self.root.revoke_token("gone")
            queue.enqueue("later")
            errors = [call.exception() for call in calls]
        timelimits.at_most("a wait and a watch end after revoke", time.monotonic() - began, 2, "s")
        for error in errors:
            self.assertIsInstance(error, RaftnetError)
            self.assertIn("the token gone was revoked", str(error))
        self.assertEqual(queue.dequeue().text, "later")

    def test_expiry_ends_an_idle_watch(self):
        client = self.client("brief", expires=1)
        began = time.monotonic()
        with self.assertRaisesRegex(RefusedError, "the token brief has expired"):
            client.watch(prefix="").take(DEADLINE_S)
        timelimits.at_most(
            "a watch ends after its token expired", time.monotonic() - began - 1, 1, "s"
        )

    def test_a_forbidden_call_harms_no_other_call_in_its_request(self):
        url = self.root.create_token("tasks", prefix="tasks.")
        names = ["foreign.q" if number % 3 == 0 else "tasks.q" for number in range(300)]

        async def enqueue_all():
            async with AsyncClient(url) as client:
                calls = [client.queue(name).enqueue(str(at)) for at, name in enumerate(names)]
                return await asyncio.gather(*calls, return_exceptions=True)

        before = self.root.leader_status().last_index
        results = asyncio.run(enqueue_all())
        self.assertLess(self.root.leader_status().last_index - before, 100, "calls share requests")
        self.assertEqual(
            [getattr(result, "code", type(result)) for result in results],
            [int if name == "tasks.q" else ErrorCode.FORBIDDEN for name in names],
        )
        self.assertEqual(
            [message.text for message in self.root.queue("tasks.q").dequeue_many(300)],
            [str(number) for number in range(300) if number % 3],
        )
        self.assertEqual(self.root.queue("foreign.q").size().messages, 0)

    def test_a_pause_recognizes_a_topic_inside_a_prefix(self):
        client = self.client("press")
        news, mail = client.queue("press.news"), client.queue("press.mail")
        mail.subscribe("press.news")
        with self.assertRaisesRegex(RefusedError, "is a topic"):
            news.pause()
        news.subscribe("press.news")
        news.pause()
        self.assertTrue(news.describe().settings["paused"])

    def test_the_library_works_inside_a_prefix(self):
        client = self.client("shop")
        for name in ("a", "z"):
            self.root.queue(name).enqueue("m")
            self.root.kv_put(name, "v")
        jobs = client.queue("shop.jobs")
        jobs.configure(delivery_limit=1)
        jobs.enqueue_many(["one", "two", "three"])
        with client.lock("shop.lock") as lock, client.leadership("shop.leader"):
            for message in jobs.consume(wait_s=0):
                if message.text == "one":
                    client.execute(
                        [{"ack": message}, {"put": "shop.done", "value": "1"}],
                        when=[lock.condition],
                    )
                elif message.text == "two":
                    message.extend()
                    message.nack(0)
                else:
                    message.ack()
        self.assertEqual(client.queues(), [("shop.jobs", 0), ("shop.jobs.dead", 1)])
        self.assertEqual([key for key, *_ in client.kv_list()], [b"shop.done"])
        client.queue("shop.jobs.dead").redrive()
        self.assertEqual(jobs.dequeue().text, "two")
        for call in (
            client.lock("a").acquire,
            client.queue("a").size,
            lambda: client.kv_get("a"),
            lambda: client.execute([{"put": "a", "value": "1"}]),
            lambda: client.watch("a").take(DEADLINE_S),
            lambda: next(iter(client.queue("a").consume())),
            lambda: client.queue("a").enqueue_many(["m"] * 10),
        ):
            self.assert_refused(ErrorCode.FORBIDDEN, call)
        self.assertEqual(client.kv["shop.done"], "1")
