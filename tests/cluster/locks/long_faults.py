"""Contenders take turns at one lock, while they and the nodes of two shards fail at random.

    python3 -m tests.cluster.locks.long_faults [--seed N] [--faults N]

The lock never has two owners, its fencing numbers rise, and after the last fault every contender
gets turns again. Nothing remains at the end.
"""

import argparse
import collections
import contextlib
import itertools
import random
import select
import sys
import time
import unittest

from raftnet import shards
from raftnet.client import Client, RefusedError
from tests.cluster.locks.scene import ASYNCIO, LIBRARIES, WAIT_S, LockCase, used
from tests.support.stores import store_of
from tools.processes import wait_until

CONTENDERS = 8
TTL_S = 2.0
ROUND = "acquire work release"
LAST_ROUNDS = 5  # for each contender, after the last fault
# A contender whose lock has expired, or whose cluster is slow, may print these.
EXPECTED = ("interrupted", "not held", "StateRefusedError: ", "LockError: ttl_s")


class RandomFaults(LockCase):
    seed = 1
    fault_count = 40

    @classmethod
    def setUpClass(cls):
        cls.clusters = cls.enterClassContext(store_of(2, nodes=3, arguments=()))
        cls.cluster = cls.clusters[0]

    def runTest(self):
        self.random = random.Random(self.seed)
        self.acquired_at = {}  # by fencing number
        self.held_until = {}
        self.turns = collections.Counter()  # by contender, including the waits that timed out
        self.contenders = [self.new_contender() for _ in range(CONTENDERS)]
        faults = [getattr(self, name) for name in dir(self) if name.startswith("fault_of_")]
        for _ in range(self.fault_count):
            self.let_run(self.random.uniform(0.05, 0.5))
            self.random.choice(faults)()

        self.turns.clear()
        deadline = time.monotonic() + WAIT_S
        while min(self.turns[each] for each in self.contenders) < LAST_ROUNDS:
            self.assertLess(time.monotonic(), deadline, f"a contender starves: {self.turns}")
            self.let_run(0.1)
        for each in self.contenders:
            each.kill()
        self.check_owners()
        self.check_remains()
        print(f"{len(self.acquired_at)} turns under {self.fault_count} faults", file=sys.stderr)

    def new_contender(self):
        wait_s = self.random.choice([None, None, 0.05, 1])
        contender = self.start(self.random.choice(LIBRARIES), ttl_s=TTL_S, wait_s=wait_s)
        contender.do("work release")
        return contender

    def let_run(self, seconds):
        """Record the contenders' lines, and start each one's next round."""
        end = time.monotonic() + seconds
        while (left_s := end - time.monotonic()) > 0:
            for contender in select.select(self.contenders, [], [], left_s)[0]:
                self.record(contender, contender.says())

    def record(self, contender, line):
        match line.split():
            case ["acquired", number]:
                self.assertNotIn(int(number), self.acquired_at)
                self.acquired_at[int(number)] = contender.said_at
                self.turns[contender] += 1
            case ["timed", "out"]:  # a short `wait_s` may never be enough to reach the front
                self.turns[contender] += 1
            case ["held", number, at]:
                self.held_until[int(number)] = float(at)
            case ["released"]:
                contender.do(ROUND)
            case _:
                self.assertStartsWith(line, EXPECTED)

    # --- faults

    def fault_of_a_killed_contender(self):
        victim = self.contenders.pop(self.random.randrange(CONTENDERS))
        victim.kill()
        self.contenders.append(self.new_contender())

    def fault_of_frozen_contenders(self):
        frozen = self.random.sample(self.contenders, self.random.randint(1, CONTENDERS // 2))
        for each in frozen:
            each.freeze()
        self.let_run(self.random.uniform(0, 2 * TTL_S))
        for each in frozen:
            each.resume()

    def fault_of_cancelled_waiters(self):
        for each in self.contenders:
            if each.kind == ASYNCIO and self.turns[each]:  # it has installed its signal handler
                each.interrupt()

    def fault_of_a_killed_leader(self):
        cluster = self.cluster_of_key()
        cluster.leader(WAIT_S).kill()
        self.let_run(self.random.uniform(0, 2))
        cluster.start(WAIT_S)

    def fault_of_a_frozen_leader(self):
        leader = self.cluster_of_key().leader(WAIT_S)
        leader.suspend()
        self.let_run(self.random.uniform(0, 4))
        leader.resume()

    def fault_of_a_transfer(self):
        cluster = self.cluster_of_key()
        target = self.random.choice(cluster.addresses)
        # A busy machine can make the transfer time out.
        with Client(cluster.endpoint, WAIT_S) as client, contextlib.suppress(RefusedError):
            client.transfer(target)

    def fault_of_a_move(self):
        other = 2 - self.clusters.index(self.cluster_of_key())
        self.assertEqual(shards.move(self.client, [self.key.encode()], other), [])

    def cluster_of_key(self):
        (number,) = shards.where(self.client, [self.key.encode()])
        return self.clusters[number - 1]

    # --- checks

    def check_owners(self):
        for earlier, later in itertools.pairwise(sorted(self.held_until)):
            self.assertLess(
                self.held_until[earlier],
                self.acquired_at[later],
                f"the owners {earlier} and {later} had the lock at once",
            )
        queue = self.client.queue(f"{self.key}/turns")
        written = [int(each.text) for each in queue.dequeue_many(queue.size().messages)]
        self.assertEqual(written, sorted(written))
        self.assertLessEqual(self.held_until.keys(), set(written))

    def check_remains(self):
        addresses = [address for cluster in self.clusters for address in cluster.addresses]
        wait_until(
            lambda: not any(used(self.client, "lock_waiters_max", each) for each in addresses),
            WAIT_S,
            "no node has a waiter",
        )
        wait_until(lambda: not list(self.client.kv_list()), WAIT_S, "the lock has expired")
        for cluster in self.clusters:
            cluster.wait_settled(WAIT_S)
            for node in cluster.nodes:
                self.assertNotIn("Traceback", node.log_text())


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--seed", type=int, default=random.randrange(2**31))
    parser.add_argument("--faults", type=int, default=RandomFaults.fault_count)
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", file=sys.stderr)
    RandomFaults.seed = arguments.seed
    RandomFaults.fault_count = arguments.faults
    unittest.main(defaultTest="RandomFaults", argv=sys.argv[:1])


if __name__ == "__main__":
    main()
