"""A program's write to a key that jobs would overwrite is refused, however it is sent."""

import asyncio
import json
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client, NoAnswerError, RefusedError
from raftnet.tasks import App, report, step
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.zatt import DistributedDict
from tests.support import forks
from tests.support.stores import WAIT_S, StoreCase, store_of
from tests.web.secured import Secured

RESERVED = (
    *(f"shop/{folder}/1" for folder in ("jobs", "django", "progress", "unstarted", "awaited")),
    *(f"shop/{folder}/1" for folder in ("steps", "events", "stop", "stopped")),
    "shop/steps/1/p0",
    "shop/events/1/paid\n",
    "shop/events/1/jobs/2",
    "shop/raftnet.history/" + 12 * "0",
    "shop/schedules",
)
ORDINARY = ("colour", "shop/jobs", "shop/jobs/baker", "shop/jobs/1/title", "/jobs/1", b"\xff/x")
WRITES = (
    lambda client, key: client.kv_put(key, "mine"),
    lambda client, key: client.kv_put(key.encode(), json=1),
    lambda client, key: client.kv_cas(key, None, "mine"),
    lambda client, key: client.execute([{"put": "other", "value": ""}, {"put": key, "value": ""}]),
    lambda client, key: client.lock(key).acquire(),
    lambda client, key: client.leadership(key).acquire(),
)


def setUpModule():
    forks.instead_of_starts()


def refusal(case, queue="shop"):
    return case.assertRaisesRegex(RefusedError, f"is reserved for the queue '{queue}'")


class InMemory(unittest.TestCase):
    def setUp(self):
        self.client = self.enterContext(MemoryClient())
        self.queue = self.client.queue("shop")

    def test_each_shape_is_refused_in_each_kind_of_write(self):
        self.queue.enqueue("m")
        for key in RESERVED:
            for write in (*WRITES, lambda client, key: client.kv.setdefault(key, "mine")):
                with self.subTest(key), refusal(self):
                    write(self.client, key)
        self.assertEqual(list(self.client.kv), [])

    def test_a_queue_is_in_use_with_any_message_or_with_settings(self):
        self.client.queue("delayed").enqueue("m", delay_s=60)
        self.client.queue("leased").enqueue("m")
        self.client.queue("leased").lease(60)
        self.client.queue("a/steps/1").configure(delivery_limit=3)
        for queue in "delayed", "leased", "a/steps/1":
            with refusal(self, queue):
                self.client.kv[f"{queue}/jobs/1"] = "mine"

    def test_only_a_key_of_that_shape_costs_a_request(self):
        self.queue.enqueue("m")
        with mock.patch.object(self.client, "_ask", wraps=self.client._ask) as ask:
            for key in ORDINARY:
                self.client.kv_put(key, "mine")
                self.client.execute([{"put": key, "value": "mine"}])
            self.assertEqual(ask.call_count, 0)
            self.client.execute([{"put": f"users/events/{n}", "value": "mine"} for n in (12, 13)])
            self.assertEqual(ask.call_count, 1)
        self.assertEqual(self.client.kv["users/events/12"], "mine")

    def test_the_check_leaves_the_index_for_a_watch_alone(self):
        self.client.kv_get("colour")
        index = self.client.read_index
        self.client.kv["colour"] = "blue"
        self.client.kv["users/events/12"] = "mine"
        self.assertEqual(self.client.read_index, index)

    def test_nothing_is_written_if_the_check_times_out(self):
        with (
            mock.patch.object(self.client, "_ask", side_effect=NoAnswerError("late", known=True)),
            self.assertRaisesRegex(NoAnswerError, "the write was not executed"),
        ):
            self.client.kv["users/events/12"] = "mine"
        self.assertEqual(list(self.client.kv), [])

    def test_an_earlier_key_can_be_read_and_deleted(self):
        self.client.kv["shop/progress/1"] = "mine"
        self.queue.enqueue("m")
        self.assertEqual(self.client.kv.pop("shop/progress/1"), "mine")


class OfAnApp(unittest.TestCase):
    def setUp(self):
        self.app = App("shop")

        @self.app.task(queue="shop/exports")
        def export():
            report(0.5)
            return step("rows", lambda: 7)

        self.export = export

    def test_the_keys_of_its_queues_are_refused_before_those_exist(self):
        with self.app.testing() as cluster:
            for queue in "shop", "shop/exports":
                with refusal(self, queue):
                    cluster.client.kv[f"{queue}/progress/1"] = "mine"
            self.app.client.kv["users/events/12"] = "mine"
            job = self.export.enqueue()
            cluster.run()
            self.assertEqual((job.result(), job.progress().value), (7, 0.5))

    def test_its_own_client_refuses_without_a_request(self):
        app = App("shop", "127.0.0.1:1")
        ask = self.enterContext(mock.patch.object(Client, "_ask"))
        send = self.enterContext(mock.patch.object(Client, "_send"))
        with refusal(self):
            app.client.kv["shop/schedules"] = "mine"
        self.assertEqual(ask.call_count + send.call_count, 0)


class OnShards(StoreCase):
    @classmethod
    def setUpClass(cls):
        cls.clusters = cls.enterClassContext(store_of(2))

    def setUp(self):
        super().setUp()
        self.client.queue("shop").configure(delivery_limit=3)
        self.put(2, "shop")

    def test_both_clients_and_the_command_line(self):
        async def write_each_way():
            async with AsyncClient(self.clusters[0].endpoint, WAIT_S) as client:
                for write in WRITES:
                    with refusal(self):
                        await write(client, "shop/jobs/1")
                await client.kv_put("users/events/12", "mine")

        asyncio.run(write_each_way())
        with refusal(self):
            self.client.kv["shop/jobs/1"] = "mine"
        self.fails(1, "is reserved for the queue 'shop'", "kv", "put", "shop/jobs/1", "mine")
        self.assertEqual(list(self.client.kv_list("shop/")), [])
        self.assertEqual(self.client.kv["users/events/12"], "mine")

    def test_a_resumed_put_gets_its_result_although_the_queue_exists_by_then(self):
        version = self.client.kv_put("late/jobs/1", "mine")
        token = self.client.resume_token
        self.operator.queue("late").enqueue("m")
        with Client(self.clusters[0].endpoint, WAIT_S, resume=token) as client:
            self.assertEqual(client.kv_put("late/jobs/1", "mine"), version)

    def test_the_dictionary_of_zatt(self):
        host, port = self.clusters[0].addresses[0].rsplit(":", 1)
        dictionary = DistributedDict(host, int(port))
        dictionary["events/12"] = "mine"
        self.client.queue("zatt").enqueue("m")
        with refusal(self, "zatt"):
            dictionary["jobs/1"] = "mine"


class WithTokens(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.web = cls.enterClassContext(Secured(1))
        cls.web.root.queue("shop").enqueue("m")

    def test_update_and_clear_stay_within_a_prefix(self):
        with Client(self.web.root.create_token("bulk", prefix="bulk/"), WAIT_S) as client:
            self.web.root.kv["not bulk"] = "kept"
            with self.assertRaisesRegex(RefusedError, "other.* is outside the token's prefix"):
                client.kv.update(dict.fromkeys(["bulk/a", "bulk/b", "other", "bulk/c"], ""))
            self.assertEqual(list(client.kv), ["bulk/a", "bulk/b"])
            client.kv.clear()
            self.assertEqual(list(client.kv), [])
            self.assertEqual(self.web.root.kv.pop("not bulk"), "kept")

    def test_a_token_that_may_not_read_the_queue_can_write(self):
        with Client(self.web.root.create_token("users", prefix="users/"), WAIT_S) as client:
            client.kv["users/events/12"] = "mine"
            self.assertEqual(client.kv["users/events/12"], "mine")
            with self.assertRaisesRegex(RefusedError, "outside the token's prefix"):
                client.kv["shop/jobs/1"] = "mine"

    def test_http(self):
        token = self.web.token("shop", prefix="shop")
        for headers in {}, {"Idempotency_Key": "k"}:
            for key, status in ("shop/jobs/1", 400), ("shop/users/events/12", 200):
                transaction = json.dumps([{"put": key, "value": "mine"}])
                for request in ("PUT", f"/kv/{key}", "mine"), ("POST", "/execute", transaction):
                    answer = self.web.ask(token, *request, **headers)
                    self.assertEqual(answer.status, status, answer.body)
                    self.assertEqual(b"is reserved" in answer.body, status == 400)
        self.assertNotIn("shop/jobs/1", self.web.root.kv)


if __name__ == "__main__":
    unittest.main()
