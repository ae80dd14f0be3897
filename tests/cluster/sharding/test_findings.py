"""`why`, `status` and a web process's reports, for lists of several shards and a restored shard."""

import json
import os
import shutil
import unittest

from raftnet import shards
from raftnet.client import Client
from tests.report.test_backlogs import fill_with_held_calls
from tests.support import forks, launch
from tests.support.stores import WAIT_S, store_of
from tests.web.sqs.signing import Peer
from tools.processes import wait_until

setUpModule = forks.instead_of_starts


class FindingsTest(unittest.TestCase):
    def setUp(self):
        self.first, self.second = self.enterContext(store_of(2))
        self.both = self.second.addresses + self.first.addresses

    def run_json(self, *words):
        done = launch.mqclient(self.both, "--json", *words)
        return done.returncode, json.loads(done.stdout)

    def why(self):
        status, findings = self.run_json("why")
        return status, [
            (each["shard"], each["kind"])
            for each in findings
            if each["kind"] != "tolerates_nothing"
        ]

    def start_web(self, *servers):
        """Return a function that makes a GET request."""
        peer = Peer(self.enterContext(launch.Web(self.first, servers=servers)).start().address, "")
        self.addCleanup(peer.http.close)
        return lambda path: peer.plain("GET", path, accept="application/json")

    def check_web(self, get, kinds):
        """The web process shows shard 2, which is listed first."""
        for query, cluster, kind in (
            ("", self.second, kinds[1]),
            ("?shard=1", self.first, kinds[0]),
        ):
            report = get(f"/status{query}").json
            self.assertEqual(
                (
                    report["findings"][0]["kind"],
                    report["error"],
                    [node["address"] for node in report["nodes"]],
                ),
                (kind, None, cluster.addresses),
            )
        self.assertEqual(get("/healthz").status, 200)
        self.assertRegex(get("/metrics").body, b"\nraftnet_clusters [01]\n")

    def test_a_list_of_two_shards(self):
        self.assertEqual(self.why(), (0, [(1, "all_well"), (2, "all_well")]))
        status, found = self.run_json("status")
        self.assertEqual(
            (status, found["error"], [node["shard"] for node in found["nodes"]]), (0, None, [2, 1])
        )
        self.check_web(self.start_web(*self.both), ["all_well", "all_well"])

    def test_a_backlog_of_any_shard_comes_first(self):
        with Client(self.first.addresses) as client:
            shards.move(client, [b"shop"], 2)
            fill_with_held_calls(client, max_messages=10)
        self.assertEqual(self.why(), (0, [(2, "held_calls"), (1, "all_well"), (2, "all_well")]))
        get = self.start_web(*self.first.addresses)
        wait_until(
            lambda: get("/status?shard=2").json["findings"][0]["kind"] == "held_calls",
            WAIT_S,
            "the web process reports the queue",
        )

    def test_the_first_listed_shard_is_down_at_the_start(self):
        self.second.kill()
        self.assertEqual(self.why(), (1, [(2, "nobody_answers"), (1, "all_well")]))
        get = self.start_web(*self.both)
        self.check_web(get, ["all_well", "nobody_answers"])
        self.second.start(WAIT_S)
        self.check_web(get, ["all_well", "all_well"])

    def test_a_restored_shard_is_not_healthy_until_it_is_synced(self):
        (address,), path = self.second.addresses, os.path.join(self.first.directory, "backup")
        earlier = self.start_web(address)
        self.assertEqual(earlier("/status").json["findings"][0]["kind"], "all_well")
        with Client(self.second.endpoint, WAIT_S) as client:
            client.backup(path, shard=2)
        self.second.kill()
        shutil.rmtree(self.second.data_of(address))
        self.second.nodes[0].arguments += ["--restore", path]
        self.second.start(WAIT_S)
        get = self.start_web(address)
        self.assertEqual(get("/status?shard=1").status, 404)  # it may be a copy for a test
        for kind, status, sample in (("shard_restored", 503, 1), ("all_well", 200, 0)):
            for each in (get, earlier):
                self.assertEqual(each("/status").json["findings"][0]["kind"], kind)
                self.assertEqual(each("/healthz").status, status)
            self.assertIn(
                b'\nraftnet_shard_restored{shard="2"} %d\n' % sample, get("/metrics").body
            )
            self.assertEqual(launch.mqclient([address], "shards", "sync").returncode, 0)
        self.assertEqual(earlier("/log").status, 200)

    def test_a_listed_shard_is_removed(self):
        get, of_both = self.start_web(*self.second.addresses), self.start_web(*self.both)
        self.assertEqual(launch.mqclient(self.both, "shards", "remove", 2).returncode, 0)
        self.assertEqual(self.why(), (0, [(1, "all_well"), (2, "shard_removed")]))
        for each in (get, of_both):
            self.assertEqual(each("/status").json["findings"][0]["kind"], "shard_removed")
        self.second.kill()
        self.assertRegex(of_both("/status").json["findings"][0]["text"], "^shard 1: all is well")
        self.assertEqual([get(path).status for path in ("/healthz", "/queues")], [200, 200])


if __name__ == "__main__":
    unittest.main()
