"""Moves between real shards with little memory or disk space.

python3 -m unittest tests.cluster.sharding.long_capacity
python3 -m unittest tests.cluster.sharding.long_capacity.LargeBacklog       # not part of the first
"""

import random
import re
import sys
import unittest
from unittest import mock

from raftnet import shards
from raftnet.client import RefusedError
from raftnet.shards import moves as calls
from raftnet.wire import moves
from tests.support.load import LoadThread
from tests.support.steadyleader import STEADY_LEADER
from tests.support.stores import WAIT_S, StoreCase, clusters_of

MB = 1_000_000
only_linux = unittest.skipUnless(sys.platform == "linux", "nodes measure their memory on Linux")


class Producer(LoadThread):
    """Enqueues messages that are too large for the reserve."""

    def __init__(self, client, names):
        super().__init__("producer")
        self._client, self._names = client, names
        self.count = 0

    def work(self):
        while not self._stop_event.wait(0.02):
            self._client.queue(self._names[self.count % len(self._names)]).enqueue(bytes(2_000))
            self.count += 1


class CapacityCase(StoreCase):
    def start(self, *arguments, nodes=1):
        """Start two shards. The second has no slots."""
        self.clusters = self.enterContext(clusters_of(2, nodes, (*STEADY_LEADER, *arguments)))
        self.client, self.operator = self.new_client(), self.new_client()
        shards.add(self.operator, self.clusters[1].addresses)

    def setUp(self):
        self.random = random.Random(1)

    def fill(self, names, count=10, size=100_000):
        for name in names:
            self.client.queue(name).enqueue_batch(
                [self.random.randbytes(size) for _ in range(count)]
            )

    def moved(self, names):
        return shards.where(self.operator, [name.encode() for name in names]).count(2)


@only_linux
class BacklogTest(CapacityCase):
    # A move may fill 70 % of the limit, and an empty node already takes 40 MB of it.
    memory, queues, nodes = "100M", 115, 1

    def test_a_backlog_that_is_larger_than_memory_is_shared(self):
        self.start("--memory", self.memory, nodes=self.nodes)
        names = [f"queue{number}" for number in range(self.queues)]
        self.fill(names)
        producer, done = Producer(self.new_client(), names), []
        producer.start()
        try:
            shards.rebalance(self.operator, on_move=done.append)
        finally:
            producer.end()
        self.assertIsNone(producer.error)
        print(
            f"\n{self.moved(names)} of {self.queues} queues in {len(done)} moves, "
            f"{sum(move.seconds for move in done):.1f} s; {producer.count} enqueues meanwhile"
        )
        self.assertTrue(0.4 <= self.moved(names) / self.queues <= 0.6)
        self.assertRegex(self.succeeds("shards", "rebalance"), "^nothing to move")
        for cluster in self.clusters:
            self.assertNotRegex("".join(node.log_text() for node in cluster.nodes), "is full")
        for node in self.clusters[1].nodes:
            self.assertNotIn("nearly full", node.log_text())
        for cluster in self.clusters:
            cluster.kill()
            cluster.start(WAIT_S)
        self.assertEqual(
            sum(self.client.queue(name).size().messages for name in names),
            10 * self.queues + producer.count,
        )


class LargeBacklog(BacklogTest):
    memory, queues, nodes = "128M", 300, 3


class RebalanceTest(CapacityCase):
    def test_it_stops_before_the_disk_of_its_target_is_short(self):
        """The target's disk has room for 1 MB, and reports each move only after the next."""
        self.start()
        names = [f"queue{number}" for number in range(400)]
        self.fill(names, 1, 20_000)
        done, decode = [], moves.decode_sizes_result

        def with_small_disk(payload):
            sizes = decode(payload)
            used = sum(move.size for move in (done if pauses else done[:-1]))
            return sizes._replace(room=sizes.room._replace(disk=max(MB - used, 0)))

        pauses = []
        with (
            mock.patch.object(moves, "decode_sizes_result", with_small_disk),
            mock.patch.multiple(
                calls,
                SETTLE_S=WAIT_S,
                pause=lambda _, pause=calls.pause: pauses.append(1) or pause(0),
            ),
            self.assertRaisesRegex(
                RefusedError,
                r"^the slots of .{,150} more cannot leave shard "
                "1, because shard 2 has the disk space for only",
            ),
        ):
            shards.rebalance(self.operator, on_move=done.append)
        self.assertTrue(0.9 * MB < sum(move.size for move in done) <= MB)
        self.assertLess(shards.table(self.operator)[1]["slots"], 200)

    def test_large_and_linked_slots_have_a_way_out(self):
        self.start()
        self.client.queue("a").configure(dead_letter="b")
        self.client.queue("c").subscribe("a")
        large = [f"large{number}" for number in range(4)]
        self.fill(large)
        for command, count in ((("rebalance",), 2), (("remove", 2), 0)):
            text = self.fails(
                1, r"large\d \(9.*limit is 500K", "shards", *command, "--max-size", "500K"
            )
            self.succeeds("shards", *command, *re.findall(r"(--max-size) to (\w+)", text)[0])
            self.assertEqual(self.moved(large), count)
            if count:
                self.put(2, "a", "b", "c")
        self.assertEqual(self.moved("abc"), 0)


class FullShardTest(CapacityCase):
    @only_linux
    def test_a_full_shard_gives_slots_away_and_gets_none(self):
        self.start("--memory", "64M")
        self.fill(["backlog"] * 3)
        self.put(2, "small")
        self.fill(["small"], 1)
        with self.assertRaisesRegex(RefusedError, "memory is full"):
            for number in range(2_000):
                self.client.kv_put(f"key{number}", self.random.randbytes(50_000))
        self.assertNotIn(
            "--max-size",
            self.fails(
                1, "shard 1 has the memory to pack only", "shards", "move", "backlog", "--to", 2
            ),
        )
        self.fails(1, "shard 1 has 0 of free memory", "shards", "move", "small", "--to", 1)
        keys = [f"key{number}" for number in range(10)]
        self.put(2, *keys)
        self.assertEqual(self.moved(keys), 10)


def load_tests(loader, tests, pattern):
    return unittest.TestSuite(
        map(loader.loadTestsFromTestCase, (BacklogTest, RebalanceTest, FullShardTest))
    )


if __name__ == "__main__":
    unittest.main()
