"""A server list that names several clusters is a failure wherever the cluster is judged."""

import json
import unittest

from raftnet.web.dashboard.sentences import finding_object
from tests.support import forks
from tests.support.launch import mqclient
from tests.web.nodes import NodesCase
from tools.processes import LocalCluster

TEXT = "the servers belong to 3 different clusters"


def setUpModule():
    forks.instead_of_starts()
    cluster = unittest.enterModuleContext(LocalCluster(3, founders=False))
    for address in cluster.addresses:
        cluster.add(address, [address]).start()
    for node in cluster.nodes:
        node.wait_ready()
        assert mqclient([node.address], "enqueue", "hello").returncode == 0
    CommandLineTest.servers, WebTest.cluster = cluster.addresses, cluster


class CommandLineTest(unittest.TestCase):
    """Each of three nodes has founded a cluster of its own."""

    def test_why(self):
        done = mqclient(self.servers, "why", "--json")
        findings = json.loads(done.stdout)
        self.assertEqual((done.returncode, findings[0]["wrong"]), (1, True))
        self.assertIn(TEXT, findings[0]["text"])
        self.assertNotIn("all is well", done.stdout)

    def test_status(self):
        for servers, words in ((self.servers, []), (self.servers[:1], self.servers)):
            done = mqclient(servers, "status", *words)
            self.assertEqual(done.returncode, 1)
            self.assertIn(TEXT, done.stderr)
        done = mqclient(self.servers, "status", "--json")
        self.assertEqual(done.returncode, 1)
        self.assertIn(TEXT, json.loads(done.stdout)["error"])

    def test_one_of_them_alone_is_no_failure(self):
        self.assertEqual(mqclient(self.servers[:1], "status").returncode, 0)


class WebTest(NodesCase):
    """The same through a web process."""

    async def test_health(self):
        for _ in range(2):  # the second answer comes from memory
            answer = await self.get("/healthz")
            self.assertEqual(answer.status, 503)
            self.assertIn(TEXT.encode(), answer.body)

    async def test_metrics_and_health_after_a_scrape(self):
        self.assertIn(b"\nraftnet_clusters 3\n", (await self.get("/metrics")).body)
        self.assertEqual((await self.get("/healthz")).status, 503)

    async def test_status_and_dashboard(self):
        report = await self.api._service.observer.explained()
        shown = finding_object(report.findings[0])
        self.assertEqual(
            (shown["level"], shown["headline"]),
            ("now", "The servers belong to different clusters."),
        )
        self.assertIn(TEXT, report.status["error"])


if __name__ == "__main__":
    unittest.main()
