"""The observer, on nodes that are played in this process: whom it asks, and how often."""

import asyncio
import contextlib
import unittest
from collections import Counter
from unittest import mock

from raftnet.client.aio.connection import AsyncConnection
from raftnet.web.observer import contact, observer
from raftnet.web.observer.observer import Observer
from raftnet.wire.frames import Kind
from raftnet.wire.statistics import (
    ALL_QUEUES,
    NUMBERS,
    QUEUES,
    Statistics,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from tests.report.test_why import Play
from tests.support.fakenode import SILENT_AFTER, FakeNode
from tests.support.systems import HAS_PROC
from tests.web.api.asking import ApiCase

PAGES = 20


class ObserverTest(ApiCase):
    """Of a cluster of three."""

    def setUp(self) -> None:
        super().setUp()
        self.asked: Counter[str] = Counter()  # questions for numbers, by node
        self.enqueued = 0
        self.now = 100.0
        self.enterContext(mock.patch.object(observer, "clock", lambda: self.now))
        for node in (self.node, self.cluster.node(), self.cluster.node()):
            node.handlers[Kind.STATISTICS] = lambda body, node=node: self._numbers(node, body)

    def _numbers(self, node: FakeNode, body: bytes) -> tuple[int, bytes]:
        self.asked[node.address] += 1
        tables = [Table(NUMBERS, ("value",), [(b"starts", (1,)), (b"voted_for", (2**63,))])]
        if decode_statistics(body).limit:
            tables += [
                Table(QUEUES, ("ready", "enqueued"), [(b"jobs", (5, self.enqueued))]),
                Table(ALL_QUEUES, ("queues", "ready"), [(b"", (1, 5))]),
            ]
        return Kind.STATISTICS_REPLY, encode_statistics_reply(Statistics(node.address, "1", tables))

    @property
    def observer(self) -> Observer:
        """That of the web process."""
        return self.api._service.observer

    async def test_many_who_ask_at_once_share_an_answer(self) -> None:
        reports = await asyncio.gather(*(self.observer.look() for _ in range(PAGES)))
        self.assertEqual(self.asked, dict.fromkeys(self.asked, 1))
        self.assertEqual(len(self.asked), 3)
        self.assertEqual(len(set(map(id, reports))), 1)
        await self.observer.look()
        self.assertEqual(set(self.asked.values()), {2}, "later it is another moment")

    async def test_connections_are_used_again(self) -> None:
        for _ in range(4):
            await self.observer.look()
        self.assertEqual([len(node.connections) for node in self.cluster.nodes], [1, 1, 1])
        for is_seen, connections in ((True, 2), (False, 3)):
            self.node.connections[-1].close()  # as a node does that has many clients
            with (
                contextlib.nullcontext()
                if is_seen
                else mock.patch.object(AsyncConnection, "has_ended", False)
            ):
                document = (await self.observer.look()).status
            self.assertEqual([node["reachable"] for node in document["nodes"]], [True] * 3)
            self.assertEqual(len(self.node.connections), connections)

    async def test_what_is_told(self) -> None:
        document = (await self.observer.look()).status | await self.observer.queues()
        self.assertEqual(document["leader"], self.node.address)
        self.assertEqual(
            document["nodes"][1]["numbers"], {"starts": 1, "voted_for": "8000000000000000"}
        )
        (queue,) = document["queues"]
        self.assertEqual(
            (queue["queue"], queue["ready"], queue["delivered"], queue["rates"]["enqueued"]),
            ("jobs", 5, None, None),
        )

    async def test_rates(self) -> None:
        await self.observer.look()
        await self.observer.queues()
        for seconds, more, steady, momentary in (
            (0.1, 5, None, None),
            (1.9, 5, 5, 5),
            (2, 30, 10, 15),
        ):
            self.now += seconds
            self.enqueued += more
            await self.observer.look()
            (queue,) = (await self.observer.queues())["queues"]
            self.assertEqual(
                (queue["rates"]["enqueued"], queue["momentary_rates"]["enqueued"]),
                (steady, momentary),
            )

    async def test_a_new_query_has_the_rates_of_the_polls(self) -> None:
        await self.observer.look()
        self.now += 10
        self.enqueued += 5
        await self.observer.look()
        (queue,) = (await self.observer.queues())["queues"]
        self.assertEqual(queue["rates"]["enqueued"], 0.5)

    async def test_a_silent_node_costs_one_short_time(self) -> None:
        silent = self.cluster.nodes[2]
        answered = (await self.observer.look()).status["nodes"][2]["answered"]
        silent.handlers[Kind.STATUS] = lambda _: SILENT_AFTER
        # Without `_ROUND_TRIPS=0`, a slow first answer would raise the limit above `NODE_S`.
        with mock.patch.multiple(contact, NODE_S=0.05, _ROUND_TRIPS=0):
            node = (await self.observer.look()).status["nodes"][2]
        self.assertEqual(
            (node["reachable"], node["numbers"], node["answered"]), (False, {}, answered)
        )
        self.assertIn("no reply within 0.05 s", node["error"])

    async def test_health(self) -> None:
        answer = await self.get("/healthz")
        self.assertEqual(
            (answer.status, answer.body), (200, f"{self.node.address} leads in term 3\n".encode())
        )
        self.cluster.leader = ""
        self.assertEqual((await self.get("/healthz")).status, 200, "known from a moment ago")
        self.now += observer._LED_S + 0.1
        answer = await self.get("/healthz")
        self.assertEqual(answer.status, 503)
        self.assertEqual(answer.body.count(b"\n"), 1)
        for node in self.cluster.nodes:
            node.handlers[Kind.STATUS] = lambda _: SILENT_AFTER
        with mock.patch.object(observer, "_HEALTH_S", 0.05):
            answer = await self.get("/healthz")
        self.assertEqual((answer.status, answer.body.count(b"\n")), (503, 1))
        self.assertIn(b"no reply yet", answer.body)

    async def test_a_cluster_that_has_not_formed_is_not_healthy(self) -> None:
        play = Play()
        play.follow(founded=False)

        async def statuses(wanted, found, heard):
            found |= play.statuses
            for address in play.statuses:
                heard(address)

        with mock.patch.object(self.observer._asking, "statuses", statuses):
            answer = await self.get("/healthz")
        self.assertEqual(answer.status, 503)
        self.assertIn(b"has not formed yet", answer.body)

    async def test_a_scrape_without_nodes(self) -> None:
        for node in self.cluster.nodes:
            node.close()
        answer = await self.get("/metrics")
        self.assertEqual(answer.status, 200)
        self.assertNotIn(b"node=", answer.body)
        self.assertEqual(b"\nprocess_open_fds " in answer.body, HAS_PROC)


if __name__ == "__main__":
    unittest.main()
