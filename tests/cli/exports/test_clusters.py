"""Random states go from one real cluster to another, also with faults, shards and tokens."""

import json
import os
import subprocess
import tempfile
import unittest

from raftnet.client import Client
from raftnet.localcluster.processes import wait_until
from raftnet.security.generating import create_secret
from tests.cli.exports import randomstates
from tests.support import launch
from tests.support.stores import WAIT_S, clusters_of, store_of

BULK = 3_000


class ClustersCase(unittest.TestCase):
    maxDiff = 2_000

    def start(self, shards=1, **options):
        """Return a client, and the first cluster of its store."""
        start = clusters_of if shards == 1 else store_of
        cluster, *_ = self.enterContext(start(shards, **options))
        return self.enterContext(Client(cluster.endpoint, WAIT_S)), cluster

    def run_command(self, servers, *words, given=""):
        done = launch.mqclient(servers, *words, given=given, encoding="utf-8")
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def random_export(self, client, cluster, seed):
        """Return an export of random contents, and the contents that its import must have."""
        leased = randomstates.fill(client, seed)
        client.queue("bulk").enqueue_batch([f"{number:200}" for number in range(BULK)])
        before = randomstates.describe(client)
        text = self.run_command(cluster.addresses, "export")
        self.assertEqual(randomstates.describe(client), before)
        client.release(leased)
        return text, randomstates.describe(client)


class ShardsTest(ClustersCase):
    def test_one_shard_to_two_and_two_to_one(self):
        text, expected = self.random_export(*self.start(), seed=1)
        client, cluster = self.start(shards=2)
        self.run_command(cluster.addresses, "import", "-", given=text)
        self.assertEqual(randomstates.describe(client), expected)
        self.assertEqual(set(map(client.shard_of, randomstates.ROOTS)), {1, 2})

        text = self.run_command(cluster.addresses, "export")
        other_shard = client.shard_map.shards[1].addresses
        headers = [text, self.run_command(other_shard, "export")]
        self.assertEqual(
            len({json.loads(each.partition("\n")[0])["source"] for each in headers}), 1
        )
        client, cluster = self.start()
        self.run_command(cluster.addresses, "import", "-", given=text)
        self.assertEqual(randomstates.describe(client), expected)

        dead = [name for name, _ in client.queues() if name.endswith((".dead", "/failed"))]
        counts = [len(expected["others", name]) for name in dead]
        self.assertTrue(any(counts))
        self.assertEqual([client.queue(name).redrive() for name in dead], counts)


class FaultsTest(ClustersCase):
    def test_a_killed_import_and_a_killed_leader(self):
        text, expected = self.random_export(*self.start(shards=2), seed=2)
        client, cluster = self.start(nodes=3, arguments=())
        lines = text.encode().splitlines(keepends=True)
        first = next(number for number, line in enumerate(lines) if b'"queue":"bulk"' in line)

        def import_until(count):
            """Start an import, and give it the lines up to this many of the bulk messages."""
            process = launch.start(self, cluster.addresses, "import", "-", stdin=subprocess.PIPE)
            process.stdin.write(b"".join(lines[: first + count]))
            process.stdin.flush()
            wait_until(lambda: client.queue("bulk").size().messages == count, WAIT_S, "the import")
            return process

        def give_more(process, start, end):
            process.stdin.write(b"".join(lines[first + start : first + end]))
            process.stdin.flush()

        killed = import_until(500)
        give_more(killed, 500, 1_000)
        killed.kill()  # at any point of these lines
        repeated = import_until(1_500)
        give_more(repeated, 1_500, 2_000)
        cluster.leader().kill()
        _, errors = repeated.communicate(b"".join(lines[first + 2_000 :]), timeout=WAIT_S)
        self.assertEqual(repeated.returncode, 0, errors)
        self.assertEqual(randomstates.describe(client), expected)


class TokensTest(ClustersCase):
    def test_a_token_exports_and_imports_only_its_prefix(self):
        secret = os.path.join(self.enterContext(tempfile.TemporaryDirectory()), "secret")
        create_secret(secret)
        source, _ = self.start(secret=secret)
        target, _ = self.start(secret=secret)
        source.release(randomstates.fill(source, seed=3))
        reader = source.create_token("reader", "read", "shop")
        writer = target.create_token("writer", "write", "shop")

        text = self.run_command([reader], "export")
        self.run_command([writer], "import", "-", given=text)
        found, whole = randomstates.describe(target), randomstates.describe(source)
        for name in "subscriptions", "schedules":
            own = [row for row in whole.pop(name) if row[0].startswith("shop")]
            self.assertEqual(found.pop(name), own)
        self.assertEqual(
            found, {name: each for name, each in whole.items() if name[1][:4] in ("shop", b"shop")}
        )

        # A redrive would take this dead letter to a queue outside the prefix.
        line = json.dumps({"type": "message", "queue": "shop.dead", "origin": "mail", "text": ""})
        done = launch.mqclient([writer], "import", "-", given=line)
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, "line 1: .*mail.* outside the token's prefix")
