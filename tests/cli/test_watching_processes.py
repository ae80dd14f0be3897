"""mqclient watch against real nodes, of which the leader is killed."""

import json
import os
import select
import subprocess
import unittest
from unittest import mock

from raftnet.client import Client
from tests.support import forks, launch
from tools.processes import LocalCluster

setUpModule = forks.instead_of_starts

LIMIT_S = 120


class Processes(unittest.TestCase):
    def setUp(self):
        self.cluster = LocalCluster(3)
        self.addCleanup(self.cluster.close)
        self.cluster.start()
        self.servers = [node.address for node in self.cluster.nodes]

    def watch(self, *words: str) -> subprocess.Popen:
        """The program; its first line is read elsewhere."""
        return launch.start(self, self.servers, "watch", *words)

    def line(self, process: subprocess.Popen) -> list[bytes]:
        """Its next line, in parts."""
        # Read unbuffered: what select tells is about the pipe alone.
        data = b""
        while not data.endswith(b"\n"):
            ready, _, _ = select.select([process.stdout], [], [], LIMIT_S)
            self.assertTrue(ready, "no line in time")
            more = os.read(process.stdout.fileno(), 1)
            self.assertTrue(more, "it has ended")
            data += more
        return data.removesuffix(b"\n").split(b"\t")

    def test_each_change_once_through_a_death_of_the_leader(self):
        with Client(self.servers) as client:
            client.kv_put("p/0", "first")
            process, sizes = self.watch("prefix", "p/", "--from", "1"), self.watch("queue", "q")
            self.assertEqual(self.line(process)[1:], [b"put", b"p/0", b"1", b"first"])
            self.assertEqual(self.line(sizes)[1:4], [b"size", b"q", b"0"])
            for n in range(1, 11):
                client.kv_put(f"p/{n}", f"{n}")
                client.kv_put("other", f"{n}")
                if n == 5:
                    self.cluster.leader().kill()
            client.queue("q").enqueue("hello")
            client.kv_delete("p/0")
            found = [self.line(process) for _ in range(11)]
            self.assertEqual([(kind, key, value) for _, kind, key, _, value in found],
                             [(b"put", b"p/%d" % n, b"%d" % n) for n in range(1, 11)]
                             + [(b"deleted", b"p/0", b"")])
            while (size := self.line(sizes))[3] != b"1":
                self.assertEqual(size[1:4], [b"size", b"q", b"0"])
            self.assertEqual(size[4], b"leased 0 delayed 0 bytes 5")

    def test_the_current_keys_then_their_changes(self):
        with Client(self.servers) as client:
            process = self.watch("prefix", "p/", "--current", "--json", "--count", "1")
            self.assertEqual(json.loads(process.communicate(timeout=LIMIT_S)[0]),
                             {"index": mock.ANY, "type": "synced", "key": "p/"})
            client.kv_put("p/1", "1")
            process = self.watch("prefix", "p/", "--current")
            self.assertEqual(self.line(process), [b"1", b"listed", b"p/1", b"1", b"1"])
            index, *synced = self.line(process)
            self.assertEqual(synced, [b"synced", b"p/", b"0", b""])
            client.kv_put("p/2", "2")
            resumed = self.watch("prefix", "p/", "--current", "--from", index.decode())
            for each in (process, resumed):
                self.assertEqual(self.line(each)[1:], [b"put", b"p/2", b"2", b"2"])

    def test_a_listing_then_a_watch_without_a_gap(self):
        program = launch.command(self.servers)
        with Client(self.servers) as client:
            client.kv_put("p/1", "1")
            listed = subprocess.run([*program, "--json", "kv", "list", "p/", "--verbose"],
                                    capture_output=True, check=True, timeout=LIMIT_S)
            found = json.loads(listed.stdout)
            self.assertEqual([item["key"] for item in found["keys"]], ["p/1"])
            client.kv_put("p/2", "2")       # behind the listing, before the watch
            process = self.watch("prefix", "p/", "--from", str(found["index"]))
            self.assertEqual(self.line(process)[1:], [b"put", b"p/2", b"2", b"2"])


if __name__ == "__main__":
    unittest.main()
