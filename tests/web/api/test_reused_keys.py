"""An Idempotency-Key that is used again for a different request.
tests/cluster/upgrade/long_repeats.py has all routes, with real processes."""

import itertools
import json

from raftnet.client.values.statuses import TOO_OLD_MEANING
from raftnet.config import WireConfig
from raftnet.web import idempotency
from raftnet.web.api.api import Api
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.http.messages import Request
from raftnet.web.service import Service
from raftnet.wire import commands, queuecommands, requests
from tests.web.api.asking import ApiCase

PUT = {"put": "k", "value": "v"}


def enqueue(count, **options):
    return {"enqueue": "q", "messages": ["m"] * count} | options


class ReusedKeysTest(ApiCase):
    async def asyncSetUp(self):
        await super().asyncSetUp()
        self.keys = map(str, itertools.count())

    async def check_refused(self, first, second, method="POST", headers=({}, {})):
        """The second (target, body) changes nothing, also at another web process, and the first
        keeps its response."""
        key = next(self.keys)
        first_headers, second_headers = (each | {"idempotency_key": key} for each in headers)
        response = await self.ask(method, *first, **first_headers)
        self.assertLess(response.status, 300, response)
        before = self.cluster.messages(b"q"), self.cluster.machine.executor.kv.version
        for api in (self.api, Api(Service(self.client), Router(ROUTES))):
            self.api = api
            refusal = await self.ask(method, *second, **second_headers)
            self.assertEqual(refusal.status, 422, (first, second, refusal))
            self.assertRegex(refusal.detail, r"\Athis Idempotency-Key was used .* a new key\Z")
            self.assertEqual(await self.ask(method, *first, **first_headers), response)
        self.assertEqual(
            (self.cluster.messages(b"q"), self.cluster.machine.executor.kv.version), before
        )

    async def test_any_other_body_or_parameter(self):
        for second in (
            ("/queues/q?priority=1", "shipped 17"),
            ("/queues/q?priority=1", "paid 18"),
            ("/queues/q?priority=1", ""),
            ("/queues/q?priority=2", "paid 17"),
            ("/queues/q?priority=1&delay=5", "paid 17"),
            ("/queues/q", "paid 17"),
        ):
            await self.check_refused(("/queues/q?priority=1", "paid 17"), second)

    async def test_other_headers_with_an_effect(self):
        put, post = ("/kv/k", "v"), ("/queues/q?lines", "\xe4\n")
        await self.check_refused(put, put, "PUT", ({}, {"if_none_match": "*"}))
        await self.check_refused(put, put, "PUT", ({}, {"if_match": '"1"'}))
        await self.check_refused(post, post, headers=({"group": "a"}, {"group": "b"}))
        latin = {"content_type": "text/plain; charset=latin-1"}
        await self.check_refused(post, post, headers=({}, latin))

    async def test_the_spelling_of_an_equal_request_does_not_count(self):
        first = await self.post("/queues/q?group=a+b&lines", "m", idempotency_key="k")
        again = await self.post(
            "/queues/%71?lines=&&group=%61%20b", "m", idempotency_key="k", user_agent="another"
        )
        self.assertEqual((first.status, again), (201, first))

    def test_the_digest_is_the_same_in_every_version(self):
        request = Request("PUT", "/kv/k", "ttl=1m&wait=2", {"if-match": '"3"'}, b"blue")
        self.assertEqual(f"{idempotency.digest_of(request):x}", "e29a8ebb4b92cace")

    async def test_a_cluster_that_is_not_upgraded_executes_nothing(self):
        self.cluster.machine.state_version = 6
        refusal = await self.post("/queues/q", "m", idempotency_key="k")
        self.assertEqual((refusal.status, self.cluster.messages(b"q")), (501, []))
        self.assertIn(TOO_OLD_MEANING, refusal.detail)
        self.cluster.machine.state_version = 7
        self.assertEqual((await self.post("/queues/q", "m", idempotency_key="k")).status, 201)

    async def test_another_number_of_messages(self):
        requests = [
            ("/queues/q", "a"),
            ("/queues/q?lines", "a\nb"),
            ("/queues/q?lines&priority=1", "a\nb\nc"),
            ("/queues/q?lines&group=g", "a\n" * 4),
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

    async def test_the_replies_that_the_last_release_has_stored(self):
        two = queuecommands.encode_enqueue_with(b"q", [b"m", b"m"])
        configure = queuecommands.encode_configure(b"q", {queuecommands.Setting.TTL_MS: 900_000})
        describe = queuecommands.encode_describe(b"q")
        for method, target, body, stored, expected in (
            ("POST", "/queues/q?lines", "m\nm", two, {"ids": [1, 2]}),
            (
                "POST",
                "/execute",
                json.dumps([enqueue(2)]),
                commands.encode_execute([two, describe]),
                [{"ids": [3, 4]}],
            ),
            (
                "PUT",
                "/queues/q",
                '{"ttl": 900}',
                commands.encode_execute([configure, describe]),
                {"ttl_ms": 900_000},
            ),
        ):
            session = idempotency.session_of(method, target.partition("?")[0], "k")
            with self.cluster.lock:
                self.cluster.apply(requests.encode_request(session, 1, 0, [stored]))
            found = await self.ask(
                method, target, body, idempotency_key="k", accept="application/json"
            )
            self.assertEqual(found.json, expected)
        self.assertEqual(len(self.cluster.messages(b"q")), 4)
        blank = await self.post("/queues/q?lines", "m\n\n", idempotency_key="k")
        self.assertEqual((blank.status, blank.body), (201, b"1\n"))
        longer = await self.post("/queues/q?lines", "m\nm\nm", idempotency_key="k")
        self.assertEqual(longer.status, 422)

    async def test_requests_at_the_limits_are_still_executed(self):
        count = 2090  # these lines just fit into one request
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
