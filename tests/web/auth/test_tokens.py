"""The web process of a cluster with a secret: it acts as its caller."""

import asyncio
import base64
import contextlib
import dataclasses
import http.client
import pathlib
import re
import shutil
import subprocess
import time
import unittest
from unittest import mock

from raftnet.client import AsyncClient, Client
from raftnet.client.core.endpoint import Endpoint
from raftnet.localcluster.processes import LocalCluster, free_ports, wait_until
from raftnet.security.credentials import Credential, read_url
from raftnet.web.api import rights
from raftnet.web.api.routes import Router
from raftnet.web.api.table import ROUTES
from raftnet.web.auth import callers, tokenwatch
from raftnet.web.auth.callers import Callers
from raftnet.web.auth.tokenheader import token_of
from raftnet.web.dashboard.routes import ROUTES as PAGE_ROUTES
from raftnet.web.http.heads import read_head
from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem, Request
from raftnet.web.service import Service
from raftnet.wire.auth import ROOT_GRANT
from tests.support import timelimits
from tests.support.secretfiles import secret, secret_file
from tests.web.api.asking import LIMIT_S
from tests.web.secured import Secured

ENDED_S = 2.0  # after a revocation
WEB = None


def setUpModule():
    global WEB
    WEB = unittest.enterModuleContext(Secured(1))


def tearDownModule():
    """Check that no token was written anywhere."""
    written = b"".join(
        path.read_bytes()
        for path in pathlib.Path(WEB.cluster.directory).rglob("*")
        if path.is_file()
    )
    assert b"self-signed" in written and "Traceback" not in WEB.log(), WEB.log()
    assert not [token for token in WEB.tokens if token[-32:].encode() in written]


def basic(text):
    return "Basic " + base64.b64encode(text.encode()).decode()


def mistyped(token):
    return token[:-1] + ("1" if token[-1] == "0" else "0")


class Header(unittest.TestCase):
    TOKEN = "shop." + "0123456789abcdef" * 3

    def test_forms_that_are_read(self):
        token = self.TOKEN
        url = f"raftnet://{token}@a:1,b:2/{'0' * 32}"
        for value in (
            f"Bearer {token}",
            f"bearer \t {token}",
            f'BEARER "{token}"',
            f"Bearer {url}",
            basic(f":{token}"),
            basic(f"zoë:{token}\r\n"),
            basic(f"me: {url}"),
        ):
            self.assertEqual(token_of(Request("GET", "/", "", {"authorization": value})), token)

    def test_no_error_shows_the_token(self):
        token = self.TOKEN
        for value in (
            "",
            "Bearer",
            token,
            f"Token {token}",
            f"Bearer {token[:-1]}",
            "Basic \xff",
            f"Bearer {token}, Bearer {token}",
            f"Basic {token}",
            basic(f"{token}:"),
            f"Bearer \xff{token}",
            f"Bearer raftnet://{token}@{token}/",
        ):
            with self.subTest(value), self.assertRaises(Problem) as raised:
                token_of(Request("GET", "/", "", {"authorization": value}))
            self.assertEqual(raised.exception.status, 401)
            self.assertNotIn("0123", str(raised.exception))
        for line in (f"Authorization Bearer {token}", f"Authorization: Bearer\r\n {token}"):
            with self.assertRaises(Problem) as raised:
                read_head(f"GET / HTTP/1.1\r\n{line}\r\n\r\n".encode(), Limits())
            self.assertNotIn("89ab", str(raised.exception))


class Routes(unittest.TestCase):
    def test_every_route_has_a_rule(self):
        names = {f"{route.method} {route.path}" for route in (*ROUTES, *PAGE_ROUTES)}
        self.assertEqual(
            {rights.PAGE if name.startswith(rights.PAGE) else name for name in names},
            {*rights.RULES, f"GET {rights.HEALTH}"},
        )
        self.assertRaises(Problem, rights.check, ROOT_GRANT, "GET", "/new")

    def test_every_route_as_every_caller(self):
        tokens = {
            "none": None,
            "read": WEB.token("r", "read"),
            "admin": WEB.token("a", "admin"),
            "write": WEB.token("w"),
            "prefixed": WEB.token("p", "write", "shop."),
        }
        tokens["wrong"] = mistyped(tokens["admin"])
        for route in (*ROUTES, *PAGE_ROUTES):
            first = route.words[0]
            if first == "cluster":
                allowed = {"admin"}
            elif first in ("", "page", "status", "metrics", "log"):
                allowed = {"read", "write", "admin"}
            else:
                allowed = {"write", "prefixed", "admin", *["read"] * (route.method == "GET")}
            parts = {"receipts": "999:1", "address": "no-port", "id": "1", "file": "app.js"}
            path = re.sub(
                r"\{(\w+)\*?\}", lambda part, parts=parts: parts.get(part[1], "shop.a"), route.path
            )
            body = {"/execute": '[{"delete": "shop.a"}]'}.get(
                route.path, ('{"max_messages": 9}' if route.body else None)
            )
            for name, token in tokens.items():
                with self.subTest(f"{route.method} {path} as {name}"):
                    answer = WEB.ask(token, route.method, path, body)
                    if first == "healthz":
                        self.assertEqual(answer[:2], (200, b"ok\n"))
                    elif name in ("none", "wrong"):
                        self.assertEqual(answer.status, 401)
                        self.assertIn(
                            "Bearer" if token else "Basic", answer.headers["WWW-Authenticate"]
                        )
                    elif name in allowed:
                        self.assertIn(answer.status, (200, 201, 204, 400, 404, 409, 410), answer)
                    else:
                        self.assertEqual((answer.status, answer.json["code"]), (403, "FORBIDDEN"))
                    self.assertFalse(token and token[-32:].encode() in answer.body)

    def test_the_nodes_enforce_the_prefix(self):
        token = WEB.token("inside", "write", "in.")
        WEB.root.queue("out.q").enqueue("hidden")
        WEB.root.kv_put("out.k", "hidden")
        for method, path, body in (
            ("POST", "/queues/out.q", "x"),
            ("POST", "/queues/out.q/take", None),
            ("GET", "/queues/out.q?peek", None),
            ("GET", "/kv/out.k", None),
            ("GET", f"/kv/out.k?node={WEB.cluster.addresses[0]}", None),
            ("GET", "/watch?key=out.k", None),
            ("GET", "/watch?queue=out.q", None),
            ("GET", "/watch?key=out.k&after=1", None),
            ("GET", "/watch?prefix=out.", None),
            ("POST", "/queues/out.q?lines", "a\nb\n"),
            ("POST", "/queues/out.q?group=g", "x"),
            ("GET", "/queues/out.q/jobs/1", None),
            ("PUT", "/queues/in.q/topics/out.t", None),
            ("PUT", "/queues/out.q/topics/in.t", None),
            ("PUT", "/queues/out.q/schedules/s?every=1", "x"),
            ("POST", "/queues/out.q/schedules/s/run", None),
            ("POST", "/execute", '[{"delete": "out.k"}]'),
        ):
            self.assertEqual(WEB.ask(token, method, path, body).status, 403, path)
        WEB.root.queue("out.q").subscribe("out.t")
        WEB.root.queue("out.q").schedule("s", "hidden", cron="0 0 29 2 *")
        for path in (
            "/queues",
            "/kv/",
            "/subscriptions",
            "/subscriptions?topic=out.t",
            "/schedules",
            "/schedules?queue=out.q",
        ):
            self.assertEqual(WEB.ask(token, "GET", path)[:2], (200, b""))
        with WEB.send(token, "GET", "/watch?prefix=").getresponse() as stream:
            WEB.root.kv_put("out.k", "still hidden")
            WEB.root.kv_put("in.k", "seen")
            self.assertIn(b"seen", next(line for line in stream if line.startswith(b"data")))

    def test_a_token_with_a_prefix_lists_its_own_subscriptions_and_schedules(self):
        token = WEB.token("listing", "write", "mine.")
        for path, body, listing in (
            ("topics/mine.t", None, "/subscriptions"),
            ("schedules/s?cron=0+0+29+2+*", "x", "/schedules"),
        ):
            self.assertEqual(WEB.ask(token, "PUT", f"/queues/mine.q/{path}", body).status, 201)
            for query in ("", "?queue=mine.q"):
                answer = WEB.ask(token, "GET", listing + query, accept="application/json")
                self.assertEqual([row["queue"] for row in answer.json], ["mine.q"])
        self.assertEqual(WEB.ask(token, "POST", "/queues/mine.q/schedules/s/run").status, 201)

    def test_the_prefix_applies_to_reject(self):
        token = WEB.token("rejecting", "write", "own.")
        for name in ("own.q", "foreign.q"):
            WEB.root.queue(name).enqueue("x")
        own, foreign = (WEB.root.queue(name).lease(600)[0] for name in ("own.q", "foreign.q"))
        self.assertEqual(WEB.ask(token, "POST", f"/reject/{foreign.receipt}").status, 410)
        for verb in ("reject", "release"):
            step = f'[{{"{verb}": "{foreign.receipt}"}}]'
            self.assertEqual(WEB.ask(token, "POST", "/execute", step).status, 409)
        self.assertEqual(foreign.ack().name, "DONE")
        for _ in range(2):
            answer = WEB.ask(token, "POST", f"/reject/{own.receipt}", idempotency_key="k")
            self.assertEqual(answer.status, 204)
        self.assertEqual(WEB.root.queue("own.q.dead").size().messages, 1)

    def test_a_prefix_allows_the_forms_of_requests_with_a_key(self):
        token = WEB.token("keyed", "write", "keyed.")
        steps = '[{"put": "keyed.k", "value": "v"}, {"enqueue": "keyed.q", "messages": ["x"]}]'
        for request in (("POST", "/execute", steps), ("PUT", "/queues/keyed.q", '{"ttl": 900}')):
            first, again = (WEB.ask(token, *request, idempotency_key="k") for _ in range(2))
            self.assertEqual((first.status, again.status, again.body), (200, 200, first.body))

    def test_a_read_token_lists_messages_but_changes_none(self):
        token, queue = WEB.token("looking", "read", "look."), WEB.root.queue("look.q")
        number = queue.enqueue("seen", delay_s=3600)
        for method, path in (
            ("POST", f"cancel?ids={number}"),
            ("POST", f"promote?ids={number}"),
            ("DELETE", f"messages/{number}"),
        ):
            self.assertEqual(WEB.ask(token, method, f"/queues/look.q/{path}").status, 403)
        (found,) = WEB.ask(token, "GET", "/queues/look.q/messages?find=see").json["messages"]
        self.assertEqual((found["id"], found["state"]), (number, "delayed"))

    def test_the_prefix_applies_to_single_messages(self):
        token = WEB.token("single", "write", "single.")
        own, foreign = WEB.root.queue("single.q"), WEB.root.queue("apart.q")
        own.configure(dead_letter="apart.q")
        dead = own.enqueue("hidden")
        own.lease(600)[0].reject("hidden")
        other = foreign.enqueue("hidden", delay_s=3600)

        def ask(method, path, body=None):
            answer = WEB.ask(token, method, path, body)
            self.assertNotIn(b"hidden", answer.body)
            return answer

        for path in (
            "apart.q/messages",
            "apart.q/messages?find=hid",
            "apart.q/messages?state=dead",
            "single.q/messages?state=dead",
            "single.q/messages?state=dead&find=hid",
        ):
            self.assertEqual(ask("GET", f"/queues/{path}").status, 403, path)
        page = ask("GET", "/queues/single.q/messages?find=hid").json
        self.assertEqual((page["messages"], page["counts"]["dead"]), ([], None))
        for number in (dead, other):
            for name, absent, failed in (("apart.q", 403, 403), ("single.q", 404, 409)):
                for method in ("GET", "DELETE"):
                    answer = ask(method, f"/queues/{name}/messages/{number}")
                    self.assertEqual(answer.status, absent)
                for verb in ("cancel", "promote"):
                    answer = ask("POST", f"/queues/{name}/{verb}?ids={number}")
                    self.assertEqual(answer.status, failed)
                    if failed == 409:
                        self.assertEqual(answer.json["outcomes"][0]["outcome"], "unknown")
                    step = f'[{{"{verb}": "{name}", "ids": [{number}]}}]'
                    self.assertEqual(ask("POST", "/execute", step).status, failed)
        self.assertEqual(
            [(each.id, each.state) for each in foreign.inspect(state="all")[1]],
            [(dead, "ready"), (other, "delayed")],
        )

    def test_1000_of_the_longest_ids_fit_in_a_request(self):
        ids = range(2**64 - 1000, 2**64)
        answer = WEB.ask(
            WEB.token("many"), "POST", f"/queues/many/cancel?ids={'%2C'.join(map(str, ids))}"
        )
        self.assertEqual([each["id"] for each in answer.json["outcomes"]], list(ids))

    def test_two_tokens_with_one_key_never_see_each_others_reply(self):
        one, other = WEB.token("one"), WEB.token("other")
        take = ("POST", "/queues/keyed/take?wait=20")
        waits = [WEB.send(token, *take, idempotency_key="k") for token in (one, other)]
        queue = WEB.root.queue("keyed")
        wait_until(lambda: queue.describe().waiting == 2, LIMIT_S, "both wait")
        queue.enqueue_batch(["a", "b", "c"])
        got = [wait.getresponse().read() for wait in waits]
        self.assertEqual(sorted(got), [b"a", b"b"])
        self.assertEqual(
            [WEB.ask(token, *take, idempotency_key="k").body for token in (one, other)], got
        )
        self.assertEqual(WEB.ask(WEB.token("third"), *take, idempotency_key="k").body, b"c")

    def test_the_token_is_checked_before_the_body(self):
        token = WEB.token("large")
        for given, status in (
            (None, 401),
            (mistyped(token), 401),
            (WEB.tokens[0], 403),
            (token, 100),
        ):
            connection = WEB.send(
                given, "POST", "/queues/large", content_length="1000000", expect="100-continue"
            )
            self.assertIn(b"HTTP/1.1 %d " % status, connection.sock.recv(1000))

    def test_a_preflight_needs_no_token_and_a_refusal_is_readable(self):
        origin = "http://localhost:3000"
        answer = WEB.ask(
            None,
            "OPTIONS",
            "/kv/a",
            origin=origin,
            access_control_request_method="GET",
            access_control_request_headers="authorization",
        )
        self.assertEqual(answer.headers["Access-Control-Allow-Headers"], "authorization")
        answer = WEB.ask(mistyped(WEB.tokens[0]), "GET", "/kv/a", origin=origin)
        self.assertEqual(
            (answer.status, answer.headers["Access-Control-Allow-Origin"]), (401, origin)
        )

    def test_openapi_has_the_schemes(self):
        found = WEB.ask(WEB.tokens[0], "GET", "/openapi.json").json
        self.assertEqual(set(found["components"]["securitySchemes"]), {"bearer", "basic"})
        self.assertEqual(
            [
                path
                for path, methods in found["paths"].items()
                for each in methods.values()
                if not each["security"]
            ],
            ["/healthz"],
        )

    @unittest.skipUnless(shutil.which("curl"), "the program curl is missing")
    def test_curl(self):
        def curl(path, *words):
            return subprocess.run(
                [
                    "curl",
                    "-sS",
                    "--noproxy",
                    "*",
                    "--cacert",
                    WEB.certificate,
                    *words,
                    WEB.url + path,
                ],
                capture_output=True,
                check=True,
                text=True,
                timeout=LIMIT_S,
            ).stdout

        token = WEB.token("curl")
        curl("/queues/curl", "-H", f"Authorization: Bearer {token}", "-d", "hello")
        self.assertEqual(curl("/queues/curl/take", "-u", f"me:{token}", "-X", "POST"), "hello")
        wait_until(lambda: not WEB.root.queue("curl").describe().leased, LIMIT_S, "the ack")
        self.assertEqual(WEB.root.queue("curl").size().messages, 0)
        self.assertIn("a token is required", curl("/status"))

    def streams(self, token):
        found = [
            WEB.send(token, "GET", path).getresponse()
            for path in ("/watch?prefix=a", "/page/stream")
        ]
        self.assertEqual([stream.status for stream in found], [200, 200])
        return found

    def assert_ended(self, token, streams):
        for stream in streams:
            with stream, contextlib.suppress(http.client.IncompleteRead):
                stream.read()
        for path in ("/", "/status", "/metrics", "/watch?prefix=a&after=1", "/kv/a"):
            self.assertEqual(WEB.ask(token, "GET", path).status, 401, path)

    def test_revoking_ends_streams_and_waits(self):
        token, queue = WEB.token("revoked"), WEB.root.queue("waited")
        streams = self.streams(token)
        waits = [
            WEB.send(token, "GET", "/kv/never?wait=600"),
            WEB.send(token, "POST", "/queues/waited/take?wait=600"),
            WEB.send(token, "POST", "/queues/waited/take?wait=600", idempotency_key="k"),
        ]
        wait_until(lambda: queue.describe().waiting == 2, LIMIT_S, "both wait")
        WEB.root.revoke_token("revoked")
        began = time.monotonic()
        for wait in waits:
            self.assertIn(wait.getresponse().status, (401, 503, 504))
        self.assert_ended(token, streams)
        timelimits.at_most(
            "HTTP streams and waits after revoke", time.monotonic() - began, ENDED_S, "s"
        )
        queue.enqueue("afterwards")
        self.assertEqual(queue.dequeue().text, "afterwards")


class Bounds(unittest.IsolatedAsyncioTestCase):
    """Callers in this process."""

    async def asyncSetUp(self):
        asyncio.get_running_loop().set_debug(False)

    async def callers(self, endpoint):
        await self.enterAsyncContext(asyncio.timeout(LIMIT_S))
        self.own = Service(await self.enterAsyncContext(AsyncClient(endpoint)))
        return await self.enterAsyncContext(Callers(self.own, Router(ROUTES)))

    async def assert_unavailable(self, found, token, text):
        with self.assertRaisesRegex(Problem, text) as raised:
            await found.check(token)
        self.assertEqual(raised.exception.status, 503)

    async def until(self, condition):
        while not condition():
            await asyncio.sleep(0.01)

    async def test_a_caller_has_nothing_but_its_own_token(self):
        found = await self.callers(WEB.cluster.endpoint)
        token = WEB.token("alone", "write", "alone.")
        service = (await found.check(token)).service
        self.assertEqual(
            service.client.endpoint,
            Endpoint(tuple(WEB.cluster.addresses), credentials=(Credential(secret().pin, token),)),
        )
        self.assertEqual(service.client.endpoint.secret_key, b"")
        for part in dataclasses.fields(service):
            if part.name not in ("requests", "page", "store", "shares"):
                self.assertIsNot(getattr(service, part.name), getattr(self.own, part.name))

    async def test_the_longest_idle_caller_gives_way(self):
        self.enterContext(mock.patch.object(callers, "CALLERS_MAX", 2))
        found = await self.callers(WEB.cluster.endpoint)
        tokens = [WEB.token(f"many{number}") for number in range(3)]
        busy, idle = await found.check(tokens[0]), await found.check(tokens[1])
        busy.requests.add(None)
        await idle.service.client.kv_get("a")
        (await found.check(tokens[2])).requests.add(None)
        self.assertEqual((busy.is_valid, idle.is_valid), (True, False))
        await self.until(lambda: idle.service.client._links is None)
        await self.assert_unavailable(found, tokens[1], "limit of 2 tokens")

    async def test_unknown_tokens_do_not_hold_up_known_ones(self):
        found = await self.callers(WEB.cluster.endpoint)
        known = await found.check(WEB.tokens[0])
        tried, settle, go = [], tokenwatch.TokenWatch.settle, asyncio.Event()

        async def held(watch):
            tried.append(watch)
            await go.wait()
            await settle(watch)

        with mock.patch.object(tokenwatch.TokenWatch, "settle", held):
            checks = asyncio.gather(*(found.check(f"x.{number % 12:048x}") for number in range(24)))
            await self.until(lambda: tried)
            self.assertIs(await found.check(WEB.tokens[0]), known)
            self.assertEqual(len(tried), 8)
            go.set()
            self.assertEqual((await checks, len(tried)), ([None] * 24, 12))
        self.assertFalse([watch for watch in tried if watch._tasks])

    async def test_a_node_that_is_down_is_not_redialled_by_all_tokens_at_once(self):
        dial = mock.AsyncMock(side_effect=ConnectionRefusedError)
        self.enterContext(mock.patch.multiple(tokenwatch, dial=dial, _REDIAL_S=LIMIT_S))
        redials = tokenwatch.Redials()
        for _ in range(50):
            watch = tokenwatch.TokenWatch(Endpoint(("a:1",)), redials)
            self.addCleanup(watch.close)
            await watch.settle()
        self.assertEqual(dial.await_count, 50 + 2)

    async def test_the_own_clock_ends_a_token_only_without_any_node(self):
        found = await self.callers(WEB.cluster.endpoint)
        token = WEB.token("brief", expires="1h")
        caller = await found.check(token)
        with mock.patch.object(tokenwatch, "time", mock.Mock(time=lambda: time.time() + 3601)):
            self.assertIs(found.known(token), caller)
            caller.watch.follow([f"127.0.0.1:{free_ports(1)[0]}"])
            self.assertIsNone(found.known(token))

    async def test_an_unreachable_cluster_or_a_wrong_pin_is_not_the_callers_fault(self):
        found = await self.callers(WEB.cluster.endpoint.at([f"127.0.0.1:{free_ports(1)[0]}"]))
        await self.assert_unavailable(found, WEB.tokens[0], "no node is reachable")
        with self.assertLogs("raftnet.web.auth.callers"):
            found = await self.callers(
                dataclasses.replace(WEB.cluster.endpoint, credentials=(secret("new").credential(),))
            )
            await self.assert_unavailable(found, WEB.tokens[0], "do not use the same secret")
            await self.until(lambda: "a different secret" in found.own_fault)

    async def test_with_two_secrets_tokens_of_either_work_until_the_old_one_goes(self):
        new, old = secret_file("new"), secret_file()
        cluster = self.enterContext(LocalCluster(1, secret=[new, old])).start()
        with Client(cluster.addresses, secret=old) as client:
            of_old = read_url(client.create_token("shop"))[1].token
        with Client(cluster.addresses, secret=new) as client:
            of_new = read_url(client.token_url("shop"))[1].token
        found = await self.callers(cluster.endpoint)
        for token in of_old, of_new:
            await (await found.check(token)).service.client.kv_put("a", "b")
        self.assertIsNone(await found.check(mistyped(of_old)))
        (node,) = cluster.nodes
        node.kill()
        self.assertIsNotNone(found.known(of_old))
        node.set_secret(new)
        node.start()
        await self.until(lambda: found.known(of_old) is None)
        self.assertIsNone(await found.check(of_old))
        self.assertIsNotNone(await found.check(of_new))


class OwnToken(unittest.TestCase):
    def test_the_status_shows_an_unfinished_round_and_the_health_check_does_not(self):
        with Secured(1) as web:
            (node,), token = web.cluster.nodes, web.token("caller")
            node.kill()
            node.set_secret(secret_file(), insecure=True)
            web.cluster.start()
            wait_until(
                lambda: b"without TLS" in web.ask(token, "GET", "/status").body,
                LIMIT_S,
                "/status tells",
            )
            self.assertEqual(web.ask(None, "GET", "/healthz").status, 200)

    def test_without_a_quorum_and_with_its_own_token_revoked(self):
        with Secured(2) as web:
            token = web.token("caller")
            web.root.revoke_token("web")
            wait_until(
                lambda: b"refuses the token" in web.ask(None, "GET", "/healthz").body,
                LIMIT_S,
                "/healthz tells",
            )
            self.assertEqual(web.ask(None, "GET", "/healthz").status, 503)
            self.assertEqual(web.ask(token, "PUT", "/kv/a", "b").status, 200)
            self.assertEqual(len(web.log().splitlines()[1:]), 1, web.log())
            self.assertIn("refuses the token of this web process", web.log())
            unused = web.token("unused", "read")
            web.root.kv_put("a", "c")
            leader = web.root.leader_status().address
            next(node for node in web.cluster.nodes if node.address != leader).kill()
            self.assertEqual(web.ask(unused, "GET", "/metrics").status, 200)


if __name__ == "__main__":
    unittest.main()
