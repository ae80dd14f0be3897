"""What `raftnet web` tells of a cluster of real nodes."""

import asyncio
import contextlib
import json
import random
import sys
import unittest
from typing import Any
from unittest import mock

from raftnet.client import watching
from raftnet.web.api.api import Api
from raftnet.web.http.messages import Request
from tests.support import forks
from tests.thorough import runs
from tests.web import exposition
from tests.web.nodes import NodesCase, start_cluster

JSON = "application/json"
LAST = "the last one"


def setUpModule() -> None:
    """Three nodes for all."""
    forks.instead_of_starts()
    start_cluster(3)


class EventSource:
    """Reads a stream as a browser does: an event that was cut off is none."""

    def __init__(self, query: str) -> None:
        self.query = query
        self.last_id = ""
        self.events: list[dict[str, Any]] = []

    async def read(
        self, api: Api, rng: random.Random | None = None, until_bytes: int = 10**9
    ) -> None:
        """Until the last event, or `until_bytes`; with `rng` perhaps only to anywhere."""
        headers = {"last-event-id": self.last_id} if self.last_id else {}
        request = Request("GET", "/watch", self.query, headers)
        response = await api.begin(request).answer(request)
        assert response.status == 200, response
        left, text = rng.randrange(1, 4000) if rng else until_bytes, b""
        async with contextlib.aclosing(response.body) as body:  # type: ignore[type-var]
            async for piece in body:
                text += piece[:left]
                left -= len(piece)
                *blocks, text = text.split(b"\n\n")
                for block in blocks:
                    self._take(block.decode())
                if left <= 0 or self.has_all:
                    return

    def _take(self, block: str) -> None:
        for line in block.split("\n"):
            name, _, value = line.partition(": ")
            if name == "id":
                self.last_id = value
            elif name == "data":
                self.events.append(json.loads(value))

    @property
    def has_all(self) -> bool:
        """Whether the last event has come."""
        return bool(self.events) and self.events[-1].get("value") == LAST


class ChangesTest(NodesCase):
    """/watch: each change once, however often a reader, web process or leader restarts."""

    async def test_nothing_is_missed_and_nothing_comes_twice(self) -> None:
        for seed in range(runs(1, 20)):
            with self.subTest(seed=seed):
                await self._random_load(random.Random(seed))

    async def test_a_copy_is_right_wherever_its_reader_reconnects(self) -> None:
        self.enterContext(mock.patch.object(watching, "PAGE_KEYS", 3))
        keys = {f"copy/{number}": "first" for number in range(10)}
        await self.client.execute([{"put": key, "value": value} for key, value in keys.items()])
        reader, rng = EventSource("prefix=copy/&current=true"), random.Random(1)
        for step in range(12):
            await reader.read(self.web()[1], until_bytes=40 + 150 * step)
            gone, *changed = rng.sample(sorted(keys), 3)
            del keys[gone]
            values = dict.fromkeys([*changed, f"copy/new{step}"], str(step))
            keys |= values
            puts = [{"put": key, "value": value} for key, value in values.items()]
            await self.client.execute([{"delete": gone}, *puts])
            if any(event["type"] == "synced" for event in reader.events):
                break
        await self.client.kv_put("copy/last", LAST)
        await reader.read(self.api)
        copy = {}
        for event in reader.events:
            if event["type"] == "gone":
                copy.clear()
            elif event["type"] == "put":
                copy[event["key"]] = event["value"]
            elif event["type"] == "deleted":
                del copy[event["key"]]
        self.assertEqual(copy, keys | {"copy/last": LAST})
        types = [event["type"] for event in reader.events]
        self.assertGreater(types.count("gone"), 3)
        # Reconnecting after `synced` brings only the changes.
        self.assertEqual(types[types.index("synced") + 1 :], ["deleted"] + ["put"] * 4)

    async def test_current_needs_a_prefix(self) -> None:
        answer = await self.get("/watch?key=a&current=true")
        self.assertEqual(answer.status, 400)
        self.assertIn(b"current is only for a prefix", answer.body)

    async def _random_load(self, rng: random.Random) -> None:
        index = (await self.client.leader_status()).commit_index
        readers = [
            EventSource(query + f"&after={index}")
            for query in ("prefix=", "prefix=p/", "key=p/1", "prefix=p/", "prefix=")
        ]
        reading = asyncio.gather(
            *(self._read(reader, random.Random(rng.random())) for reader in readers)
        )
        expected = await self._write(rng)
        await asyncio.wait_for(reading, 60)
        for reader in readers:
            found = [
                (event["version"], event["key"], event.get("value")) for event in reader.events
            ]
            name = reader.query.partition("=")[2].partition("&")[0]
            self.assertEqual(found, [change for change in expected if change[1].startswith(name)])

    async def _read(self, reader: EventSource, rng: random.Random) -> None:
        """Through any web process, some of them new."""
        webs = [self.api, self.web()[1]]
        while not reader.has_all:
            if rng.random() < 0.1:
                webs[rng.randrange(2)] = self.web()[1]
            await reader.read(rng.choice(webs), None if rng.random() < 0.05 else rng)

    async def _write(self, rng: random.Random) -> list[tuple[int, str, str | None]]:
        """All changes: version, key, value."""
        found: list[tuple[int, str, str | None]] = []
        for number in range(120):
            if number in (40, 80):
                await self._change_leader(rng)
            keys = [f"{rng.choice('pq')}/{rng.randrange(3)}" for _ in range(rng.randrange(1, 5))]
            told = await self.client.execute([{"put": key, "value": str(number)} for key in keys])
            found += [(version, key, str(number)) for version, key in zip(told, keys, strict=True)]
        version = await self.client.kv_put("p/1", LAST)
        return [*found, (version, "p/1", LAST)]

    async def _change_leader(self, rng: random.Random) -> None:
        leader = (await self.client.leader_status()).address
        others = [address for address in self.cluster.addresses if address != leader]
        await self.client.transfer(rng.choice(others))


class ClusterTest(NodesCase):
    """How it is, what it has done, and what each node has."""

    async def test_status_and_health(self) -> None:
        self.cluster.wait_settled()
        answer = await self.get("/healthz")
        self.assertEqual(answer.status, 200)
        self.assertRegex(answer.body, rb"^\S+:\d+ leads in term \d+\n$")
        report = (await self.get("/status")).body.decode()
        self.assertRegex(report, "^all is well: .*\n\nADDRESS ")
        found = (await self.get("/status", accept=JSON)).json
        self.assertEqual([node["address"] for node in found["nodes"]], self.cluster.addresses)
        self.assertEqual({node["numbers"]["has_leader"] for node in found["nodes"]}, {1})
        self.assertEqual(found["findings"][0]["kind"], "all_well")

    async def test_each_node_has_its_copy(self) -> None:
        await self.put("/kv/colour", "blue")
        for address in self.cluster.addresses:
            while (answer := await self.get(f"/kv/colour?node={address}")).status == 404:
                await asyncio.sleep(0.01)  # it has not executed that yet
            self.assertEqual(answer.body, b"blue")
            self.assertGreater(int(answer.headers["Applied-Index"]), 1)

    async def test_what_was_taken_is_gone(self) -> None:
        for _ in range(5):
            await self.post("/queues/taken", "x")
            await self.post("/queues/taken/take")
            self.assertEqual((await self.get("/queues/taken", accept=JSON)).json["leased"], 0)
            await self.post("/queues/taken", "x")
            await self.post("/queues/taken/take")
            self.assertEqual((await self.get("/queues?prefix=taken")).body, b"")

    async def test_no_request_chooses_another_address(self) -> None:
        async def never(*_: object) -> None:
            raise AssertionError("nobody may be asked there")

        for path in ("/kv/a", "/log"):
            with mock.patch.object(self.client, "kv_get", never):
                answer = await self.get(f"{path}?node=127.0.0.1:1")
            self.assertEqual(answer.status, 404)
            self.assertIn(self.cluster.addresses[2], answer.detail)

    async def test_the_log(self) -> None:
        await self.post("/queues/jobs", "hello")
        lines = (await self.get("/log")).body.decode().splitlines()
        self.assertIn('enqueue jobs "hello"', lines[-1])
        index = lines[-1].partition(".")[0]
        for node in ("", f"&node={self.cluster.leader().address}"):
            (last,) = (await self.get(f"/log?from={index}&limit=1{node}", accept=JSON)).json
            self.assertEqual(
                (last["index"], last["kind"], last["command"]),
                (int(index), "batch", 'enqueue jobs "hello"'),
            )

    async def test_metrics(self) -> None:
        await self.post("/queues/a%22%0A%5C%FF", "hello")
        await self.post("/queues/a%22%0A%5C%FF/lease")
        for target in ("/metrics", "/metrics?queues=all"):
            answer = await self.get(target)
            self.assertEqual(
                answer.headers["Content-Type"], "text/plain; version=0.0.4; charset=utf-8"
            )
            found = exposition.read(answer.body.decode())
            queue = 'a"\n\\\\\\xff'
            self.assertEqual(found["raftnet_queue_messages"].value(queue=queue, state="leased"), 1)
            self.assertEqual(found["raftnet_queue_delivered_total"].value(queue=queue), 1)
            self.assertEqual(sum(found["raftnet_raft_is_leader"].samples.values()), 1)
            self.assertEqual(
                found["raftnet_http_requests_total"].value(
                    route="POST /queues/{queue}", status="201"
                ),
                1,
            )
            leader = self.cluster.leader().address
            self.assertGreater(
                found["raftnet_raft_commit_duration_seconds"].value("_count", node=leader), 0
            )

    @unittest.skipUnless(sys.platform == "linux", "nodes measure their memory on Linux only")
    async def test_metrics_of_memory(self) -> None:
        found = exposition.read((await self.get("/metrics")).body.decode())
        self.assertIn("raftnet_memory_used_bytes", found)
        for node in self.cluster.addresses:
            used, limit, full = (
                found[f"raftnet_memory_{name}"].value(node=node)
                for name in ("used_bytes", "limit_bytes", "full")
            )
            self.assertTrue(2**20 < used < limit, (used, limit))
            self.assertEqual(full, 0)


if __name__ == "__main__":
    unittest.main()
