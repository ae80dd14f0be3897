"""Groups, limits, results, topics and schedules over HTTP, with a real node."""

import asyncio
import itertools
import json
import time
import unittest
from unittest import mock
from urllib.parse import quote_from_bytes, unquote_to_bytes

from raftnet.client.aio.link import JOB_WATCHES_MAX
from raftnet.client.values.results import RESULT_BYTES_MAX
from raftnet.web.api import answers, delivery
from tests.support.systems import needs_tcp_counts
from tests.thorough import only_thorough
from tests.web.api.asking import LIMIT_S, ApiCase
from tests.web.http.serving import serving
from tests.web.nodes import NodesCase, start_cluster

JSON = "application/json"
AWKWARD = "é名\r\nSet-Cookie: a=b\t%+&/ \0".encode() + b"\xff"
QUOTED = quote_from_bytes(AWKWARD, safe="")
NUMBERS = itertools.count()


def setUpModule():
    start_cluster(1)


class QueueCase(NodesCase):
    """A test with a queue of its own, whose name has a slash."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.name = f"shop/{next(NUMBERS)}"
        self.quoted = self.name.replace("/", "%2F")
        self.path = f"/queues/{self.quoted}"
        self.queue = self.client.queue(self.name)

    async def assert_refused(self, method, target, body, text, status=400):
        answer = await self.ask(method, target, body)
        self.assertEqual(answer.status, status, answer)
        self.assertIn(text, answer.detail)
        self.assertTrue(answer.detail.isprintable(), answer.detail)


class Events(QueueCase):
    async def test_the_first_event_of_a_name_is_stored(self):
        for headers in ({}, {"idempotency_key": '"hook"'}):
            id = await self.queue.enqueue("job")
            path = f"{self.path}/jobs/{id}/events/a%2F%C3%A9"
            self.assertEqual(
                [
                    (await self.ask("POST", path, body, **headers)).status
                    for body in (b'{"total": 1.10}', b"2")
                ],
                [204, 409],
            )
            self.assertEqual(
                (await self.client.kv_get(f"{self.name}/events/{id}/a/é")).value, b'{"total": 1.10}'
            )

    async def test_a_refused_event_changes_nothing(self):
        path = f"{self.path}/jobs/{await self.queue.enqueue('job')}/events/"
        for name, body, text in (
            ("a", b"", "or null"),
            ("a", b"{", "invalid JSON"),
            ("a", b"NaN", "float"),
            ("a", b"[" * 100_000, "more than 100 levels"),
            ("%FF", b"1", "event's name"),
            ("a" * 250, b"1", "event's name"),
        ):
            await self.assert_refused("POST", path + name, body, text)
        await self.queue.purge()
        await self.assert_refused("POST", path + "a", b"1", "not in this queue", 409)
        self.assertEqual(await self.client.kv_page(f"{self.name}/"), (False, []))


class Groups(QueueCase):
    async def test_every_kind_of_enqueue_takes_a_group_and_a_keep_time(self):
        ids = []
        for number, (query, key) in enumerate(
            itertools.product(("", "&lines", "&dedup={}", "&lines&dedup={}"), (False, True))
        ):
            target = f"{self.path}?group=g&keep=1h{query.format(number)}"
            headers = {"idempotency_key": f"k{number}"} if key else {}
            answer = await self.post(target, str(number), **headers)
            if key or "dedup" in query:
                again = await self.post(target, str(number) if key else "x", **headers)
                self.assertEqual(again.body, answer.body)
            ids.append(int(answer.body))
        step = {"enqueue": self.name, "messages": ["8"], "group": "g", "keep": "1h"}
        ids += (await self.post("/execute", json.dumps([step]))).json[0]["ids"]
        found = (await self.get(self.path, accept=JSON)).json
        self.assertEqual((found["ready"], found["behind"], found["groups"]), (1, 8, 1))
        self.assertIn(b"\nbehind\t8\n", (await self.get(self.path)).body)
        for number, job in enumerate(ids):
            self.assertEqual((await self.get(f"{self.path}/jobs/{job}")).status, 202)
            answer = await self.post(f"{self.path}/take")
            self.assertEqual((answer.body, answer.headers["Group"]), (b"%d" % number, "g"))
            self.assertEqual((await self.get(f"{self.path}/jobs/{job}"))[:2], (200, b""))

    async def test_an_enqueue_accepts_the_header_of_a_delivery(self):
        self.assertEqual((await self.post(self.path, "x", group="g" * 256)).status, 400)
        await self.post(self.path, "a", group=QUOTED)
        answer = await self.post(f"{self.path}/take")
        self.assertEqual(unquote_to_bytes(answer.headers["Group"]), AWKWARD)

    async def test_any_group_is_plain_ascii_in_the_header_and_exact_in_json(self):
        for verb in ("take", "lease"):
            await self.post(f"{self.path}?group={QUOTED}", "a")
            answer = await self.post(f"{self.path}/{verb}", accept=JSON)
            self.assertRegex(answer.headers["Group"], r"\A[!-~]+\Z")
            self.assertNotRegex(answer.headers["Group"], "[+&]")
            self.assertEqual(unquote_to_bytes(answer.headers["Group"]), AWKWARD)
            self.assertEqual(answer.json[0]["group"], AWKWARD.decode(errors="backslashreplace"))
            self.assertIn("group_base64", answer.json[0])
            await self.post(self.path, "b")
            answer = await self.post(f"{self.path}/{verb}", accept=JSON)
            self.assertFalse("Group" in answer.headers or "group" in answer.json[0])

    @only_thorough
    async def test_bad_options_store_nothing(self):
        for query, text in (
            ("group=", "group: "),
            ("group=" + "g" * 256, "255"),
            ("keep=soon", "keep: "),
            ("keep=-1", "keep: "),
        ):
            await self.assert_refused("POST", f"{self.path}?{query}", "a", text)
        for name, value in itertools.product(
            ("rate", "rate_per_day"), ("fast", "1/\n", -1, True, None, [], 1e-9, 10**400)
        ):
            await self.assert_refused("PUT", self.path, json.dumps({name: value}), "rate")
        found = await self.queue.describe()
        self.assertEqual((found.ready, found.configured), (0, False))


class TakeLoops(QueueCase):
    """A take never finds its group or its place held by an answer that the client has read."""

    async def drain(self, query, reconnects, closes=False, wait=""):
        self.enterContext(mock.patch.object(delivery, "_JOIN_S", 2 * LIMIT_S))
        self.enterContext(mock.patch.object(delivery, "_TCP_DELAY_S", LIMIT_S))
        await self.post(f"{self.path}?lines{query}", "0\n1\n2\n3\n4\n")
        found = []
        async with serving(self.api.begin) as served:
            peer = await served.connect()
            for number in range(6):
                target = f"{self.path}/take{wait if number < 5 else ''}"
                answer = await peer.ask(f"POST {target} HTTP/1.1\r\nHost: a\r\n\r\n".encode())
                found.append(answer[::2])
                if closes:
                    peer.writer.close()
                if reconnects:
                    peer = await served.connect()
        self.assertEqual(found, [*((200, b"%d" % number) for number in range(5)), (204, b"")])

    @needs_tcp_counts
    async def test_one_group(self):
        for reconnects, closes in ((False, False), (True, False), (True, True)):
            await self.drain("&group=g", reconnects, closes)
        await self.drain("&group=g", False, wait="?wait=3600")

    @needs_tcp_counts
    async def test_max_leased(self):
        await self.put(self.path, '{"max_leased": 1}')
        for reconnects, closes in ((False, False), (True, False), (True, True)):
            await self.drain("", reconnects, closes)

    async def test_an_answer_whose_arrival_is_not_known_yet(self):
        await self.post(f"{self.path}?lines&group=g", "a\nb\n")
        self.enterContext(mock.patch.object(delivery, "_TCP_DELAY_S", LIMIT_S))
        waits, settled, second = asyncio.Event(), delivery.Acks.settled, []

        async def noting(acks, **options):
            waits.set()
            await settled(acks, **options)

        async def take_again():
            second.append(asyncio.create_task(self.post(f"{self.path}/take")))
            second[0].add_done_callback(lambda _: waits.set())
            await waits.wait()

        with mock.patch.object(delivery.Acks, "settled", noting):
            await self.post(f"{self.path}/take", read=take_again)
            self.assertEqual((await second[0]).body, b"b")

    async def test_a_take_with_a_key_after_one_without(self):
        self.enterContext(mock.patch.object(delivery, "_JOIN_S", LIMIT_S))
        await self.put(self.path, '{"max_leased": 1}')
        await self.post(f"{self.path}?lines", "a\nb\n")
        await self.post(f"{self.path}/take")
        self.assertEqual((await self.post(f"{self.path}/take", idempotency_key="k")).body, b"b")


class Results(QueueCase):
    async def leased_job(self):
        """Return the path of a new job, and its receipt."""
        job = int((await self.post(f"{self.path}?keep=1h", "work")).body)
        return f"{self.path}/jobs/{job}", (await self.post(f"{self.path}/lease")).headers["Receipt"]

    async def test_a_result_is_served_like_the_value_of_a_key(self):
        for result in (b"<script>1</script>", b"a\nb\xff", b"", b"x" * 70_000):
            job, receipt = await self.leased_job()
            self.assertEqual((await self.get(f"{job}?wait=1ms"))[:2], (202, b"pending\n"))
            self.assertEqual((await self.post(f"/ack/{receipt}", result)).status, 204)
            self.assertEqual((await self.post(f"/ack/{receipt}", "too late")).status, 410)
            await self.put("/kv/same", result)
            expected = await self.get("/kv/same")
            del expected.headers["ETag"]
            self.assertEqual(await self.get(job), expected)
            self.assertEqual(
                (await self.get(job, accept=JSON)).json["result"],
                result.decode(errors="backslashreplace"),
            )

    async def test_a_pending_job_names_its_last_failure(self):
        job, receipt = await self.leased_job()
        await self.queue._client.nack(receipt, 0, "é\r\nX: 1")
        answer = await self.get(job)
        self.assertEqual(
            (answer.body, answer.headers["Progress"]),
            (b"pending\n", r"attempt 1 failed with '\xe9\r\nX: 1', and attempt 2 is ready"),
        )
        self.assertLessEqual(
            {"state": "pending", "attempt": 1, "reason": "é\r\nX: 1"}.items(),
            (await self.get(job, accept=JSON)).json.items(),
        )

    async def test_results_with_a_key_and_in_a_transaction(self):
        job, receipt = await self.leased_job()
        for _ in range(2):
            answer = await self.post(f"/ack/{receipt}", "once", idempotency_key="k")
            self.assertEqual(answer.status, 204)
        self.assertEqual((await self.get(job)).body, b"once")
        job, receipt = await self.leased_job()
        await self.post("/execute", f'[{{"ack": "{receipt}", "result": [1.5, "é"]}}]')
        self.assertEqual((await self.get(job)).body.replace(b" ", b""), '[1.5,"é"]'.encode())

    @only_thorough
    async def test_refused_results_leave_the_job_pending(self):
        job, receipt = await self.leased_job()
        await self.assert_refused("POST", f"/ack/{receipt},1:1", "x", "one job", 422)
        await self.assert_refused(
            "POST", f"/ack/{receipt}", b"x" * (RESULT_BYTES_MAX + 1), "too large", 413
        )
        self.assertEqual((await self.get(job, accept=JSON)).json["state"], "pending")
        await self.post(f"/ack/{receipt}", b"x" * RESULT_BYTES_MAX)
        self.assertEqual(len((await self.get(job)).body), RESULT_BYTES_MAX)

    async def test_failed_and_unknown_jobs(self):
        job, receipt = await self.leased_job()
        await self.post(f"/reject/{receipt}?reason=no%0Aluck")
        await self.assert_refused("GET", f"{job}?wait=1h", None, r"no\nluck", 409)
        self.assertEqual((await self.get(job)).json["reason"], "no\nluck")
        plain = int((await self.post(self.path, "no job")).body)
        receipt = (await self.post(f"{self.path}/lease")).headers["Receipt"]
        self.assertEqual((await self.post(f"/ack/{receipt}", "dropped")).status, 204)
        await self.assert_refused("GET", f"{self.path}/jobs/{plain}?wait=1h", None, "keep", 404)
        await self.assert_refused("GET", f"{self.path}/jobs/{plain}", None, "no stored result", 404)
        await self.assert_refused(
            "GET", f"/queues/{'q' * 255}/jobs/1", None, "229 bytes has no stored results", 404
        )
        for rest in ("0", "x", "%FF", "9" * 5000, "1?wait=2h"):
            await self.assert_refused("GET", f"{self.path}/jobs/{rest}", None, "")

    async def test_a_wait_ends_with_its_job_or_its_client(self):
        job, receipt = await self.leased_job()
        turns = self.client._for_this_loop.home.watch_turns

        async def until_watches(count):
            while turns._value != JOB_WATCHES_MAX - count:
                await asyncio.sleep(0.001)

        async with serving(self.api.begin) as served:
            peers = [await served.connect() for _ in range(3)]
            for peer in peers:
                peer.writer.write(f"GET {job}?wait=1h HTTP/1.1\r\nHost: a\r\n\r\n".encode())
            await until_watches(3)
            peers.pop().writer.close()
            await until_watches(2)
            await self.post(f"/ack/{receipt}", "42")
            for peer in peers:
                self.assertEqual((await peer.read_answer())[::2], (200, b"42"))


class Topics(QueueCase):
    async def statuses(self, method, target, body=None, **headers):
        return [(await self.ask(method, target, body, **headers)).status for _ in range(2)]

    async def test_subscribe_publish_and_unsubscribe(self):
        target = f"{self.path}/topics/{QUOTED}"
        self.assertEqual(await self.statuses("PUT", target), [201, 204])
        self.assertEqual(
            await self.statuses("PUT", f"{self.path}b/topics/{QUOTED}", idempotency_key="k"),
            [201, 201],
        )
        await self.post(f"/queues/{QUOTED}?group=g", "news")
        for path in (self.path, f"{self.path}b"):
            answer = await self.post(f"{path}/take")
            self.assertEqual((answer.body, answer.headers["Group"]), (b"news", "g"))
        await self.assert_refused("POST", f"/queues/{QUOTED}?keep=1", "job", "topic")
        line = (await self.get(f"/subscriptions?queue={self.quoted}")).body.removesuffix(b"\n")
        self.assertEqual(
            list(map(unquote_to_bytes, line.split(b"\t"))), [AWKWARD, self.name.encode()]
        )
        self.assertEqual(await self.statuses("DELETE", target), [204, 404])
        found = (await self.get(f"/subscriptions?topic={QUOTED}", accept=JSON)).json
        self.assertEqual([row["queue"] for row in found], [f"{self.name}b"])

    @only_thorough
    async def test_a_queue_with_messages_cannot_become_a_topic(self):
        await self.post(self.path, "a")
        await self.assert_refused("PUT", f"/queues/other/topics/{self.quoted}", None, "itself", 409)

    @only_thorough
    async def test_a_listing_of_several_pages(self):
        names = [f"{self.name}-{number}" for number in range(7)]
        await asyncio.gather(*[self.client.queue(name).subscribe(self.name) for name in names])
        target = f"/subscriptions?topic={self.quoted}"
        with mock.patch.object(answers, "_PAGE", 2):
            self.assertEqual(
                (await self.get(target, accept=JSON)).json,
                [{"topic": self.name, "queue": name} for name in names],
            )
            self.assertEqual((await self.get(target)).body.count(b"\n"), 7)


class Schedules(QueueCase):
    async def test_set_list_and_remove(self):
        target, listing = f"{self.path}/schedules/a%2Fb", f"/schedules?queue={self.quoted}"
        rule = "cron=*/5+2+29+feb+*&zone=UTC&group=g&priority=3&ttl=1m"
        for query, status in (("every=1000000000", 201), (rule, 201), (rule, 204)):
            self.assertEqual((await self.put(f"{target}?{query}", "m")).status, status)
        (found,) = (await self.get(listing, accept=JSON)).json
        self.assertEqual(
            found | {"next": 0},
            {
                "queue": self.name,
                "name": "a/b",
                "rule": "*/5 2 29 feb *",
                "zone": "UTC",
                "next": 0,
                "last": None,
                "group": "g",
                "priority": 3,
                "ttl_ms": 60_000,
            },
        )
        self.assertEqual(
            (await self.get(listing)).body.decode().split("\t")[:4],
            [self.quoted, "a%2Fb", "*/5 2 29 feb *", "UTC"],
        )
        for key, status in (("k", 204), ("k", 204), ("other", 404)):
            self.assertEqual((await self.ask("DELETE", target, idempotency_key=key)).status, status)

    @only_thorough
    async def test_a_tick_enqueues_the_body(self):
        await self.put(f"{self.path}/schedules/s?every=1&group=g", b"\xff {tick}")
        answer = await self.post(f"{self.path}/take?wait={LIMIT_S}")
        self.assertRegex(answer.body, rb"\A\xff \d{10}\Z")
        self.assertEqual(answer.headers["Group"], "g")
        await self.ask("DELETE", f"{self.path}/schedules/s")

    async def test_run_enqueues_what_a_tick_would_and_keeps_the_ticks(self):
        other = self.client.queue(f"{self.name}/copy")
        await other.subscribe(self.name)
        target = f"{self.path}/schedules/{QUOTED}"
        await self.put(f"{target}?cron=0+0+29+2+*&group=g&priority=3&ttl=1h", b"\xff{tick} {tick}")
        async with asyncio.timeout(LIMIT_S):
            while not (before := await self.client.schedules(self.name))[0].next:
                await asyncio.sleep(0.01)
        began = int(time.time())
        first, again = [await self.post(f"{target}/run", idempotency_key="k") for _ in "12"]
        self.assertEqual((first.status, first.body), (201, again.body))
        now_ms, (found,) = await other.inspect()
        self.assertIn(
            found.message, [b"\xff%d %d" % (now, now) for now in range(began, int(time.time()) + 1)]
        )
        self.assertEqual((found.priority, found.group), (3, b"g"))
        self.assertAlmostEqual(found.expires_ms - now_ms, 3_600_000, delta=600_000)
        self.assertEqual(await self.client.schedules(self.name), before)
        await other.configure(max_messages=1)
        self.assertIn("is full", (await self.post(f"{target}/run")).detail)
        await self.assert_refused("POST", f"{self.path}/schedules/s/run", None, "no schedule", 404)

    async def test_bad_schedules_store_nothing(self):
        target = f"{self.path}/schedules/s"
        for query, text in (
            ("", "exactly one"),
            ("every=1&cron=*+*+*+*+*", "exactly one"),
            ("every=0.5", "whole"),
            ("every=0", "whole"),
            ("every=often", "every: "),
            ("cron=*+*", "five"),
            ("cron=61+*+*+*+*", "61"),
            ("cron=0+0+30+feb+*", "never"),
            (f"cron={QUOTED}", "rule"),
            ("cron=", "rule"),
            ("every=1&group=", "group: "),
            (f"cron=*+*+*+*+*&zone={QUOTED}", "zone"),
            ("every=1&zone=UTC", "zone"),
        ):
            with self.subTest(query):
                await self.assert_refused("PUT", f"{target}?{query}", "m", text)
        await self.assert_refused("PUT", f"{target}?every=1", None, "no body")
        await self.assert_refused("PUT", f"{target}?every=1", "m" * 65_537, "65536", 413)
        self.assertEqual(await self.client.schedules(self.name), [])


class OldCluster(ApiCase):
    """A cluster below state version 4."""

    async def test_new_requests_say_to_upgrade_and_old_ones_work(self):
        self.cluster.machine.state_version = 3
        await self.post("/queues/q?lines", "a\nb\n")
        receipt = (await self.post("/queues/q/lease")).headers["Receipt"]
        for method, target, body in (
            ("POST", "/queues/q?group=g", "x"),
            ("POST", "/queues/q?keep=1&lines", "x\n"),
            ("POST", f"/ack/{receipt}", "result"),
            ("PUT", "/queues/q/topics/t", None),
            ("GET", "/subscriptions", None),
            ("POST", "/queues/q/schedules/s/run", None),
            ("PUT", "/queues/q/schedules/s?every=1", "x"),
            ("GET", "/schedules", None),
        ):
            with self.subTest(target):
                answer = await self.ask(method, target, body)
                self.assertEqual(answer.status, 501, answer)
                self.assertIn("upgrade", answer.detail)
        self.assertEqual((await self.post(f"/ack/{receipt}", "")).status, 204)
        self.assertEqual([(await self.post("/queues/q/take")).status for _ in range(2)], [200, 204])


if __name__ == "__main__":
    unittest.main()
