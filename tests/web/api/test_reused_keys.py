"""An Idempotency-Key that is used again for a different request. tests/upgrade/long_repeats.py has
all routes, with real processes."""

import itertools
import json
from unittest import mock

from raftnet.config import WireConfig
from raftnet.web import idempotency
from tests.web.api.asking import ApiCase

PUT = {"put": "k", "value": "v"}


def enqueue(count, **options):
    return {"enqueue": "q", "messages": ["m"] * count} | options


class ReusedKeysTest(ApiCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.keys = map(str, itertools.count())

    async def check_refused(self, first, second, method="POST"):
        """The second (target, body) changes nothing, and the first keeps its response."""
        key = next(self.keys)
        response = await self.ask(method, *first, idempotency_key=key)
        self.assertLess(response.status, 300, response)
        before = self.cluster.messages(b"q")
        refusal = await self.ask(method, *second, idempotency_key=key)
        self.assertEqual(refusal.status, 422, (first, second, refusal))
        self.assertRegex(refusal.detail, r"\Athis Idempotency-Key was used .* a new key\Z")
        self.assertEqual(await self.ask(method, *first, idempotency_key=key), response)
        self.assertEqual(self.cluster.messages(b"q"), before)

    async def test_another_number_of_messages(self):
        requests = [
            ("/queues/q", "a"),
            ("/queues/q?lines", "a\nb"),
            ("/queues/q?lines&priority=1", "a\nb\nc"),
            ("/queues/q?lines&group=g", "\n" * 4),
        ]
        for first, second in itertools.permutations(requests, 2):
            await self.check_refused(first, second)

    async def test_duplicates_are_not_reported_as_new_messages(self):
        await self.post("/queues/q?lines&dedup=d", "a\n")
        await self.post("/queues/other", "x")
        await self.check_refused(("/queues/q?lines&dedup=d", "a\nb"), ("/queues/q?lines", "a\nb"))

    async def test_an_enqueue_in_the_place_of_any_other_operation(self):
        await self.client.queue("held").enqueue_batch(["x"] * 50)

        async def others():
            receipts = [each.receipt for each in await self.client.queue("held").lease(600, 4)]
            return [
                PUT,
                {"get": "k"},
                {"delete": "k"},
                {"size": "q"},
                {"purge": "none"},
                {"ack": receipts},
                {"dequeue": "held"},
                {"peek": "none"},
                enqueue(3),
                {"lease": "held", "seconds": 600},
                {"configure": "c", "settings": {"ttl": 9}},
            ]

        for second in ([enqueue(1)], [enqueue(2, priority=1)], [enqueue(1), {"get": "k"}]):
            for other in await others():
                await self.check_refused(
                    ("/execute", json.dumps([other])), ("/execute", json.dumps(second))
                )

    async def test_another_number_of_receipts(self):
        await self.client.queue("held").enqueue_batch(["a", "b"])
        receipts = [each.receipt for each in await self.client.queue("held").lease(600, 2)]
        await self.check_refused(
            ("/execute", json.dumps([{"ack": receipts[:1]}])),
            ("/execute", json.dumps([{"ack": receipts}])),
        )

    async def test_a_take_of_one_message_does_not_drop_the_others(self):
        await self.client.queue("q").enqueue_batch(["a", "b", "c", "d"])
        for path in ("/queues/q/take", "/queues/q/lease"):
            await self.check_refused((f"{path}?count=2", None), (path, None))

    async def test_other_settings(self):
        bodies = ['{"ttl": 5, "dead-letter": "d"}', '{"max-leased": 3}', '{"paused": true}']
        for number, (first, second) in enumerate(itertools.permutations(bodies, 2)):
            await self.check_refused(
                (f"/queues/{number}", first), (f"/queues/{number}", second), "PUT"
            )

    async def test_replies_in_the_plain_form_are_accepted(self):
        for method, target, body in (
            ("POST", "/queues/q?lines", "a\nb"),
            ("POST", "/queues/q", "a"),
            ("POST", "/execute", json.dumps([PUT, enqueue(2)])),
            ("PUT", "/queues/q", '{"ttl": 900}'),
        ):
            key = next(self.keys)
            with mock.patch.object(idempotency, "checked_form", lambda command: command):
                first = await self.ask(method, target, body, idempotency_key=key)
            self.assertLess(first.status, 300)
            self.assertEqual(await self.ask(method, target, body, idempotency_key=key), first)
        self.assertEqual(len(self.cluster.messages(b"q")), 5)

    async def test_requests_at_the_limits_are_still_executed(self):
        count = 2090  # these lines fit in an ENQUEUE, but not in an ENQUEUE_WITH
        body = ("x" * 999 + "\n") * count
        for target, text, results in (
            ("/queues/q?lines", body, count),
            ("/execute", json.dumps([PUT] * 1000), 1000),
        ):
            first = await self.post(target, text, idempotency_key="k")
            found = first.json if target == "/execute" else first.body.split()
            self.assertEqual((first.status < 300, len(found)), (True, results))
            self.assertEqual(await self.post(target, text, idempotency_key="k"), first)
        self.assertLessEqual(max(map(len, self.cluster.bodies)), WireConfig().request_bytes_max)

    async def test_a_failed_operation_keeps_its_position(self):
        await self.client.queue("q").configure(max_messages=1)
        body = json.dumps({"when": [{"kv": "k", "absent": True}], "do": [PUT, enqueue(2)]})
        found = await self.post("/execute", body, idempotency_key="k")
        self.assertEqual((found.status, found.json["position"]), (409, 1), found)
