"""Shards that are down, restored, removed or secured, and `raftnet cluster --shards`.

python3 -m unittest tests.cluster.sharding.long_outages
"""

import json
import os
import signal
import subprocess
import sys
import tempfile
import time
import unittest
from types import SimpleNamespace

from raftnet import shards
from raftnet.client import Client, NoAnswerError, Outcome, RefusedError
from raftnet.errors import ErrorCode
from raftnet.localcluster.processes import reserve_port
from tests.support import forks, launch, timelimits
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, StoreCase, clusters_of, store_of
from tools.processes import (
    HOST,
    ROOT,
    LocalCluster,
    free_ports,
    port_is_taken,
    wait_until,
)

setUpModule = forks.instead_of_starts


class DownTest(StoreCase):
    def setUp(self):
        self.clusters = self.enterContext(store_of(3))
        super().setUp()
        for number in (1, 2, 3):
            self.put(number, f"on{number}")
            self.client.queue(f"on{number}").enqueue("first")

    def test_the_others_are_served_and_why_names_it(self):
        for down, up in ((1, (2, 3)), (3, (1, 2))):
            self.clusters[down - 1].kill()
            for number in up:
                self.client.queue(f"on{number}").enqueue("by a client with a map")
                self.succeeds("enqueue", "-q", f"on{number}", "by a new one", shard=2)
            with self.assertRaises(NoAnswerError):
                self.new_client(2, 1.0).queue(f"on{down}").enqueue("lost")
            done = launch.mqclient(self.clusters[1].addresses, "why")
            self.assertEqual((done.returncode, done.stdout[:8]), (1, f"shard {down}:"), done.stdout)
            self.succeeds("shards", "move", f"on{up[0]}", "--to", up[1], shard=2)
            self.succeeds("shards", "move", f"on{up[0]}", "--to", up[0], shard=2)
            self.fails(
                4,
                f"needs shard {down}",
                "--timeout=2",
                "shards",
                "move",
                "on2",
                "--to",
                down,
                shard=2,
            )
            self.clusters[down - 1].start(WAIT_S)
        self.succeeds("shards", "sync")
        self.succeeds("why")
        self.assertEqual(
            [self.client.queue(f"on{each}").size().messages for each in (1, 2, 3)], [3, 5, 3]
        )

    def test_dead_letters_can_be_moved_while_their_original_queue_is_down(self):
        self.put(2, "old")
        (old := self.client.queue("old")).configure(dead_letter="on2/failed")
        for body in "rejected", '{"task": "order"}':
            old.enqueue(body)
            old.lease(60)[0].reject()
        old.configure(dead_letter="old.dead")
        self.put(3, "old")
        self.clusters[2].kill()
        failed = self.new_client(2, 3.0).queue("on2/failed")
        with self.assertRaisesRegex(NoAnswerError, "the redrive was not executed"):
            failed.redrive("on2/new")  # only the missing shard knows whether the call has steps
        self.assertEqual(failed.redrive("on2/new", limit=1), 1)
        self.assertEqual(self.client.queue("on2/new").dequeue().text, "rejected")

    def test_remove_keeps_everything(self):
        self.assertIn("from shard 2", self.succeeds("shards", "remove", 2))
        self.clusters[1].kill()
        rows = json.loads(self.succeeds("shards", "--json"))["shards"]
        self.assertEqual([(row["number"], row["slots"]) for row in rows], [(1, 512), (3, 512)])
        self.assertEqual(self.new_client().queue("on2").dequeue().text, "first")
        self.succeeds("why")
        with clusters_of(1) as (new,):
            self.assertEqual(self.succeeds("shards", "add", new.addresses[0]), "4\n")

    def restore(self, number, path):
        """Replace a shard by its backup, at another address."""
        self.clusters[number - 1].kill()
        cluster = self.enterContext(LocalCluster(1, founders=False, status_s=WAIT_S))
        cluster.add(cluster.addresses[0], [cluster.addresses[0], "--restore", path])
        self.clusters[number - 1] = cluster.start(WAIT_S)
        return cluster.addresses[0]

    def backup(self, number):
        path = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "backup")
        self.succeeds("backup", path, "--shard", number, shard=number)
        return path

    def test_a_current_backup_needs_only_a_sync(self):
        address = self.restore(1, self.backup(1))
        self.succeeds("shards", "sync", address, shard=2)
        self.succeeds("shards", "move", "on1", "--to", 2, shard=3)
        self.assertEqual(self.succeeds("dequeue", "-q", "on1", shard=3), "first\n")
        self.succeeds("why", shard=2)

    def test_a_backup_from_before_a_move_needs_accept_loss(self):
        self.put(2, "stays")
        self.client.kv_put("stays", "kept")
        path = self.backup(2)
        self.put(1, "on2")
        self.put(2, "on3")
        self.client.queue("on2").enqueue("second")
        address = self.restore(2, path)
        for words in (["kv", "get", "stays"], ["dequeue", "-q", "on2"]):
            self.fails(4, "restored", "--timeout=1", *words, shard=2)
        self.assertIn(
            "restored from a backup", launch.mqclient(self.clusters[1].addresses, "why").stdout
        )
        self.fails(1, "deletes its outdated copy.*--accept-loss", "shards", "sync", address)
        self.fails(4, "restored", "--timeout=1", "kv", "get", "stays", shard=2)
        self.assertIn(
            "starts empty in 1 slot", self.succeeds("shards", "sync", address, "--accept-loss")
        )
        client = self.new_client(3)
        self.assertEqual(client.kv_get("stays").text, "kept")
        self.assertEqual(
            [each.text for each in client.queue("on2").dequeue_many(9)], ["first", "second"]
        )
        self.assertEqual(client.queue("on3").size().messages, 0)
        client.queue("on3").enqueue("new")
        leased = client.queue("on3").dequeue(lease_s=600)
        self.succeeds("shards", "move", "on3", "--to", 1)
        self.assertEqual(leased.ack(), Outcome.DONE)
        self.succeeds("why")


class SecretTest(StoreCase):
    def setUp(self):
        self.clusters = self.enterContext(store_of(2, secret=secret_file()))
        super().setUp()

    def test_one_url_and_a_prefix(self):
        self.client.create_token("shop", prefix="shop.")
        self.put(1, "shop.jobs", "other")
        self.client.queue("other").enqueue("not the shop's")
        foreign = self.client.queue("other").dequeue(lease_s=600)
        with Client(self.client.token_url("shop"), WAIT_S) as shop:
            shop.queue("shop.jobs").enqueue_many(["1", "2"])
            first, second = shop.queue("shop.jobs").lease(600, 2)
            self.put(2, "shop.jobs", "other")
            self.assertEqual(first.ack(), Outcome.DONE)
            self.assertEqual([name for name, _ in shop.queues()], ["shop.jobs"])
            with self.assertRaises(RefusedError):
                shards.move(shop, [b"shop.jobs"], 1)
        with Client(self.client.token_url("shop"), WAIT_S) as shop:
            self.assertEqual(shop.ack([second, foreign]), [Outcome.DONE, Outcome.STALE])

    def test_a_token_revoked_while_a_shard_was_down(self):
        secret = "--secret", secret_file()
        self.put(2, "jobs")
        self.client.create_token("gone")
        url = self.client.token_url("gone").replace(
            self.clusters[0].addresses[0], self.clusters[1].addresses[0]
        )
        self.clusters[1].kill()
        self.fails(1, "shard 2 was not updated", "token", "revoke", "gone", *secret)
        self.clusters[1].start(WAIT_S)
        with Client(url, WAIT_S) as client:
            client.queue("jobs").enqueue("still allowed")
        self.assertIn(
            "shard 2: its tokens are out of date",
            launch.mqclient(self.clusters[0].addresses, "why", *secret).stdout,
        )
        self.succeeds("shards", "sync", *secret)
        with Client(url, WAIT_S) as client, self.assertRaises(RefusedError) as raised:
            client.queue("jobs").enqueue("refused")
        self.assertEqual(raised.exception.code, ErrorCode.UNAUTHENTICATED)


class LocalStoreTest(unittest.TestCase):
    def setUp(self):
        self.enterContext(forks.none())

    def test_a_restart_keeps_the_map_and_the_data(self):
        port = next(
            first
            for first in free_ports(50)
            if not any(
                port_is_taken(f"{HOST}:{each}") or not reserve_port(each)
                for each in range(first + 1, first + 9)
            )
        )
        folder = self.enterContext(tempfile.TemporaryDirectory())
        first, names = SimpleNamespace(addresses=[f"{HOST}:{port}"]), list("abcdefgh")
        seen = []
        for is_new in (True, False):
            began = time.monotonic()
            with subprocess.Popen(
                [
                    sys.executable,
                    f"{ROOT}/tools/localcluster.py",
                    "--shards=3",
                    "--no-web",
                    f"--port={port}",
                    f"--data={folder}",
                ],
                stdout=subprocess.PIPE,
                stderr=subprocess.STDOUT,
                text=True,
            ) as process:
                try:
                    next(line for line in process.stdout if "raftnet: ready" in line)
                    timelimits.at_most(
                        "raftnet cluster --shards 3 is ready", time.monotonic() - began, 15, "s"
                    )
                    with Client(first.addresses, WAIT_S) as client:
                        if is_new:
                            self.assertEqual(
                                sorted(row["slots"] for row in shards.table(client)),
                                [341, 341, 342],
                            )
                            for name in names:
                                client.kv_put(name, name)
                            shards.move(client, [b"a", b"b", b"c"], 3)
                        seen.append(
                            (
                                shards.where(client, [b"%d" % n for n in range(5_000)]),
                                list(client.kv_list()),
                            )
                        )
                finally:
                    process.send_signal(signal.SIGTERM)
                    process.communicate(timeout=WAIT_S)
            wait_until(lambda: not port_is_taken(first.addresses[0]), WAIT_S, "the nodes stop")
        self.assertEqual(seen[0], seen[1])
        self.assertEqual(len(seen[0][1]), len(names))

    def test_the_benchmark_gives_each_shard_a_load(self):
        found = json.loads(
            subprocess.check_output(
                [
                    sys.executable,
                    f"{ROOT}/tools/bench.py",
                    "--local=1",
                    "--shards=2",
                    "--runs=1",
                    "--seconds=1",
                    "--warmup=0",
                ],
                timeout=WAIT_S,
            )
        )
        for name in ("ops_per_s", "leader_cpu_us_per_op", "cpu_ratios"):
            self.assertEqual([figure > 0 for figure in found[name]], [True, True])


if __name__ == "__main__":
    unittest.main()
