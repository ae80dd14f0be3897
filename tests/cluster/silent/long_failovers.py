"""Locks, leases and monitoring outlast silent failovers of real nodes.

    python3 -m tests.cluster.silent.long_failovers [--times 20] [--secret] [--shards 2] [--seed N]

The leader is frozen at a random moment, and thawed some time after another one was elected. Whether
a lock of 3 s survives that depends on the machine, so only `.ci/measure faults` runs this test.
"""

import argparse
import asyncio
import math
import random
import sys
import time
import unittest
import urllib.request
from pathlib import Path

from raftnet import shards
from raftnet.client import AsyncClient, Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import SECRET_VARIABLE
from tests.support import launch, timelimits
from tests.support.load import LoadThread
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, clusters_of, store_of
from tools.processes import own_environment, wait_until

TTL_S = 3  # of every lock and lease
SCRAPE_S_MAX = 10
JOB_DURATIONS_S = (0, 0.3, TTL_S + 1)
LOCKS = ("blocking lock", "asyncio lock", "command lock")
QUEUES = ("blocking", "asyncio", "pool")
_JOBS_PER_FAILOVER = 60  # in each queue; more than a consumer can finish
_LOOK_S = 0.02


def run_job(message):
    time.sleep(float(message.text))


class LockHolder(LoadThread):
    """Holds a lock of the blocking client. `least_left_s` is how near it came to its expiry."""

    def __init__(self, name, endpoint):
        super().__init__(name)
        self.least_left_s = math.inf
        self._endpoint = endpoint

    def work(self):
        with Client(self._endpoint) as client, client.lock(self.name, TTL_S) as lock:
            while not self._stop_event.wait(_LOOK_S):
                self._look_at(lock)

    def _look_at(self, lock):
        self.least_left_s = min(self.least_left_s, lock._claim.sure_until - clock())
        assert lock.held, "the lock is not held"


class AsyncLockHolder(LockHolder):
    def work(self):
        asyncio.run(self._hold())

    async def _hold(self):
        async with AsyncClient(self._endpoint) as client, client.lock(self.name, TTL_S) as lock:
            while not self._stop_event.is_set():
                self._look_at(lock)
                await asyncio.sleep(_LOOK_S)


class Consumer(LoadThread):
    """Runs the jobs of the queue with its name."""

    def __init__(self, name, endpoint):
        super().__init__(name)
        self._endpoint = endpoint

    def work(self):
        with Client(self._endpoint) as client:
            for message in client.queue(self.name).consume(lease_s=TTL_S, auto_ack=True):
                run_job(message)
                if self._stop_event.is_set():
                    return


class AsyncConsumer(Consumer):
    def work(self):
        asyncio.run(self._consume())

    async def _consume(self):
        async with AsyncClient(self._endpoint) as client:
            async for message in client.queue(self.name).consume(lease_s=TTL_S, auto_ack=True):
                await asyncio.sleep(float(message.text))
                if self._stop_event.is_set():
                    return


class Scraper(LoadThread):
    """Reads /metrics. `durations_s` has the time of each scrape."""

    def __init__(self, web, token):
        super().__init__("scraper")
        self.durations_s = []
        self._request = urllib.request.Request(f"http://{web.address}/metrics")
        if token:
            self._request.add_header("Authorization", f"Bearer {token}")

    def work(self):
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        while not self._stop_event.wait(0.1):
            began = time.monotonic()
            with opener.open(self._request, timeout=3 * SCRAPE_S_MAX) as response:
                assert b"raftnet_" in response.read()
            self.durations_s.append(time.monotonic() - began)


class Failovers(unittest.TestCase):
    """`options` are those of the command line."""

    options: argparse.Namespace

    def setUp(self):
        self.random = random.Random(self.options.seed)
        self.start_nodes()
        self.fill_queues()
        self.start_users()

    def start_nodes(self):
        secret = secret_file() if self.options.secret else None
        start = store_of if self.options.shards > 1 else clusters_of
        self.clusters = self.enterContext(
            start(self.options.shards, nodes=3, arguments=(), secret=secret)
        )
        self.home = self.clusters[0]
        self.client = self.enterContext(Client(self.home.endpoint, WAIT_S))
        self.environment = own_environment()
        if secret:
            self.environment[SECRET_VARIABLE] = secret
        if self.options.shards > 1:
            for names in (LOCKS, QUEUES):
                for place, name in enumerate(names):
                    shards.move(self.client, [name.encode()], place % self.options.shards + 1)

    def fill_queues(self):
        self.jobs = _JOBS_PER_FAILOVER * self.options.times
        for name in QUEUES:
            queue = self.client.queue(name)
            queue.configure(delivery_limit=1)  # a job that would repeat is a dead letter
            queue.enqueue_batch(
                [str(self.random.choice(JOB_DURATIONS_S)) for _ in range(self.jobs)]
            )

    def start_users(self):
        self.log = self.enterContext(Path(self.home.directory, "commands.log").open("ab"))
        self.processes = [
            self.start_command("lock", "command lock", "--ttl", TTL_S, "--", "sleep", 86_400),
            self.start_command(
                "work",
                "tests.cluster.silent.long_failovers:run_job",
                "--queue",
                "pool",
                "--processes",
                2,
                "--lease",
                TTL_S,
                "--grace",
                0,
            ),
        ]
        token = ""
        if self.options.secret:
            token = self.client.create_token("scraper", "read")
        self.scraper = Scraper(self.enterContext(launch.Web(self.home)).start(), token)
        endpoint = self.home.endpoint
        self.holders = [
            LockHolder("blocking lock", endpoint),
            AsyncLockHolder("asyncio lock", endpoint),
        ]
        self.threads = [
            *self.holders,
            self.scraper,
            Consumer("blocking", endpoint),
            AsyncConsumer("asyncio", endpoint),
        ]
        for thread in self.threads:
            thread.start()
            self.addCleanup(thread.end)
        wait_until(self.are_all_working, WAIT_S, "all locks are held, and all queues consumed")

    def start_command(self, *words):
        process = launch.start(
            self,
            self.home.addresses,
            *words,
            env=self.environment,
            stdout=self.log,
            stderr=self.log,
        )
        self.addCleanup(process.wait, WAIT_S)
        self.addCleanup(process.terminate)
        return process

    def are_all_working(self):
        self.check()
        return all(map(self.client.kv_get, LOCKS)) and all(
            self.client.queue(name).describe().leased for name in QUEUES
        )

    def check(self):
        self.assertEqual({thread.name: thread.error for thread in self.threads if thread.error}, {})
        for process in self.processes:
            self.assertIsNone(process.poll(), Path(self.log.name).read_text("utf-8")[-2000:])
        for name in QUEUES:
            self.assertEqual(
                self.client.queue(f"{name}.dead").size().messages,
                0,
                f"jobs of the queue {name} have lost their leases",
            )

    def fail_over(self, cluster):
        """Freeze the leader for a while, and return how long the election took."""
        leader = cluster.leader(WAIT_S)
        others = [node for node in cluster.nodes if node is not leader]
        time.sleep(self.random.uniform(1, 1 + TTL_S / 3))  # any phase of the renewals
        leader.suspend()
        try:
            began = time.monotonic()
            wait_until(
                lambda: any(node.status().role == "leader" for node in others),
                WAIT_S,
                "a new leader",
            )
            election_s = time.monotonic() - began
            time.sleep(self.random.uniform(0, TTL_S + 1))
        finally:
            leader.resume()
        wait_until(lambda: leader.status().role == "follower", WAIT_S, "the old leader follows")
        return election_s

    def test_no_lock_or_lease_is_lost(self):
        for number in range(1, self.options.times + 1):
            election_s = self.fail_over(self.random.choice(self.clusters))
            print(f"failover {number}: a new leader after {election_s:.2f} s", flush=True)
            self.check()
        time.sleep(TTL_S)  # a lease that is no longer extended expires
        self.scraper.end()
        self.check()
        for name in QUEUES:
            found = self.client.queue(name).describe()
            self.assertTrue(found.leased, f"the consumer of {name} has stopped")
            print(f"{name}: {self.jobs - found.ready - found.leased} jobs, none repeated")
        for holder in self.holders:
            print(f"{holder.name}: at least {holder.least_left_s:.2f} s of {TTL_S} s were left")
        slowest_s = max(self.scraper.durations_s)
        print(f"{len(self.scraper.durations_s)} scrapes, the slowest in {slowest_s:.2f} s")
        timelimits.at_most("silent failovers: the slowest scrape", slowest_s, SCRAPE_S_MAX, "s")


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--times", type=int, default=20, help="the number of failovers")
    parser.add_argument("--secret", action="store_true", help="use a secret file and TLS")
    parser.add_argument("--shards", type=int, default=1, help="the number of shards")
    parser.add_argument("--seed", type=int, default=random.randrange(1_000_000))
    Failovers.options = parser.parse_args()
    print(f"seed {Failovers.options.seed}", flush=True)
    unittest.main(argv=sys.argv[:1])


if __name__ == "__main__":
    main()
