"""Requests with an Idempotency-Key, through several web processes: here each is an Api with a
client of its own, on nodes that do what the test says."""

import asyncio
import json
import unittest
from typing import Any
from unittest import mock

from raftnet.client import AsyncClient
from raftnet.client.internal import idempotent
from raftnet.errors import ErrorCode
from raftnet.web import idempotency
from raftnet.web.api.api import Api
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Route, Router
from raftnet.web.api.table import ROUTES
from raftnet.web.http.messages import Problem, Request, Response
from raftnet.web.service import Service
from raftnet.wire import requests
from raftnet.wire.frames import Kind
from raftnet.wire.operations import Operation
from raftnet.wire.statistics import LIMITS, Statistics, Table, encode_statistics_reply
from tests.client.test_async_client import AsyncCase
from tests.support import fakenode
from tests.support.fakenode import Refuse
from tests.thorough import runs

_OPERATION_AT = requests.REQUEST_HEAD_BYTES + 4


async def _twice(call: Call) -> Response:
    await call.queue.enqueue("1")
    return Response(200, b"%d" % await call.queue.enqueue("2"))


class Web:
    """A web process."""

    def __init__(self, client: AsyncClient) -> None:
        self.service = Service(client)
        self.api = Api(
            self.service, Router((*ROUTES, Route("POST", "/twice/{queue}", _twice, "", {})))
        )

    async def ask(
        self, method: str, path: str, key: str | None, body: bytes = b"", none_match: str = ""
    ) -> Response:
        """The answer; with a key."""
        path, _, query = path.partition("?")
        headers = {"if-none-match": none_match} if none_match else {}
        if key is not None:
            headers[idempotency.HEADER] = key
        if body:
            headers["content-length"] = str(len(body))
        request = Request(method, path, query, headers, body)
        return await self.api.begin(request).answer(request)


def _problem(response: Response) -> dict[str, Any]:
    assert isinstance(response.body, bytes)
    return json.loads(response.body)


class OnceCase(AsyncCase):
    """Two web processes."""

    async def asyncSetUp(self) -> None:
        await super().asyncSetUp()
        self.enterContext(mock.patch.object(idempotent, "REPEAT_S", 0.05))
        self.web, self.other = Web(self.client), Web(self.new_client())

    def let_time_pass(self, seconds: float) -> None:
        """For the cluster."""
        with self.cluster.lock:
            self.cluster._started -= seconds
            self.cluster._pass_time()

    def has_limits(self, sessions: int, kept_bytes: int = 0) -> None:
        """What the leader tells from now on."""
        table = Table(
            LIMITS,
            ("used", "maximum"),
            [(b"sessions_max", (sessions, 100)), (b"kept_reply_bytes_max", (kept_bytes, 10_000))],
        )
        told = encode_statistics_reply(Statistics("", "", [table]))
        self.leader.handlers[Kind.STATISTICS] = lambda _: (Kind.STATISTICS_REPLY, told)


class RepeatedTest(OnceCase):
    """One after the other."""

    async def test_it_happens_once_and_gets_the_same_answer(self) -> None:
        for method, path, body in (
            ("POST", "/queues/default", b"a"),
            ("POST", "/queues/default/lease", b""),
            ("POST", "/queues/default/take", b""),
            ("PUT", "/kv/k", b"blue"),
            ("PUT", "/kv/other?ttl=900", b"red"),
            ("POST", "/execute", b'[{"put": "x", "value": "1"}]'),
        ):
            with self.subTest(path=path):
                before = len(self.cluster.entries)
                first = await self.web.ask(method, path, '"1"', body)
                state = self.cluster.machine.executor.next_message_id
                for web in (self.web, self.other, Web(self.new_client())):
                    again = await web.ask(method, path, "1", body)
                    self.assertEqual((again.status, again.body), (first.status, first.body))
                self.assertEqual(self.cluster.machine.executor.next_message_id, state)
                self.assertLessEqual(len(self.cluster.entries) - before, 1)

    async def test_nothing_came_and_a_refusal_are_kept_too(self) -> None:
        await self.client.kv_put("k", "1")
        put = "PUT", "/kv/k", "1", b"2", "*"
        self.assertEqual((await self.web.ask("POST", "/queues/default/take", "1")).status, 204)
        self.assertEqual((await self.web.ask(*put)).status, 412)
        await self.put("a")
        await self.client.kv_delete("k")
        self.assertEqual((await self.other.ask("POST", "/queues/default/take", "1")).status, 204)
        self.assertEqual((await self.other.ask(*put)).status, 412)
        self.assertEqual((await self.other.ask("PUT", "/kv/k", "2", b"2", "*")).status, 200)
        self.assertEqual(self.left(), ["a"])

    async def test_the_wait_and_how_the_path_is_written_make_no_other_request(self) -> None:
        await self.put("a", "b")
        found = [
            (await self.web.ask("POST", path, "1")).body
            for path in (
                "/queues/default/take",
                "/queues/default/take?wait=0",
                "/queues/%64efault/take",
            )
        ]
        self.assertEqual(found, [b"a"] * 3)
        self.assertEqual((await self.web.ask("POST", "/queues/default", "1", b"x")).body, b"3\n")

    async def test_another_request_under_the_key(self) -> None:
        await self.web.ask("POST", "/execute", "1", b'[{"put": "x", "value": "1"}]')
        answer = await self.other.ask("POST", "/execute", "1", b'[{"get": "x"}, {"get": "y"}]')
        self.assertEqual(answer.status, 422)

    async def test_every_fault_of_a_node_between(self) -> None:
        for number, how in enumerate(
            (
                fakenode.DROP_BEFORE,
                fakenode.DROP_AFTER,
                fakenode.DEAF,
                fakenode.SILENT_AFTER,
                Refuse(ErrorCode.BUSY),
            ),
            1,
        ):
            self.leader.script.append(how)
            answer = await self.web.ask("POST", "/queues/default", str(number), b"x")
            self.assertEqual(answer.body, b"%d\n" % number)
        self.assertEqual(len(self.left()), 5)

    async def test_an_unknown_outcome_is_told_and_found_out(self) -> None:
        await self.client.queue("other").size()  # connects, so the next one is sent at once
        self.client.timeout_s = 0.3
        self.leader.script.append(fakenode.DEAF)
        with mock.patch.object(idempotent, "REPEAT_S", 9.0):
            answer = await self.web.ask("POST", "/queues/default", "1", b"x")
        self.assertEqual((answer.status, _problem(answer)["outcome"]), (504, "unknown"))
        self.assertIn("the same Idempotency-Key", _problem(answer)["detail"])
        self.assertEqual((await self.other.ask("POST", "/queues/default", "1", b"x")).body, b"1\n")
        self.assertEqual(len(self.left()), 1)

    async def test_after_ten_minutes_it_does_not_happen_again(self) -> None:
        await self.other.ask("POST", "/queues/default", "1", b"x")
        await self.web.ask("POST", "/queues/default", "1", b"x")
        self.let_time_pass(601)
        for _ in range(2):
            answer = await self.web.ask("POST", "/queues/default", "1", b"x")
            self.assertEqual((answer.status, _problem(answer)["code"]), (410, "SESSION_EXPIRED"))
        self.assertEqual(len(self.left()), 1)


class AtOnceTest(OnceCase):
    """The same key at the same time."""

    async def test_the_second_joins_though_the_first_hangs_up(self) -> None:
        first = await self.waiting(self.web.ask("POST", "/queues/default/take?wait=30", "1"))
        second = asyncio.ensure_future(self.web.ask("POST", "/queues/default/take?wait=30", "1"))
        await self.cancel(first)
        await self.put("a", "b")
        self.assertEqual((await second).body, b"a")
        self.assertEqual(self.left(), ["b"])

    async def test_what_a_client_left_is_there_when_it_comes_back(self) -> None:
        await self.cancel(
            await self.waiting(self.web.ask("POST", "/queues/default/take?wait=30", "1"))
        )
        await self.put("a", "b")
        await self.until(lambda: not self.web.service.idempotency._under_way)
        for web in self.other, self.web:
            answer = await web.ask("POST", "/queues/default/take?wait=30", "1")
            self.assertEqual(answer.body, b"a")
        self.assertEqual(self.left(), ["b"])
        self.assertEqual(self.told, [])

    async def test_two_processes_both_get_the_answer(self) -> None:
        tasks = [await self.waiting(self.web.ask("POST", "/queues/default/take?wait=30", "1"))]
        tasks.append(
            asyncio.ensure_future(self.other.ask("POST", "/queues/default/take?wait=30", "1"))
        )
        sent = len(self.cluster.bodies)
        await self.until(lambda: len(self.cluster.bodies) >= sent + 3)  # both send it again
        await self.put("a", "b")
        self.assertEqual([answer.body for answer in await asyncio.gather(*tasks)], [b"a", b"a"])
        self.assertEqual(self.left(), ["b"])


class RoomTest(OnceCase):
    """Of the cluster, and of the process."""

    async def test_half_of_the_sessions_are_for_others(self) -> None:
        for number, limits in enumerate(((50, 0), (0, 5_000)), 1):
            self.has_limits(0)
            web = Web(self.new_client())
            first = await web.ask("POST", "/queues/default", f"a{number}", b"x")
            room = web.service.idempotency._rooms[0]
            await self.until(lambda room=room: room._limits)
            self.has_limits(*limits)
            with mock.patch.object(idempotency, "_LOOK_KEYS", 0):
                await web.ask("POST", "/queues/default", f"b{number}", b"x")
                await self.until(lambda room=room: not room._looking)
            answer = await web.ask("POST", "/queues/default", f"c{number}", b"x")
            self.assertEqual(answer.status, 503)
            self.assertEqual(answer.headers["Retry-After"], "10")
            self.assertIn("?dedup=", _problem(answer)["detail"])
            again = await web.ask("POST", "/queues/default", f"a{number}", b"x")
            self.assertEqual(again.body, first.body)
            self.assertEqual((await web.ask("POST", "/queues/default", None, b"x")).status, 201)
            self.assertEqual(len(self.left()), 3 * number)

    async def test_a_reply_that_another_process_got_needs_no_room(self) -> None:
        await self.other.ask("POST", "/queues/default", "1", b"x")
        self.has_limits(99)
        await self.web.ask("POST", "/queues/default", "2", b"x")
        await self.until(lambda: self.web.service.idempotency._rooms[0]._limits)
        self.assertEqual((await self.web.ask("POST", "/queues/default", "1", b"x")).body, b"1\n")
        self.assertEqual((await self.web.ask("POST", "/queues/default", "3", b"x")).status, 503)
        self.has_limits(0)
        with mock.patch.object(idempotency, "_LOOK_KEYS", 0):
            answer = await self.web.ask("POST", "/queues/default", "3", b"x")
        self.assertEqual(answer.body, b"3\n")

    async def test_what_is_known_of_keys_is_bounded(self) -> None:
        with mock.patch.object(idempotency, "SEEN_MAX", 5):
            for number in range(9):
                await self.web.ask("POST", "/queues/default", str(number), b"x")
        its = self.web.service.idempotency
        self.assertEqual((len(its._seen), its._under_way, its._under_way_bytes.total()), (5, {}, 0))
        with mock.patch.object(idempotency, "UNDER_WAY_BYTES_MAX", 10):
            task = await self.waiting(self.web.ask("POST", "/queues/other/take?wait=30", "1"))
            answer = await self.web.ask("POST", "/queues/default", "x", b"x")
            self.assertEqual(answer.status, 503)
            await self.client.queue("other").enqueue("a")
            await task

    async def test_a_key_takes_no_session_from_calls_without_one(self) -> None:
        for number in range(10):
            await self.web.ask("POST", "/queues/default", str(number), b"x")
            await self.web.ask("POST", "/queues/default", None, b"x")
        self.assertEqual(len(self.cluster.machine.sessions.by_id), 10 + 1)

    async def test_calls_without_a_key_share_few_sessions(self) -> None:
        async def call(number: int) -> None:
            task = asyncio.ensure_future(self.web.ask("POST", "/queues/default", None, b"x"))
            if number % 5 == 0:
                await asyncio.sleep(0)
                task.cancel()
            await asyncio.wait([task])

        for start in range(0, runs(400, 10_000), 50):
            await asyncio.gather(*[call(start + number) for number in range(50)])
        self.assertLessEqual(len(self.cluster.machine.sessions.by_id), 60)


class KeyTest(OnceCase):
    """The header, and what may be done with it."""

    def test_keys(self) -> None:
        for text, key in (
            ('"order-17"', "order-17"),
            ("order-17", "order-17"),
            ('"a b,c"', "a b,c"),
            (r'"a\"\\"', 'a"\\'),
            ("8e03-9c", "8e03-9c"),
            ("x" * 255, "x" * 255),
        ):
            self.assertEqual(idempotency.read_key(text), key)
        for text in (
            "",
            '""',
            '"',
            "a b",
            '"a" "b"',
            "a, b",
            '"a", "b"',
            '"a',
            "\xe4",
            '"\t"',
            "x" * 256,
            f'"{"x" * 256}"',
            r'"\a"',
        ):
            with self.subTest(text=text), self.assertRaisesRegex(Problem, "single key of 1 to"):
                idempotency.read_key(text)

    def test_the_session_is_the_same_in_every_version(self) -> None:
        # Two web processes of different versions run side by side in an upgrade.
        self.assertEqual(
            idempotency.session_of("POST", "/queues/a%2fb%7E/take", "order 17").hex(),
            "2eced4d51cb00a76e23ab2cf06301eb3",
        )

    async def test_a_broken_key_is_refused_and_a_get_ignores_it(self) -> None:
        self.assertEqual((await self.web.ask("POST", "/queues/default", '"a', b"x")).status, 400)
        self.assertEqual((await self.web.ask("GET", "/queues", '"a')).status, 200)
        self.assertEqual(self.left(), [])

    async def test_what_takes_more_than_one_command(self) -> None:
        await self.put("a")
        answer = await self.web.ask("DELETE", "/queues/default/messages", "1")
        self.assertEqual(answer.status, 400)
        self.assertIn("omit the key", _problem(answer)["detail"])
        self.assertEqual(self.left(), ["a"])
        self.assertEqual((await self.web.ask("POST", "/twice/default", "1")).status, 500)

    async def test_commands_have_one_form_for_ever(self) -> None:
        await self.web.ask("POST", "/queues/default/lease", "1")
        await self.web.ask("POST", "/execute", "1", b'[{"lease": "q", "seconds": 1}]')
        first, second = list(dict.fromkeys(self.cluster.bodies))[-2:]  # each may come again
        self.assertEqual(first[_OPERATION_AT], Operation.LEASE)
        self.assertNotIn(bytes((Operation.LEASE_WITH, 1)) + b"q", second)


if __name__ == "__main__":
    unittest.main()
