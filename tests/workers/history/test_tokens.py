"""The history on a secured store, with prefixed tokens and a queue that moves."""

import json

from raftnet import shards
from raftnet.client import Client
from tests.support import forks, launch
from tests.support.secretfiles import secret_file
from tests.support.stores import store_of
from tests.workers.activity.cases import ShopCase
from tests.workers.history import orders
from tests.workers.history.records import append, record

setUpModule = forks.instead_of_starts


class TokensTest(ShopCase):
    def test_each_token_finds_only_its_own_jobs(self):
        clusters = self.enterContext(store_of(2, secret=secret_file()))
        root = self.enterContext(Client(clusters[0].addresses, secret=secret_file()))
        append(root, [record(1, 4711, task="theirs")], queue="other")
        reader = root.create_token("reader", "read", "shop")
        stranger = root.create_token("stranger", "read", "other")
        self.use([root.create_token("writer", "write", "shop")])
        orders.app._task_set.attach(self.client)
        self.pool("--history", "7d", target="tests.workers.history.orders:app")

        def found(queue):
            done = launch.mqclient(
                self.servers,
                "inspect",
                "-q",
                queue,
                "--state",
                "finished",
                "--find",
                "4711",
                "--json",
            )
            return [job["task"] for job in json.loads(done.stdout)]

        self.servers = [reader]
        orders.ship.enqueue(4711)
        self.until(lambda: found("shop") == ["ship"])
        shards.move(root, [b"shop"], 3 - root.shard_of("shop"))
        orders.mail.enqueue(4711)
        self.until(lambda: found("shop") == ["mail", "ship"])

        self.servers = [stranger]
        self.assertEqual(found("other"), ["theirs"])
        for words in (["--state", "finished"], ["--find", "4711"], ["--id", "1"]):
            done = self.cli("inspect", "-q", "shop", *words, status=1)
            self.assertIn("FORBIDDEN", done.stderr)
            self.assertNotIn("ship", done.stdout + done.stderr)
