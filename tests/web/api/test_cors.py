"""The headers that browsers and proxies need, with the guard in front and over real sockets."""

import unittest

from raftnet.web.auth.crosssite import Guard
from tests.web.api.asking import ApiCase
from tests.web.http.serving import serving

PAGE = "http://localhost:3000"
ALLOWED = "access-control-allow-origin"


class CorsTest(ApiCase):
    """Requests of a page on another port."""

    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.guard = Guard(True)

        def begin(head):
            self.guard.check(head)
            return self.api.begin(head)

        self.served = await self.enterAsyncContext(serving(begin))

    async def send(self, line, *headers, origin=PAGE, body=""):
        if origin:
            headers += (f"Origin: {origin}",)
        if body and not any("chunked" in header for header in headers):
            headers += (f"Content-Length: {len(body)}",)
        head = "\r\n".join((f"{line} HTTP/1.1", "Host: localhost:8080", *headers, "", body))
        return await self.served.ask(head.encode(), line.split()[0])

    async def test_the_page_can_read_a_message_and_its_headers(self):
        await self.post("/queues/jobs", "a")
        _, headers, body = await self.send("POST /queues/jobs/take")
        self.assertEqual((body, headers.get(ALLOWED), headers.get("vary")), (b"a", PAGE, "Origin"))
        self.assertEqual(headers["access-control-allow-credentials"], "true")
        self.assertLessEqual(
            {"Receipt", "ETag", "Message-Id", "Group", "Retry-After"},
            set(headers["access-control-expose-headers"].split(", ")),
        )
        _, headers, _ = await self.send("GET /queues", origin="")
        self.assertEqual((headers.get(ALLOWED), headers["vary"]), (None, "Origin"))

    async def test_the_page_can_read_errors(self):
        chunked = "Transfer-Encoding: chunked"
        for status, line, header, body in (
            (404, "GET /kv/absent", "Accept: */*", ""),
            (404, "GET /nothing", "A: b", ""),
            (405, "OPTIONS /kv/k", "A: b", ""),
            (400, "POST /queues/q?lins", chunked, ""),
            (413, "PUT /kv/k", "Content-Length: 9999999", ""),
            (413, "PUT /kv/k", chunked, "ffffff\r\n"),
            (400, "PUT /kv/k", chunked, "x\r\n"),
            (403, "GET /queues", "Sec-Fetch-Site: cross-site", ""),
        ):
            found, headers, _ = await self.send(line, header, body=body)
            self.assertEqual((found, headers.get(ALLOWED)), (status, PAGE), line)
        self.guard = Guard(True, is_read_only=True)
        status, headers, _ = await self.send("POST /queues/jobs/take")
        self.assertEqual((status, headers.get(ALLOWED)), (403, PAGE))

    async def test_a_preflight(self):
        status, headers, _ = await self.send(
            "OPTIONS /kv/k",
            "Access-Control-Request-Method: PUT",
            "Access-Control-Request-Headers: idempotency-key,if-match",
        )
        self.assertEqual((status, headers.get(ALLOWED)), (204, PAGE))
        self.assertEqual(headers["access-control-allow-methods"], "PUT")
        self.assertEqual(headers["access-control-allow-headers"], "idempotency-key,if-match")

    async def test_other_pages_get_no_permission(self):
        for origin in ("http://example.com", "null", "http://localhost:1, http://example.com"):
            for line in ("OPTIONS /kv/k", "GET /queues", "GET /nothing"):
                status, headers, _ = await self.send(
                    line, "Access-Control-Request-Method: PUT", origin=origin
                )
                self.assertEqual((status, headers.get(ALLOWED)), (403, None), origin)

    async def test_no_message_is_removed_for_an_opaque_answer(self):
        opaque = ("Sec-Fetch-Mode: no-cors", "Sec-Fetch-Site: same-site")
        self.assertEqual((await self.send("POST /queues/jobs", *opaque, body="a"))[0], 201)
        for line, body, status in (
            ("POST /queues/jobs/take", "", 403),
            ("POST /execute", '[{"dequeue": "jobs"}]', 403),
            ("POST /execute", '[{"size": "jobs"}]', 200),
        ):
            self.assertEqual((await self.send(line, *opaque, body=body))[0], status, line)
        self.assertEqual(self.cluster.messages(b"jobs"), [b"a"])

    async def test_a_stream_is_readable_and_not_buffered_by_a_proxy(self):
        _, headers, _ = await self.send("HEAD /watch?queue=jobs")
        self.assertEqual((headers.get("x-accel-buffering"), headers.get(ALLOWED)), ("no", PAGE))


if __name__ == "__main__":
    unittest.main()
