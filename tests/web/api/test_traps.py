"""What people type and programs send, and do not mean so."""

import gzip
import unittest

from raftnet.config import MachineConfig, WireConfig
from tests.web.api.asking import ApiCase

FORM = "application/x-www-form-urlencoded"


class TrapsTest(ApiCase):
    """Each gets an error that says what to do, and nothing is done."""

    async def refused(
        self,
        status: int,
        words: str,
        method: str,
        target: str,
        body: bytes | str | None = None,
        **headers: str,
    ) -> None:
        answer = await self.ask(method, target, body, **headers)
        self.assertEqual(answer.status, status, answer)
        self.assertEqual(answer.json["status"], status)
        self.assertIn(words, answer.detail)
        self.assertNotIn("\n", answer.detail)

    async def test_bodies(self) -> None:
        await self.refused(400, "POST /queues/jobs/take", "POST", "/queues/jobs")
        await self.refused(400, "send the value", "PUT", "/kv/k")
        await self.refused(400, "input is empty", "PUT", "/queues/jobs")
        await self.refused(
            400,
            "parameters in the query string",
            "POST",
            "/queues/jobs/take",
            "wait=10",
            content_type=FORM,
        )
        await self.refused(
            400, "--data-binary", "POST", "/queues/jobs?lines", "abc", content_type=FORM
        )
        await self.refused(400, "one message per line", "POST", "/queues/jobs?lines")
        self.assertEqual((await self.post("/queues/jobs", "", content_type=FORM)).status, 201)
        self.assertEqual(
            (await self.post("/queues/jobs", "a=b%20c", content_type=FORM)).status, 201
        )
        self.assertEqual(self.cluster.messages(b"jobs"), [b"", b"a=b%20c"])

    async def test_compressed_and_broken_text(self) -> None:
        packed = gzip.compress(b"a\nb\n", mtime=0)
        for target in ("/queues/jobs?lines", "/execute"):
            await self.refused(415, "uncompressed", "POST", target, packed, content_encoding="gzip")
        lines = "/queues/jobs?lines"
        for body in ("a\nb\n".encode("utf-16"), b"a\nw\xf6rld\n", b"a\rb\r"):
            await self.refused(400, "lines&raw; nothing was enqueued", "POST", lines, body)
        await self.refused(400, "line 2 is not utf-8", "POST", lines, b"a\n\xf6")
        await self.refused(400, "charset=", "POST", lines, b"\xf6")
        for charset in ("ansi?", "zlib", "punycode"):
            content_type = f"text/plain; charset={charset}"
            await self.refused(415, charset, "POST", lines, "a\n", content_type=content_type)
        await self.post("/queues/jobs?lines", "a\n", content_encoding="identity")
        await self.post("/queues/jobs", packed, content_encoding="gzip")
        self.assertEqual(self.cluster.messages(b"jobs"), [b"a", packed])

    async def test_names_are_limited_in_bytes_not_characters(self) -> None:
        for method, target, body, status in (
            ("POST", "/queues/{}", "a", 201),
            ("POST", "/queues/jobs?group={}", "a", 201),
            ("PUT", "/queues/jobs/schedules/{}?every=1h", "a", 201),
            ("POST", "/queues/jobs/schedules/{}/run", None, 201),
            ("GET", "/schedules?queue={}", None, 200),
            ("GET", "/kv/{}", None, 404),
        ):
            with self.subTest(target):
                answer = await self.ask(method, target.format("%C3%A9" * 127 + "e"), body)
                self.assertEqual(answer.status, status, answer)
                await self.refused(400, "255 bytes", method, target.format("%C3%A9" * 128), body)

    async def test_a_partial_upload(self) -> None:
        await self.put("/kv/k", "whole")
        for method, target in (("PUT", "/kv/k"), ("POST", "/queues/jobs")):
            await self.refused(
                400, "Content-Range", method, target, "le", content_range="bytes 3-4/5"
            )
        self.assertEqual((await self.get("/kv/k")).body, b"whole")
        self.assertEqual(self.cluster.messages(b"jobs"), [])

    async def test_paths(self) -> None:
        for method, path, words in (
            ("POST", "/queues//take", "/openapi.json"),
            ("POST", "/queues/", "a name is missing"),
            ("POST", "/queues/jobs/", "did you mean /queues/jobs?"),
            ("GET", "/kv", "did you mean /kv/?"),
            ("GET", "/queue/jobs", "/queues/jobs?"),
            ("POST", "/queues/jobs/taek", "/queues/jobs/take?"),
            ("GET", "/%2e%2e", "unknown path"),
            ("GET", "*", "unknown path"),
            ("GET", "//", "unknown path"),
        ):
            await self.refused(404, words, method, path)
        await self.refused(405, "accepts POST", "GET", "/queues/jobs/take")
        await self.refused(405, "a name is missing", "PUT", "/kv/", "a")
        answer = await self.ask("TRACE", "/kv/k")
        self.assertEqual(answer.headers["Allow"], "DELETE, GET, HEAD, PUT")
        self.assertEqual((await self.ask("HEAD", "/queues/jobs")).status, 200)

    async def test_queries(self) -> None:
        await self.refused(400, "did you mean priority?", "POST", "/queues/jobs?prioriti=7", "a")
        self.assertEqual((await self.get("/queues/jobs?utm_source=x")).status, 200)
        for query, words in (
            ("priority=8", "0 to 7"),
            ("priority=x", "0 to 7"),
            ("delay=soon", "10s, 5m"),
            ("delay=31d", "backoff is 30d"),
            ("delay=1&delay=2", "twice"),
            ("lines=maybe", "true"),
            ("dedup=", "dedup=order-17"),
            ("dedup=" + "x" * 256, "255"),
        ):
            await self.refused(400, words, "POST", f"/queues/jobs?{query}", "a")
        for target, words in (
            ("/queues/jobs/take?wait=2h", "per request is 1h"),
            ("/queues/jobs/lease?seconds=0", "between 1ms and 12h"),
            ("/extend/1:1?seconds=43200.0001", "between 1ms and 12h"),
            ("/queues/jobs/take?count=0", "1 to 10000"),
            ("/queues/jobs/take?count=1.5", "whole number"),
            ("/ack/1", "ID:DELIVERY"),
            ("/ack/x:y", "ID:DELIVERY"),
            ("/nack/1:1?delay=never", "10s, 5m"),
        ):
            await self.refused(400, words, "POST", target)
        answer = await self.post("/queues/jobs/take?wait=2h")
        self.assertEqual((answer.json["code"], answer.json["limit"]), ("LIMIT", "wait_ms_max"))
        self.assertEqual((await self.post("/queues/jobs/take?wait=0.125")).status, 204)
        self.assertEqual(self.cluster.messages(b"jobs"), [])

    async def test_settings(self) -> None:
        for document, words in (
            ("[]", "a JSON object"),
            ("{}", "a JSON object"),
            ('{"tll": 1}', "unknown setting"),
            ('{"ttl": 1, "ttl": 2}', "twice"),
            ('{"ttl": 1, "ttl_ms": 2}', "twice"),
            ('{"max_messages": -1}', "non-negative integer"),
            ('{"overflow": "drop"}', "'refuse'"),
            ('{"dead_letter": {}}', "must be a string"),
            ('{"max_messages": 1,}', "remove the comma"),
            ('{"ttl_ms": false}', "number of milliseconds"),
            ("mail ada", "to enqueue a message, use POST"),
        ):  # curl -T sends a PUT
            await self.refused(400, words, "PUT", "/queues/jobs", document)

    async def test_dead_letters_go_elsewhere(self) -> None:
        await self.refused(422, "a different queue", "PUT", "/queues/a", '{"dead_letter": "a"}')
        await self.refused(422, "a different queue", "POST", "/queues/a/redrive?to=a")

    async def test_sizes(self) -> None:
        most = WireConfig().message_bytes_max
        for target in ("/queues/jobs", "/kv/k"):
            answer = await self.ask("POST" if "q" in target else "PUT", target, b"x" * (most + 1))
            self.assertEqual((answer.status, answer.json["limit"]), (413, "message_bytes_max"))
        await self.refused(
            413, "line 2 is longer", "POST", "/queues/jobs?lines", b"a\n" + b"x" * (most + 1)
        )
        await self.refused(400, "1 to 255 bytes", "POST", f"/queues/{'x' * 256}", "a")
        self.assertEqual((await self.post("/queues/jobs?lines", b"x" * most + b"\ny")).status, 201)
        await self.refused(
            413,
            "request is too large",
            "POST",
            "/queues/jobs?lines",
            b"\n" * (most // 2 + 1),
            idempotency_key="x",
        )
        receipts = ",".join(["1:1"] * (MachineConfig().receipts_per_command_max + 1))
        await self.refused(400, "at most 10000 receipts", "POST", f"/ack/{receipts}")


if __name__ == "__main__":
    unittest.main()
