"""Messages and queues over HTTP."""

import asyncio
import itertools
import json
import threading
import unittest
from collections.abc import AsyncGenerator
from unittest import mock

from raftnet.client.aio.queue import AsyncQueue
from raftnet.errors import ErrorCode, NoAnswerError
from raftnet.web.api import answers, delivery, enqueueing
from raftnet.web.http.messages import Problem, json_line
from raftnet.wire import requests
from tests.support.fakenode import SILENT_AFTER, Refuse
from tests.web.api.asking import LIMIT_S, ApiCase

JSON = "application/json"


class MessagesTest(ApiCase):
    """In and out."""

    async def test_a_message_goes_in_and_comes_out(self) -> None:
        answer = await self.post("/queues/jobs", "hello")
        self.assertEqual((answer.status, answer.body), (201, b"1\n"))
        answer = await self.post("/queues/jobs/lease?seconds=100")
        self.assertEqual(
            (answer.status, answer.body, answer.headers["Receipt"]), (200, b"hello", "1:1")
        )
        self.assertEqual((await self.post("/queues/jobs/take")).status, 204)
        self.assertEqual((await self.post("/ack/1:1")).status, 204)
        answer = await self.post("/ack/1:1")
        self.assertEqual((answer.status, answer.json["code"]), (410, "STALE"))

    async def test_reject(self) -> None:
        await self.client.queue("jobs").enqueue_batch(["a", "b", "c"])
        await self.post("/queues/jobs/lease?count=3")
        self.assertEqual((await self.post("/reject/1:1?reason=no+%3Cb%3E")).status, 204)
        answer = await self.post("/reject/1:1,2:2")
        self.assertEqual(
            (answer.status, [each["outcome"] for each in answer.json["outcomes"]]),
            (410, ["stale", "dead_lettered"]),
        )
        self.assertEqual((await self.post("/reject/3")).status, 400)
        answer = await self.post("/execute", '[{"reject": "3:3", "reason": "step"}]')
        self.assertEqual(answer.json, [{"outcomes": ["dead_lettered"]}])
        _, dead = await self.client.queue("jobs.dead").inspect()
        self.assertEqual([each.history[-1].text for each in dead], [b"no <b>", b"", b"step"])

    async def test_a_response_that_does_not_arrive_uses_no_attempt(self) -> None:
        queue = self.client.queue("jobs")
        await queue.configure(delivery_limit=1)
        await queue.enqueue("a")
        for route in ("take", "lease"):
            self.assertEqual((await self.post(f"/queues/jobs/{route}", arrives=False)).body, b"a")
        self.assertEqual(
            [(each.text, each.deliveries) for each in await queue.lease(60)], [("a", 1)]
        )

    async def test_json(self) -> None:
        answer = await self.post("/queues/jobs", b"\xff", accept=JSON)
        self.assertEqual(answer.json, {"ids": [1]})
        await self.post("/queues/jobs", "b")
        answer = await self.get("/queues/jobs?peek")
        self.assertEqual(
            answer.json, [{"id": 1, "text": "\\xff", "base64": "/w=="}, {"id": 2, "text": "b"}]
        )
        answer = await self.post("/queues/jobs/lease?count=5")
        self.assertEqual(
            [(each["receipt"], each["deliveries"]) for each in answer.json],
            [("1:1", 1), ("2:2", 1)],
        )
        answer = await self.post("/ack/1:1,2:2")
        self.assertEqual(answer.status, 204)

    async def test_long_ones_in_json_hold_up_nobody(self) -> None:
        writers = set()

        def written(found: object) -> bytes:
            writers.add(threading.current_thread())
            return json_line(found)

        text = "\xf6" * 40_000  # pieces of it end within a letter
        for _ in range(2):
            await self.post("/queues/jobs", b"\xff" + text.encode())
        await self.put("/kv/k", b"\xff" + text.encode())
        with mock.patch.object(answers, "json_line", written):
            found = [
                (await self.get("/queues/jobs?peek")).json[1]["text"],
                (await self.post("/queues/jobs/take?count=2")).json[1]["text"],
                (await self.get("/kv/k", accept=JSON)).json["value"],
                (await self.post("/execute", '[{"get": "k"}]')).json[0]["value"],
            ]
        self.assertEqual(found, ["\\xff" + text] * 4)
        self.assertNotIn(threading.main_thread(), writers)

    async def test_whoever_hangs_up_loses_nothing(self) -> None:
        await self.post("/queues/jobs", "a")
        await self.post("/queues/jobs", "b")
        answer = await self.post("/queues/jobs/take", arrives=False)
        self.assertEqual(answer.body, b"a")
        answer = await self.post("/queues/jobs/lease", arrives=False)
        self.assertEqual(answer.body, b"a")
        answer = await self.post("/queues/jobs/take?count=2")
        self.assertEqual([each["text"] for each in answer.json], ["a", "b"])
        self.assertEqual((await self.get("/queues/jobs", accept=JSON)).json["leased"], 0)

    async def test_a_message_stays_as_it_was_if_a_waiting_take_is_cancelled(self) -> None:
        waiting = asyncio.create_task(self.post("/queues/jobs/take?wait=30s"))
        while not self.cluster.waits():
            await asyncio.sleep(0.001)
        queue = self.client.queue("jobs")
        enqueue = queue.enqueue_command(["a"], group="ada", keep_s=60)
        self.cluster.apply(requests.encode_request(requests.NO_SESSION, 1, 0, [enqueue]))
        waiting.cancel()
        await asyncio.wait([waiting])
        (message,) = await queue.lease(60, wait_s=30)
        self.assertEqual((message.id, message.group, message.deliveries), (1, "ada", 1))
        self.assertEqual(await queue.job(1).state(), "pending")

    async def test_a_wait(self) -> None:
        waiting = asyncio.create_task(self.post("/queues/jobs/take?wait=30s"))
        while not self.cluster.waits():
            await asyncio.sleep(0.001)
        await self.post("/queues/jobs", "late")
        self.assertEqual((await waiting).body, b"late")

    async def test_lines(self) -> None:
        answer = await self.post("/queues/jobs?lines", b"a\n\nb\r\nc")
        self.assertEqual((answer.status, answer.body), (201, b"1\n2\n3\n"))
        self.assertEqual(self.cluster.messages(b"jobs"), [b"a", b"b\r", b"c"])
        self.assertEqual((await self.post("/queues/jobs?lines=1", b"")).status, 200)

    async def test_blank_lines_are_skipped_unless_raw(self) -> None:
        body = b"\n a \n\n \t\n\n b\n\n "
        for place, (query, headers) in enumerate(
            itertools.product(("", "&dedup=d"), ({}, {"idempotency_key": "x"}))
        ):
            await self.post(f"/queues/{place}?lines{query}", body, **headers)
            self.assertEqual(self.cluster.messages(b"%d" % place), [b" a ", b" b"])
            await self.post(f"/queues/raw{place}?lines&raw{query}", body, **headers)
            self.assertEqual(self.cluster.messages(b"raw%d" % place), body.split(b"\n"))
            blank = await self.post(f"/queues/blank?lines{query}", b"\n \n", **headers)
            empty = await self.post(f"/queues/empty?lines{query}", b"", **headers)
            self.assertEqual((blank.status, blank.body), (empty.status, empty.body))

    async def test_blank_lines_count_in_errors_and_deduplication_ids(self) -> None:
        await self.post("/queues/q?lines&raw&dedup=d", "a\n\n\nb\n")
        await self.put("/queues/q", json.dumps({"max_messages": 5}))
        answer = await self.post("/queues/q?lines&dedup=d", "a\n\n\nb\n\nc\n \n\nd\n")
        self.assertEqual(answer.json["ids"], [1, 4, 5, None])
        self.assertIn("the first is line 9", answer.detail)

    async def test_lines_and_their_numbers_do_not_depend_on_the_blocks(self) -> None:
        for size in range(1, 9):
            with mock.patch.object(enqueueing, "_BLOCK_BYTES", size):
                await self.post(f"/queues/raw{size}?lines&raw", "a\n\n\nlong line\n\n")
                await self.put(f"/queues/{size}", json.dumps({"max_messages": 2}))
                answer = await self.post(f"/queues/{size}?lines", "\na\n \n\nlong line\n\nc")
            raw = self.cluster.messages(b"raw%d" % size)
            self.assertEqual(raw, [b"a", b"", b"", b"long line", b""])
            self.assertEqual(self.cluster.messages(b"%d" % size), [b"a", b"long line"])
            self.assertIn("the first is line 7", answer.detail)

    async def test_lines_as_editors_save_them(self) -> None:
        for place, (encoding, content_type, end) in enumerate(
            (
                ("utf-8", "text/plain", "\r\n"),
                ("utf-8-sig", "application/x-www-form-urlencoded", "\n"),
                ("utf-8-sig", "text/plain;charset=UTF-8", "\n"),
                ("utf-16", "text/plain; charset=utf-16", "\r\n"),
                ("latin-1", 'text/csv; header=absent; Charset="ISO-8859-1"', "\n"),
                ("cp1252", "text/plain; charset=windows-1252", "\r\n"),
            )
        ):
            body = f"größe{end}b{end}".encode(encoding)
            for name, headers in ((f"a{place}", {}), (f"b{place}", {"idempotency_key": "x"})):
                with self.subTest(encoding=encoding, headers=headers):
                    target = f"/queues/{name}?lines"
                    await self.post(target, body, content_type=content_type, **headers)
                    self.assertEqual(self.cluster.messages(name.encode()), ["größe".encode(), b"b"])

    async def test_raw_lines_keep_every_byte(self) -> None:
        self.assertEqual((await self.post("/queues/q?lines&raw", b"\xff\xfea\r\nb")).status, 201)
        self.assertEqual(self.cluster.messages(b"q"), [b"\xff\xfea\r", b"b"])

    async def test_lines_that_are_refused(self) -> None:
        await self.put("/queues/jobs", json.dumps({"max_messages": 2}))
        answer = await self.post("/queues/jobs?lines", "a\nb\nc\nd\n")
        self.assertEqual(
            (answer.status, answer.json["ids"], answer.json["code"]),
            (409, [1, 2, None, None], "FULL"),
        )
        self.assertIn("the first is line 3", answer.detail)

    async def test_lines_that_nobody_takes(self) -> None:
        self.node.script += [Refuse(ErrorCode.SESSION_LIMIT)]
        answer = await self.post("/queues/jobs?lines", "a\nb\n")
        self.assertEqual((answer.status, answer.json["ids"]), (503, []))
        self.assertIn("0 lines were enqueued", answer.detail)

    async def test_a_slow_client_keeps_what_it_takes(self) -> None:
        await self.post("/queues/jobs", "a")
        queue = self.client.queue("jobs")
        loop = asyncio.get_running_loop()
        real_time, skipped_s = loop.time, 0

        async def read_slowly() -> None:
            """The clocks of the web process and of the cluster jump by a second at a time."""
            nonlocal skipped_s
            while skipped_s < 2.5 * delivery.LEASE_S:
                skipped_s += 1
                with self.cluster.lock:
                    self.cluster._started -= 1
                now_ms, (lease,) = await queue.leases()
                self.assertGreater(lease.deadline_ms, now_ms)

        self.enterContext(mock.patch.object(loop, "time", lambda: real_time() + skipped_s))
        with self.assertNoLogs("raftnet"):
            answer = await self.post("/queues/jobs/take", read=read_slowly)
        self.assertEqual(answer.body, b"a")
        self.assertEqual((await self.get("/queues")).body, b"")

    async def test_the_same_lines_add_nothing(self) -> None:
        for headers in ({}, {}, {"idempotency_key": "x"}):
            answer = await self.post("/queues/jobs?lines&dedup=x", "a\na\n", **headers)
            self.assertEqual(answer.body, b"1\n2\n")

    async def test_the_same_id_adds_nothing(self) -> None:
        for status in (201, 200):
            answer = await self.post("/queues/jobs?dedup=x", "a")
            self.assertEqual((answer.status, answer.body), (status, b"1\n"))


class WholeQueuesTest(ApiCase):
    """Settings, lists, ends."""

    async def test_a_description_and_settings(self) -> None:
        answer = await self.put("/queues/jobs", '{"ttl": "1h", "backoff_ms": 250}')
        self.assertEqual(answer.json, {"ttl_ms": 3_600_000, "backoff_ms": 250})
        answer = await self.get("/queues/jobs")
        self.assertIn(b"\nttl\t3600\n", answer.body)
        found = (await self.get("/queues/jobs", accept=JSON)).json
        self.assertEqual((found["queue"], found["ready"]), ("jobs", 0))
        answer = await self.put("/queues/jobs", json.dumps(found["settings"]))
        self.assertEqual(answer.json, found["settings"])  # what is told can be said

    async def test_a_list_of_queues(self) -> None:
        for name in ("a", "a%2Fb%0A", "b", "%FF"):
            await self.post(f"/queues/{name}", "x")
        for query, names in (
            ("", "a a%2Fb%0A b %FF"),
            ("?search=b", "a%2Fb%0A b"),
            ("?prefix=a", "a a%2Fb%0A"),
            ("?after=a&limit=1", "a%2Fb%0A"),
            ("?prefix=%ff", "%FF"),
            ("?prefix=c", ""),
            ("?limit=2", "a a%2Fb%0A"),
        ):
            answer = await self.get(f"/queues{query}")
            self.assertEqual(
                answer.body.decode(), "".join(f"{name}\t1\n" for name in names.split()), query
            )
        self.assertEqual(
            (await self.get("/queues?after=b", accept=JSON)).json,
            [{"queue": "\\xff", "messages": 1, "queue_base64": "/w=="}],
        )

    async def test_a_topic_cannot_be_paused(self) -> None:
        await self.ask("PUT", "/queues/mail/topics/news")
        answer = await self.ask("PUT", "/queues/news", b'{"paused": true}')
        self.assertEqual((answer.status, answer.json["code"]), (409, "WRONG_STATE"))
        self.assertIn("pause its subscribers", answer.json["detail"])

    async def test_the_end_of_a_queue(self) -> None:
        self.assertEqual((await self.ask("DELETE", "/queues/jobs")).status, 404)
        await self.post("/queues/jobs", "a")
        answer = await self.ask("DELETE", "/queues/jobs")
        self.assertEqual((answer.status, answer.json["code"]), (409, "IN_USE"))
        answer = await self.ask("DELETE", "/queues/jobs/messages")
        self.assertEqual((answer.status, answer.headers["Removed"]), (204, "1"))
        self.assertEqual((await self.get("/queues")).body, b"")


class ErrorsTest(ApiCase):
    """What clients are told."""

    async def test_no_leader(self) -> None:
        self.node.script += [Refuse(ErrorCode.SESSION_LIMIT)]
        answer = await self.post("/queues/jobs", "a")
        self.assertEqual(
            (answer.status, answer.json["code"], answer.headers["Retry-After"]),
            (503, "SESSION_LIMIT", "1"),
        )

    async def test_a_message_that_did_not_come_can_be_asked_for_again(self) -> None:
        for how in ("take", "lease"):
            self.client.timeout_s = LIMIT_S
            await self.post("/queues/other", "x")  # connects, so the next one is sent at once
            self.client.timeout_s = 0.3
            self.node.script.append(SILENT_AFTER)
            answer = await self.post(f"/queues/jobs/{how}")
            self.assertEqual((answer.status, answer.headers["Retry-After"]), (503, "1"))
            self.assertIn("is redelivered when the lease expires", answer.detail)

    async def test_the_leader_is_lost_in_the_middle_of_a_list(self) -> None:
        async def pieces() -> AsyncGenerator[bytes]:
            for _ in range(5):
                yield b"x"
            raise NoAnswerError("nobody leads", True)

        body = (await answers.pieces(pieces(), "text/plain")).body
        assert not isinstance(body, bytes)
        with self.assertRaisesRegex(Problem, "nobody leads"):
            async for _ in body:
                pass

    async def test_a_fault_of_the_web_process_is_counted(self) -> None:
        with (
            mock.patch.object(AsyncQueue, "describe", side_effect=KeyError),
            self.assertRaises(KeyError),
        ):
            await self.get("/queues/jobs")
        self.assertEqual(self.api._service.requests["GET /queues/{queue}", 500], 1)


if __name__ == "__main__":
    unittest.main()
