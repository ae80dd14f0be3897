"""Health checks leave nothing behind, and the dashboard hides Celery's own queues.

python -m unittest tests.celery.long_healthchecks.Few
python -m unittest tests.celery.long_healthchecks.Many      2,000 pings
"""

import json
import os
import signal
import subprocess
import sys
import time
import unittest
from typing import NamedTuple
from urllib.request import urlopen

from raftnet.client import Client
from tests.celery.project import LIMIT_S, Project, kill, url_of
from tests.celery.shop import note
from tests.support import launch
from tests.support.steadyleader import STEADY_LEADER
from tests.web import exposition
from tools.processes import ROOT, LocalCluster, own_environment, wait_until

PREFIX = "shop/"
DRAINED = "shop/drained"
POLL_S = 0.5


class Traces(NamedTuple):
    rows: list[str]  # of the dashboard
    count: int  # that it shows above them
    series: set[tuple]  # of queues
    keys: set[str]
    node_rows: list[set[str]]  # of each node's statistics


class Few(unittest.TestCase):
    NODES = 1
    FORKED_PINGS = 10
    COMMAND_LINES = 1

    def setUp(self):
        self.cluster = self.enterContext(LocalCluster(self.NODES, arguments=STEADY_LEADER)).start()
        self.client = self.enterContext(Client(self.cluster.endpoint))
        self.plots = os.path.join(self.cluster.directory, "plots")
        self.web = self.enterContext(launch.Web(self.cluster, "--plots", self.plots)).start()
        self.project = self.enterContext(
            Project(url_of(self.cluster), broker_transport_options={"global_keyprefix": PREFIX})
        )

    def get(self, path):
        with urlopen(f"http://{self.web.address}/{path}", timeout=LIMIT_S) as response:
            return response.read().decode()

    def node_rows(self, address=None):
        return {queue.name: queue for queue in self.client.statistics(address, 2_500).queues}

    def wait_for_consumer(self, part):
        def is_waiting():
            return any(part in name and queue.waiting for name, queue in self.node_rows().items())

        wait_until(is_waiting, LIMIT_S, f"a consumer waits at a queue with {part!r} in its name")

    def traces(self):
        page = json.loads(self.get("page/queues?order=name"))
        metrics = exposition.read(self.get("metrics"))
        series = {
            (name, labels)
            for name, family in metrics.items()
            for labels in family.samples
            if name.startswith("raftnet_queue_")
        }
        return Traces(
            [row["name"] for row in page["queues"]],
            page["count"],
            series,
            set(self.client.kv),
            [set(self.node_rows(address)) for address in self.cluster.addresses],
        )

    def wait_for_traces(self, expected):
        """The reply and the binding of a killed probe take a moment to expire."""
        deadline = time.monotonic() + LIMIT_S
        while (found := self.traces()) != expected and time.monotonic() < deadline:
            time.sleep(POLL_S)
        self.assertEqual(found._asdict(), expected._asdict())

    def start_application(self):
        """Start a worker and a listener for events, and use two ordinary queues."""
        worker = self.project.start_worker("--pool", "solo", "--hostname", "shop")
        self.project.start("events", "--dump")
        for part in ("celeryev.", ".pidbox."):
            self.wait_for_consumer(part)
        self.project.app.control.enable_events()
        drained = self.client.queue(DRAINED)
        drained.enqueue("one")
        drained.dequeue()
        note.apply_async(["ran"], ignore_result=True)
        self.project.wait_for_notes(1)
        wait_until(
            lambda: any("/raftnet.pools/" in key for key in self.client.kv),
            LIMIT_S,
            "the worker has published its figures",
        )
        return worker

    def ping(self):
        variables = {"SHOP_SETTINGS": json.dumps(self.project.settings)}
        subprocess.run(
            [sys.executable, "-m", "tests.celery.probes", str(self.FORKED_PINGS)],
            env=own_environment() | variables,
            cwd=ROOT,
            check=True,
        )
        for _ in range(self.COMMAND_LINES):
            self.ping_from_the_command_line()

    def ping_from_the_command_line(self):
        self.project.run(
            "inspect", "ping", "--timeout", str(LIMIT_S), "--destination", "celery@shop"
        )

    def leave_before_the_reply(self, worker):
        """One probe gives up, and another is killed. Only then does the worker reply."""
        worker.send_signal(signal.SIGSTOP)
        probe = self.project.start(
            "inspect",
            "ping",
            "--timeout",
            str(LIMIT_S),
            control_queue_expires=1,
            broker_transport_options={"global_keyprefix": PREFIX, "lease_s": 1},
        )
        self.wait_for_consumer(".reply.")
        self.assertEqual(self.project.app.control.ping(timeout=0.01), [])
        kill(probe)
        worker.send_signal(signal.SIGCONT)
        # The worker replies in order. A ping from this process could get the late reply instead.
        self.ping_from_the_command_line()

    def test_rows_series_and_keys_stay_the_same(self):
        worker = self.start_application()
        wait_until(
            lambda: all(DRAINED in rows for rows in self.traces().node_rows),
            LIMIT_S,
            "the followers are up to date",
        )
        before = self.traces()
        self.assertEqual((before.rows, before.count), (["shop/celery", DRAINED], 2))

        self.ping()
        self.leave_before_the_reply(worker)
        self.wait_for_traces(before)
        self.assertEqual(self.node_rows()[DRAINED].acknowledged, 1)

        self.web.kill()
        with open(self.plots, "rb") as file:
            self.assertNotIn(b".reply.", file.read())


class Many(Few):
    NODES = 3
    FORKED_PINGS = 2_000
    COMMAND_LINES = 20
