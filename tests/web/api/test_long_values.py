"""Long values in requests. long_largest_requests.py measures the times."""

import json
import threading
from unittest import mock

from raftnet.client.calls import execute
from tests.web.api.asking import ApiCase


class TestLongValues(ApiCase):
    async def test_an_error_quotes_only_the_start_of_a_value(self):
        long = "1" * 3_000
        twice = json.dumps({"\n" + long: 1})[1:-1]
        for method, target, body in (
            ("GET", f"/kv/k?wait={long}!", None),
            ("POST", f"/nack/{long}", "x"),
            ("POST", f"/queues/{long}", None),
            ("GET", "/kv/k?wait=9%0Ah", None),
            ("PUT", "/queues/q", json.dumps({long: 1})),
            ("PUT", "/queues/q", f"{{{twice}, {twice}}}"),
            ("POST", "/execute", json.dumps(dict.fromkeys(range(1_000)))),
        ):
            with self.subTest(target[:20]):
                answer = await self.ask(method, target, body)
                self.assertEqual(answer.status, 400)
                self.assertLess(len(answer.detail), 2_000)
                self.assertTrue(answer.detail.isprintable())

    async def test_deeply_nested_names_are_refused(self):
        for depth in range(900, 1_000, 4):
            name = '{"json":' * depth + "1" + "}" * depth
            body = f'[{{"configure": {name}, "settings": {{"dead_letter": {name}}}}}]'
            self.assertEqual((await self.post("/execute", body + " " * 70_000)).status, 400)

    async def test_lines_are_counted_before_they_get_ids(self):
        with mock.patch("raftnet.web.api.enqueueing._line_id") as line_id:
            answer = await self.post("/queues/q?lines&dedup=d", "\n" * 57_000, idempotency_key="k")
        self.assertEqual((answer.status, line_id.call_count), (413, 0))

    async def test_only_a_large_transaction_is_encoded_in_a_thread(self):
        threads, encode_list = [], execute.encode_list

        def encode(*arguments):
            threads.append(threading.current_thread())
            return encode_list(*arguments)

        with mock.patch.object(execute, "encode_list", encode):
            for value in ("v", "v" * 100_000):
                answer = await self.post("/execute", json.dumps([{"put": "k", "value": value}]))
                self.assertEqual(answer.status, 200)
        self.assertEqual([each is threading.current_thread() for each in threads], [True, False])
        self.assertEqual((await self.get("/kv/k")).body, value.encode())
