"""The library and the command line on a store of three shards, while names move."""

import asyncio
import json
import re
import shlex
import subprocess
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.client import AsyncClient, Client, Outcome, RefusedError
from raftnet.errors import ErrorCode
from raftnet.tasks import App
from tests.support import forks, launch
from tests.support.stores import WAIT_S, StoreCase, store_of
from tests.thorough import only_thorough
from tools.processes import wait_until


def setUpModule():
    forks.instead_of_starts()
    StoreCase.clusters = unittest.enterModuleContext(store_of(3))


class AcrossAMoveTest(StoreCase):
    def test_many_results_on_several_shards(self):
        app = App("shop", self.client.endpoint, WAIT_S)
        self.addCleanup(app.client.close)
        task = app.task(name="echo")(lambda number: number)
        queues = ["results0", "results1/part", "results2"]
        jobs = [task.using(queue=queues[number % 3]).enqueue(number) for number in range(9)]
        for number, name in enumerate(queues, 1):
            self.put(number, name.partition("/")[0])
            for message in self.client.queue(name).lease(600, 3):
                message.ack(result=message.json()["args"][0])
        self.assertEqual(app.results(jobs), list(range(9)))
        self.assertEqual(asyncio.run(app.aresults(jobs)), list(range(9)))

    def test_receipts_deduplication_results_and_waits(self):
        queue, idle = self.client.queue("a/jobs"), self.client.queue("a/idle")
        first = queue.enqueue("once", dedup="d")
        job = queue.submit("job")
        leased = queue.dequeue(lease_s=600)
        with ThreadPoolExecutor() as threads:
            waiting = threads.submit(idle.dequeue, WAIT_S)
            result = threads.submit(job.result, WAIT_S)
            wait_until(self.operator.queue("a/idle").waiters, WAIT_S, "the dequeue waits")
            self.move("a")
            other = self.new_client(2)
            self.assertEqual(other.ack(str(leased.receipt)), [Outcome.DONE])
            self.assertEqual(other.queue("a/jobs").enqueue("twice", dedup="d"), first)
            self.assertGreater(other.queue("a/idle").enqueue("wake"), job.id)
            other.queue("a/jobs").dequeue(lease_s=600).ack(result="done")
            self.assertEqual((waiting.result().text, result.result()), ("wake", "done"))
        self.assertEqual(queue.size().messages, 0)

    def test_a_stream_and_a_watch(self):
        def lines():
            for number in range(6_000):
                if number == 3_000:
                    self.move("b")
                yield str(number)

        self.client.kv_get("b/key")
        with self.client.watch("b/key", from_index=self.client.read_index) as watching:
            self.client.kv_put("b/key", "before")
            self.assertEqual(watching.take(WAIT_S).text, "before")
            ids = list(self.client.queue("b").enqueue_stream(lines()))
            self.client.kv_put("b/key", "after")
            gone, listed = watching.take(WAIT_S), watching.take(WAIT_S)
        self.assertEqual((gone.type, listed.text), ("gone", "after"))
        self.assertEqual(
            [
                (message.id, int(message.text))
                for piece in self.client.queue("b").dequeue_pieces()
                for message in piece
            ],
            list(zip(ids, range(6_000), strict=True)),
        )

    def test_many_keys_with_no_map_and_with_an_old_one(self):
        keys = {f"bulk{number}": str(number) for number in range(300)}
        self.client.kv.update(keys)
        self.move("bulk7")
        with mock.patch.object(self.client, "execute", wraps=self.client.execute) as execute:
            self.client.kv.update(keys, bulk7="moved")
        self.assertLess(execute.call_count, 15)
        found = {key.decode(): value.decode() for key, _, value in self.operator.kv_list("bulk")}
        self.assertEqual(found, keys | {"bulk7": "moved"})
        self.new_client(2).kv.clear()
        self.assertEqual(list(self.operator.kv_list("bulk")), [])

    def test_asyncio(self):
        async def run():
            async with AsyncClient(self.clusters[2].endpoint, WAIT_S) as client:
                queue = client.queue("c")
                await queue.enqueue_many(["1", "2"])
                leased = await queue.lease(600, 2)
                waiting = asyncio.create_task(queue.dequeue(WAIT_S))
                await client.kv_get("c")
                watching = client.watch("c", from_index=client.read_index)
                await client.kv_put("c", "new")
                self.assertEqual((await watching.take(WAIT_S)).text, "new")
                await asyncio.to_thread(self.move, "c")
                self.assertEqual(await client.ack(leased), [Outcome.DONE] * 2)
                await queue.enqueue_many(["3"])
                await client.kv_put("c", "v")
                events = [await watching.take(WAIT_S) for _ in range(2)]
                self.assertEqual([event.type for event in events], ["gone", "put"])
                self.assertEqual((await waiting).text, "3")
                watching.close()

        asyncio.run(run())

    @only_thorough
    def test_a_schedule_continues_and_repeats_no_tick(self):
        queue = self.client.queue("d")
        queue.schedule("second", "{tick}", every_s=1)
        ticks = [queue.dequeue(WAIT_S).text]
        for _ in range(3):
            self.move("d")
            ticks.append(queue.dequeue(WAIT_S).text)
        queue.unschedule("second")
        self.assertEqual(ticks, sorted(set(ticks)))

    @only_thorough
    def test_an_interrupted_enqueue_of_lines_is_resumed_at_the_new_owner(self):
        self.put(2, "e")
        lines, (node,) = [f"{number}\n" for number in range(3_000)], self.clusters[1].nodes
        with subprocess.Popen(
            launch.command(self.clusters[0].addresses, "--timeout=2", "enqueue", "-q", "e", "-"),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
        ) as process:
            process.stdin.write(lines[0])
            process.stdin.flush()
            process.stdout.readline()
            node.suspend()
            try:
                _, err = process.communicate("".join(lines[1:]), WAIT_S)
            finally:
                node.resume()
        self.assertEqual(process.returncode, 4, err)
        self.put(3, "e")
        (token,) = set(re.findall(r"--resume (\S+)", err))
        self.succeeds("enqueue", "-q", "e", "-", "--resume", token, given="".join(lines))
        self.assertEqual(self.succeeds("dequeue", "-q", "e", "-n", 9_000), "".join(lines))


class SeveralShardsTest(StoreCase):
    def test_listings_merge_all_shards(self):
        names = sorted(f"list:{number}" for number in range(40))
        self.assertEqual(set(map(self.where, names)), {1, 2, 3})
        for name in names:
            self.client.kv_put(name, "v")
            self.client.queue(name).enqueue("m")
        client = self.new_client(3)
        self.assertEqual([key.decode() for key, *_ in client.kv_list("list:")], names)
        more, page = client.kv_page("list:", names[4], 7)
        self.assertEqual((more, [key.decode() for key, *_ in page]), (True, names[5:12]))
        self.assertEqual([name for name, _ in client.queues() if name in names], names)
        leased = [client.queue(name).dequeue(lease_s=600) for name in names]
        self.assertEqual(
            self.new_client(2).ack([*leased, leased[0]]), [Outcome.DONE] * 40 + [Outcome.STALE]
        )

    def test_what_needs_one_shard_says_how_to_get_it(self):
        first, second = self.names_apart("t")
        steps = [{"enqueue": first, "messages": ["m"]}, {"put": second, "value": "v"}]
        for call in (
            lambda: self.client.execute(steps),
            lambda: self.client.queue(first).subscribe(second),
            lambda: self.client.queue(first).configure(dead_letter=second),
        ):
            with self.assertRaisesRegex(RefusedError, "is on shard . and .* on shard") as raised:
                call()
        self.assertEqual(self.client.queue(first).size().messages, 0)
        self.succeeds(*shlex.split(str(raised.exception).partition("raftnet ")[2]))
        self.client.execute(steps)
        self.client.queue(first).configure(dead_letter=second)
        target = self.where(first) % 3 + 1
        self.fails(
            1,
            f"linked.*shards move {first} {second} --to {target}",
            "shards",
            "move",
            first,
            "--to",
            target,
        )

    def names_apart(self, prefix):
        first, *others = (f"{prefix}{number}" for number in range(20))
        return first, next(name for name in others if self.where(name) != self.where(first))

    def test_what_is_not_routed(self):
        name = next(name for name in self.names_apart("u") if self.where(name) != 1)
        for call in (
            lambda: self.client.kv_get(name, local=self.clusters[0].addresses[0]),
            lambda: self.client.watch(prefix="u").take(WAIT_S),
        ):
            with self.assertRaises(RefusedError) as raised:
                call()
            self.assertEqual(raised.exception.code, ErrorCode.MOVED)

    def test_an_idle_shard_writes_no_entries(self):
        name = next(name for name in (f"v{each}" for each in range(20)) if self.where(name) == 2)
        self.client.queue(name).enqueue("learns the map")
        (idle,) = self.clusters[2].nodes
        before = idle.status().last_index
        with Client(self.clusters[1].endpoint, WAIT_S) as client:
            for _ in range(20):
                client.queue(name).enqueue("m")
            client.queues()
        self.assertEqual(idle.status().last_index, before)


class CommandsTest(StoreCase):
    def test_table_and_why(self):
        rows = json.loads(self.succeeds("shards", "--json", shard=3))["shards"]
        self.assertEqual(
            [(row["number"], row["addresses"], row["leader"], row["moving"]) for row in rows],
            [
                (number, cluster.addresses, cluster.addresses[0], 0)
                for number, cluster in enumerate(self.clusters, 1)
            ],
        )
        self.assertEqual(sum(row["slots"] for row in rows), 1_024)
        self.assertEqual(
            re.findall(r"(?m)^shard (\d): all is well", self.succeeds("why")), list("123")
        )

    def test_refusals(self):
        self.client.queue("large").enqueue_batch([bytes(1_000)] * 10)
        self.fails(
            1,
            "large .* the limit is 2K.*--max-size",
            "shards",
            "move",
            "large",
            "--to",
            self.where("large") % 3 + 1,
            "--max-size",
            "2K",
        )
        self.fails(1, "there is no shard 4", "shards", "move", "x", "--to", 4)
        self.fails(1, "shard 1 cannot be removed", "shards", "remove", 1)
        self.fails(1, "original cluster", "shards", "add", self.clusters[0].addresses[0])
        self.assertEqual(self.succeeds("shards", "add", self.clusters[1].addresses[0]), "2\n")
        self.assertEqual(
            launch.mqclient(
                self.clusters[0].addresses, "shards", "move", "x", "--to", 0
            ).returncode,
            2,
        )
        self.fails(2, "255 bytes", "shards", "where", "x" * 256)


if __name__ == "__main__":
    unittest.main()
