"""Held calls and timers of version 0.2.0, during a rolling upgrade with old and new pools."""

import json
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.wire.operations import STATE_VERSION
from tests.sharding.stores import WAIT_S, clusters_of
from tests.support import forks, timelimits
from tests.upgrade import programs
from tools.processes import ROOT, wait_until

DELAY_S = 20
SHOP = """
from raftnet import App
app = App("shop")

@app.task(attempts=1)
def remind():
    return app.client.queue("shop").inspect(1, state="all")[0]      # the cluster time
"""
OLD_IMPORT = "from raftnet.tasks.holding import Held as hold"
NEW_IMPORT = "from raftnet.tasks.delivery.oncommit import hold"
PRODUCER = f"""
from shop import app, remind

call = remind.using(delay={DELAY_S}).bind()
hold(app.connection, [call])        # it is rolled back
held = hold(app.connection, [call] * 4)
print([held.ids, app.client.queue("shop").inspect(id=held.ids[0])[1][0].sent_ms], flush=True)
input()
held.commit()
"""


class RollingUpgradeTest(unittest.TestCase):
    def setUp(self):
        self.old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(programs.VERSION_0_2_0, self.old)
        self.enterContext(forks.none())
        with programs.nodes_of(self.old):
            (self.cluster,) = self.enterContext(clusters_of(1, nodes=3, arguments=()))
        self.client = self.enterContext(Client(self.cluster.addresses, WAIT_S))
        self.queue = self.client.queue("shop")
        Path(self.cluster.directory, "shop.py").write_text(SHOP, "utf-8")
        self.due_ms = {}  # by id

    def start(self, root, *arguments):
        variables = {"PYTHONPATH": root, "RAFTNET_SERVERS": ",".join(self.cluster.addresses)}
        process = self.enterContext(
            subprocess.Popen(
                [sys.executable, *arguments],
                cwd=self.cluster.directory,
                env=os.environ | variables,
                stdin=subprocess.PIPE,
                stdout=subprocess.PIPE,
            )
        )
        self.addCleanup(process.kill)
        return process

    def hold(self):
        """Return an old and a new producer, each with an open transaction."""
        producers = [
            self.start(self.old, "-c", OLD_IMPORT + PRODUCER),
            self.start(ROOT, "-c", NEW_IMPORT + PRODUCER),
        ]
        for producer in producers:
            ids, sent_ms = json.loads(producer.stdout.readline())
            self.due_ms |= dict.fromkeys(ids, sent_ms + 1000 * DELAY_S)
        return producers

    def commit(self, producers):
        for producer in producers:
            producer.communicate(b"\n", WAIT_S)
            self.assertEqual(producer.returncode, 0)

    def test_each_committed_call_runs_on_time(self):
        for root in self.old, ROOT:
            self.start(root, "-m", "raftnet", "work", "shop:app", "--processes=1", "--quiet")
        self.commit(self.hold())
        still_open = self.hold()
        for node in self.cluster.nodes:
            node.interrupt(WAIT_S)
            self.cluster.start(WAIT_S)
        wait_until(
            lambda: self.client.leader_status().state_version == STATE_VERSION,
            WAIT_S,
            "the cluster raises its state version",
        )
        self.commit(still_open)

        errors_s = [
            (self.queue.job(id).result(WAIT_S) - due_ms) / 1000
            for id, due_ms in self.due_ms.items()
        ]
        # A timer follows its producer's clock, which runs on during elections.
        timelimits.at_most("the error of a held call's time", max(map(abs, errors_s)), 5, "s")
        self.assertGreaterEqual(min(errors_s[-4:]), 0)  # these have no timer
        wait_until(
            lambda: len(self.queue.inspect(state="all")[1]) == 4,
            WAIT_S,
            "only the rolled-back calls are left",
        )
