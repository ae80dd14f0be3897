"""Three secured shards are away in turn, once killed and once suspended. Meanwhile all kinds of
users keep working on the other shards, with no failed call and no repeated job.

    python3 -m tests.cluster.sharding.long_isolation
    python3 -m tests.cluster.sharding.long_isolation --seconds 3 --shards 1 --ways kill --users http
"""

import argparse
import asyncio
import logging
import re
import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet.client import AsyncClient, Client, ErrorCode, RefusedError
from raftnet.client.core.endpoint import Endpoint
from raftnet.security.credentials import read_url
from tests.cluster.sharding import outageusers as users
from tests.cluster.sharding.outagejobs import HEALTHY_VARIABLE, LEASE_S
from tests.cluster.sharding.outageusers import BACKLOG, CALL_S, SHARDS, Pool, User, peer_of
from tests.support import launch
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, StoreCase, store_of

WAYS = ("kill", "suspend")
USERS = ("clients", "new-clients", "consume", "locks", "pools", "http", "sqs", "revoked")
_STALL_S = 20.0  # without progress; less than the time limit of a pool's requests
_ROUNDS = 4  # in each outage: a new client calls either shard, and lists either
_POLL_S = 0.25


def parse(words):
    parser = argparse.ArgumentParser(description=__doc__.partition("\n\n")[0])
    parser.add_argument("--seconds", type=float, default=20.0, help="the length of each outage")
    parser.add_argument(
        "--shards",
        type=int,
        nargs="+",
        choices=SHARDS,
        default=SHARDS,
        help="the shards that are taken away",
    )
    parser.add_argument("--ways", nargs="+", choices=WAYS, default=WAYS)
    parser.add_argument("--users", nargs="+", choices=USERS, default=USERS)
    return parser.parse_args(words)


class IsolationTest(StoreCase):
    """Programs that run throughout are given only shard 1, and keep calling all shards."""

    options = parse([])
    maxDiff = None

    def setUp(self):
        self.clusters = self.enterContext(store_of(len(SHARDS), secret=secret_file()))
        super().setUp()
        logging.disable(logging.WARNING)  # consumers of the missing shard lose their leases
        self.addCleanup(logging.disable, logging.NOTSET)
        for shard in SHARDS:
            self.put(shard, f"app{shard}", f"app-sqs{shard}")
        self.outages = [(shard, way) for way in self.options.ways for shard in self.options.shards]
        self.away = set()  # until its users have recovered
        self.absences = {shard: [] for shard in SHARDS}  # the times of that
        self.healthy = Path(self.clusters[0].directory, "healthy")
        self.announce(0)
        self.credential = self.new_token("app")
        self.unseen = [self.new_token(f"unseen{number}") for number in range(4 * len(self.outages))]
        self.revoked = self.new_token("revoked")
        self.web = self.enterContext(launch.Web(self.clusters[0])).start()
        with peer_of(self.web.address, self.revoked.token) as peer:
            users.use_http(peer, users.new_name(2))
            for shard in SHARDS:
                peer.ok("CreateQueue", QueueName=f"app-sqs{shard}")
                self.operator.queue(f"app-sqs{shard}").configure(backoff=0)
        self.assertTrue(self.operator.revoke_token("revoked"))
        self.pools = self.start_pools() if "pools" in self.options.users else []
        self.users = self.start_users()

    def new_token(self, name):
        return read_url(self.operator.create_token(name, prefix="app"))[1]

    def endpoint(self, credential, *shards):
        return Endpoint(
            tuple(self.clusters[shard - 1].addresses[0] for shard in shards),
            credentials=(credential,),
        )

    def announce(self, number):
        """Tell the jobs in advance which shards they may call during this outage."""
        healthy = set(SHARDS) - {shard for shard, _ in self.outages[number : number + 1]}
        new = self.healthy.with_suffix(".new")
        new.write_text(" ".join(map(str, healthy)), "ascii")
        new.replace(self.healthy)

    def start_pools(self):
        """Return a default pool, an async pool, and one whose jobs need their leases extended."""
        url = re.sub("@[^/]*", f"@{self.clusters[0].addresses[0]}", self.operator.token_url("app"))
        return [
            Pool(
                self,
                url,
                self.clusters[0].directory,
                *words,
                environment={HEALTHY_VARIABLE: str(self.healthy)},
            )
            for words in (
                ("plain",),
                ("short", "--max-jobs=14", "--processes=1", "--concurrency=2", "--prefetch=3"),
                ("long", "--processes=1", "--concurrency=3", f"--lease={LEASE_S}s", "--grace=0"),
            )
        ]

    def start_users(self):
        runner = asyncio.Runner(loop_factory=asyncio.new_event_loop)
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        endpoint = self.endpoint(self.credential, 1)
        blocking, other = Client(endpoint, CALL_S), AsyncClient(endpoint, CALL_S)
        web = self.web.address, self.credential.token
        programs = {
            "clients": [(users.client, blocking), (users.async_client, other)],
            "consume": [(users.consume, blocking), (users.async_consume, other)],
            "locks": [(users.lock, blocking), (users.async_lock, other)],
            "http": [(users.http, web)],
            "sqs": [(users.sqs, web)],
        }
        found = [
            User(*program, shard, self.away, loop)
            for kind in self.options.users
            for program in programs.get(kind, ())
            for shard in SHARDS
        ]

        def end():
            for user in found:
                user.stop()
            for user in found:
                user.join()
            blocking.close()
            asyncio.run_coroutine_threadsafe(other.close(), loop).result()
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            runner.close()

        for user in found:
            user.start()
        self.addCleanup(end)
        return found

    def test_the_other_shards_are_served(self):
        self.await_progress(SHARDS, self.pools, WAIT_S)
        for number, (shard, way) in enumerate(self.outages, 1):
            healthy = [each for each in SHARDS if each != shard]
            (node,) = self.clusters[shard - 1].nodes
            self.away.add(shard)
            began = time.monotonic()
            getattr(node, way)()
            try:
                self.observe(shard, healthy)
            finally:
                print(f"shard {shard}, {way}: {time.monotonic() - began:.1f} s", flush=True)
                if way == "kill":
                    node.start()
                else:
                    node.resume()
            self.announce(number)
            self.await_progress([shard], self.pools, WAIT_S)
            self.away.clear()
            self.absences[shard].append((began, time.monotonic()))
            self.check_revoked(shard)
        for pool in self.pools:
            pool.process.terminate()
        for pool in self.pools:
            self.check_end(pool)
        self.check_users()

    def observe(self, away, healthy):
        """Check the users of the healthy shards until the outage has lasted long enough."""
        began, replacing = time.monotonic(), self.pools[:2]
        end, workers = began + self.options.seconds, [pool.workers() for pool in replacing]
        for pool in replacing[:1]:
            pool.end_a_worker(healthy[0])
        self.in_parallel(
            [
                (check, shard)
                for check in (self.use_unseen_tokens, self.check_revoked)
                for shard in healthy
            ]
        )
        for number in range(_ROUNDS):
            now = time.monotonic()
            self.in_parallel(
                [
                    (self.use_new_client, program, healthy[number % 2], away, healthy[number // 2])
                    for program in (users.new_client, users.new_async_client)
                ]
            )
            self.await_progress(healthy, replacing, since=now)
            time.sleep(max(0.0, began + (end - began) * (number + 1) / _ROUNDS - time.monotonic()))
        self.until(
            lambda: [
                f"{pool.name} has replaced no worker"
                for pool, before in zip(replacing, workers, strict=True)
                if pool.workers() <= before
            ]
        )
        self.await_progress(healthy, self.pools, since=(began + end) / 2)

    def in_parallel(self, calls):
        with ThreadPoolExecutor(len(calls)) as threads:
            for future in [threads.submit(*call) for call in calls]:
                future.result()

    def use_new_client(self, program, shard, *listed):
        if "new-clients" in self.options.users:
            program(self.endpoint(self.credential, *listed), shard)

    def use_unseen_tokens(self, shard):
        if "http" in self.options.users:
            with peer_of(self.web.address, self.unseen.pop().token) as peer:
                users.use_http(peer, users.new_name(shard))
        if "sqs" in self.options.users:
            with peer_of(self.web.address, self.unseen.pop().token) as peer:
                peer.ok("SendMessage", f"app-sqs{shard}", MessageBody=users.new_name(shard))

    def check_revoked(self, shard):
        if "revoked" not in self.options.users:
            return
        with (
            Client(self.endpoint(self.revoked, shard), CALL_S) as client,
            self.assertRaises(RefusedError) as raised,
        ):
            client.queue(f"app-sqs{shard}").enqueue("revoked")
        self.assertEqual(raised.exception.code, ErrorCode.UNAUTHENTICATED)
        with peer_of(self.web.address, self.revoked.token) as peer:
            answer = peer.plain(
                "POST", f"/queues/app-sqs{shard}", "revoked", Authorization=f"Bearer {peer.token}"
            )
        self.assertEqual(answer.status, 401, answer)
        with peer_of(self.web.address, self.revoked.token) as peer:
            answer = peer.ask("SendMessage", f"app-sqs{shard}", MessageBody="revoked")
        self.assertEqual(answer.status, 403, answer)

    # --- progress

    def await_progress(self, shards, pools, limit_s=_STALL_S, since=None):
        """Wait until each user has made a whole step, and each pool has started a job, on each of
        these shards and after this time."""

        def idle():
            newest = {user.name: user.stepped_at for user in self.users if user.shard in shards}
            newest |= {
                f"{pool.name} on shard {shard}": max(
                    (now for _, _, now in pool.jobs(shard)), default=0.0
                )
                for pool in pools
                for shard in shards
            }
            return [f"{name} makes no progress" for name, at in newest.items() if at < since]

        since = since or time.monotonic()
        self.until(idle, limit_s)

    def until(self, missing, limit_s=_STALL_S):
        """Wait until `missing` returns an empty list. Any failure of a user ends the test."""
        end = time.monotonic() + limit_s
        while True:
            self.check_users()
            if not (found := missing()):
                return
            self.assertLess(
                time.monotonic(), end, "\n".join([*found, *(pool.log() for pool in self.pools)])
            )
            time.sleep(_POLL_S)

    # --- results

    def check_users(self):
        if failures := [text for user in self.users for text in user.failures]:
            self.fail("\n".join(failures))
        self.assertEqual([user.error for user in self.users if user.error], [])

    def check_end(self, pool):
        """A job may be repeated only after its own shard was away, and none may be lost."""
        self.assertEqual(pool.process.wait(WAIT_S), 0, pool.log())
        self.assertNotIn("Traceback", pool.log())
        for shard, name in pool.queues.items():
            starts = {}
            for text, _, now in pool.jobs(shard):
                self.assertTrue(
                    text not in starts
                    or any(
                        starts[text] < end and now > began for began, end in self.absences[shard]
                    ),
                    f"job {text} of {name} was repeated\n{pool.log()}",
                )
                starts[text] = now
            queue = self.operator.queue(name)
            self.assertEqual(queue.describe().leased, 0, pool.log())
            left = {message.text for message in queue.dequeue_many(BACKLOG)}
            self.assertEqual(set(map(str, range(BACKLOG))) - left - starts.keys(), set())


if __name__ == "__main__":
    IsolationTest.options = parse(sys.argv[1:])
    unittest.main(argv=sys.argv[:1])
