"""The nodes of the last release are upgraded under load, and nothing is lost. Needs Celery.

    python3 -m unittest tests.cluster.upgrade.long_rolling

A client, a pool, a Celery worker and a web process of the release run throughout (rollingshop.py).
After the nodes' upgrade, a pool and a web process of today share their queues.
"""

import itertools
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
import urllib.error
import urllib.request
from collections import Counter, defaultdict
from pathlib import Path

from raftnet import VERSION
from raftnet.client import Client, RefusedError
from raftnet.wire.operations import STATE_VERSION
from tests.support import forks, launch, releases
from tests.support.load import LoadThread
from tools.processes import ROOT, LocalCluster, wait_until

WAIT_S = 120.0
KINDS = ("plain", "http", "task", "celery")
PROGRESS = 30  # jobs of each kind after each step
REST_S = 0.01


class Poster(LoadThread):
    """Enqueues numbers over HTTP. Each goes to every web process, with one Idempotency-Key."""

    def __init__(self, web):
        super().__init__("poster")
        self.webs = [web]
        self.count = 0

    def work(self):
        while not self._stop_event.wait(REST_S):
            number = str(self.count)
            webs = self.webs if self.count % 2 else self.webs[::-1]
            for web in webs:
                request = urllib.request.Request(
                    f"http://{web.address}/queues/http",
                    number.encode(),
                    {"Idempotency-Key": number},
                )
                urllib.request.urlopen(request, timeout=WAIT_S).close()
            self.count += 1


class RollingUpgradeTest(unittest.TestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self.old = str(self.folder / "old")
        self.new = str(self.folder / "new")
        releases.unpack(releases.LAST_RELEASE, self.old)
        shutil.copytree(self.old, self.new)
        releases.put_todays(self.new)
        shutil.copy(Path(ROOT, "tests/cluster/upgrade/rollingshop.py"), self.folder)

        self.enterContext(forks.none())
        self.cluster = self.enterContext(LocalCluster(3, status_s=WAIT_S))
        with releases.nodes_of(self.old):
            self.cluster.start(WAIT_S)
        self.client = self.enterContext(Client(self.cluster.addresses, WAIT_S))
        self.processes = {}
        self.runs = defaultdict(Counter)  # how often each number has run, by kind
        self.versions = defaultdict(set)  # those that have run a job, by kind

    def start(self, name, root, *words):
        """Start Python in the application's folder, with the raftnet in `root`."""
        variables = {"PYTHONPATH": root, "RAFTNET_SERVERS": ",".join(self.cluster.addresses)}
        log = self.enterContext((self.folder / f"{name}.log").open("w"))
        process = subprocess.Popen(
            [sys.executable, *words],
            cwd=self.folder,
            env=os.environ | variables,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE if name == "producer" else log,
            stderr=log,
        )
        self.processes[name] = self.enterContext(process)
        self.addCleanup(process.kill)
        return process

    def start_pool(self, name, root):
        self.start(name, root, "-m", "raftnet", "work", "rollingshop:app", "--processes", "1")

    def wait_for(self, condition, what):
        """Read the jobs' notes until the condition holds. All programs must keep running."""

        def holds():
            for name, process in self.processes.items():
                self.assertIsNone(process.poll(), (self.folder / f"{name}.log").read_text())
            self.assertIsNone(self.poster.error)
            for message in self.client.queue("notes").dequeue_many(1000, wait_s=0.1):
                kind, number, version = message.text.split()
                self.runs[kind][int(number)] += 1
                self.versions[kind].add(version)
            return condition()

        wait_until(holds, WAIT_S, what)

    def wait_for_progress(self):
        goals = {kind: len(self.runs[kind]) + PROGRESS for kind in KINDS}
        self.wait_for(
            lambda: all(len(self.runs[kind]) >= goals[kind] for kind in KINDS), "more jobs have run"
        )

    def upgrade(self, node):
        """Restart the node with today's raftnet, and wait for it as the manual says."""
        node.signal(signal.SIGTERM)
        self.assertEqual(node.wait(WAIT_S), 0, node.last_line())
        self.wait_for_progress()
        with releases.nodes_of(self.new):
            node.start()
        self.wait_for(
            lambda: launch.mqclient([], "ready", node.address).returncode == 0, "the node is ready"
        )
        self.wait_for_progress()

    def check_that_new_features_are_refused(self, new_web):
        with self.assertRaisesRegex(RefusedError, "upgrade raftnet on all nodes"):
            self.client.queue("kept").configure(expired="dead-letter")
        request = urllib.request.Request(
            f"http://{new_web.address}/queues/kept", b"early", {"Idempotency-Key": "early"}
        )
        with self.assertRaises(urllib.error.HTTPError) as raised:
            urllib.request.urlopen(request, timeout=WAIT_S)
        with raised.exception as response:
            self.assertIn("upgrade raftnet on all nodes", json.load(response)["detail"])
        self.assertEqual(self.client.queue("kept").size().messages, 0)

    def test_nothing_is_lost(self):
        old_web = self.enterContext(launch.Web(self.cluster, root=self.old)).start()
        self.poster = Poster(old_web)
        self.poster.start()
        self.addCleanup(self.poster.end)
        self.start_pool("old pool", self.old)
        self.start(
            "celery", self.old, "-m", "celery", "-A", "rollingshop:celery", "worker", "-P", "solo"
        )
        producer = self.start("producer", self.old, "rollingshop.py")
        self.wait_for_progress()

        new_web = self.enterContext(launch.Web(self.cluster)).start()
        first, *others = self.cluster.nodes
        self.upgrade(first)
        self.client.transfer(first.address)  # so each version leads members of the other one
        self.wait_for_progress()
        self.check_that_new_features_are_refused(new_web)
        self.client.transfer(others[-1].address)
        self.check_that_new_features_are_refused(new_web)
        for node in others:
            self.upgrade(node)
        self.wait_for(
            lambda: self.client.leader_status().state_version == STATE_VERSION, "the state is new"
        )
        self.client.queue("kept").configure(expired="dead-letter")
        describe = urllib.request.Request(
            f"http://{old_web.address}/queues/kept", headers={"Accept": "application/json"}
        )
        with urllib.request.urlopen(describe, timeout=WAIT_S) as response:
            self.assertEqual(json.load(response)["settings"]["expired"], "dead_letter")

        (old_version,) = set(itertools.chain(*self.versions.values()))
        self.assertNotEqual(old_version, VERSION)
        self.poster.webs = [old_web, new_web]
        self.start_pool("new pool", self.new)
        self.versions.clear()
        self.wait_for(lambda: self.versions["task"] == {old_version, VERSION}, "both pools work")
        self.wait_for_progress()

        self.poster.end()
        producer.stdin.close()
        counts = dict.fromkeys(KINDS, int(producer.stdout.readline()))
        counts["http"] = self.poster.count
        self.wait_for(
            lambda: all(len(self.runs[kind]) >= counts[kind] for kind in KINDS), "all jobs have run"
        )
        for kind, count in counts.items():
            self.assertEqual(self.runs[kind], Counter(range(count)), kind)
        self.cluster.wait_settled(WAIT_S)
        for program in (*self.cluster.nodes, old_web, new_web):
            self.assertNotIn("Traceback", program.log_text())
        print(f"each job ran once: {counts}")


if __name__ == "__main__":
    unittest.main()
