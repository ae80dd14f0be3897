"""The steps of containers.md, with the commands and probes of tools/deploy in Linux namespaces.

    python3 -m unittest tests.environments.containers.long_pods

`.ci/run` runs the first test, with a short delay of DNS. `.ci/measure deploy` runs all of them.
"""

import functools
import json
import os
import re
import tempfile
import unittest

from tests.environments.containers.containers import WAIT_S, Engine, unavailable
from tests.environments.containers.manual import Manual
from tests.environments.containers.standins import Compose, Kubernetes, checked
from tests.support import timelimits
from tools.processes import wait_until

STALE_S = 20.0 if timelimits.VARIABLE in os.environ else 1.0
# Enqueues numbers until SIGTERM, and prints each with its time. `example` is the pool's queue.
# Every tenth number goes through a new client, which may first dial an old address.
PRODUCER = """
import itertools, signal, time
from raftnet.client import Client
stopped = []
signal.signal(signal.SIGTERM, lambda *_: stopped.append(True))
with Client(timeout_s=120) as lasting:
    for number in itertools.takewhile(lambda _: not stopped, itertools.count()):
        began = time.monotonic()
        client = lasting if number % 10 else Client(timeout_s=120)
        client.queue("example" if number % 10 == 5 else "orders").enqueue(f"number {number};")
        print(number, "lasting" if client is lasting else "new", time.monotonic() - began)
        if client is not lasting:
            client.close()
        time.sleep(0.1)
"""
# Asks the web process by its name in DNS, and trusts only its certificate.
OVER_HTTPS = """
import os, ssl, sys, urllib.request as r
request = r.Request(sys.argv[1], b"over https;", {"Authorization": f"Bearer {sys.argv[2]}"})
r.urlopen(request, context=ssl.create_default_context(cafile="/data/https/cert.pem"))
"""


def numbers_in(text):
    return [int(number) for number in re.findall(r"number (\d+);", text)]


def count_voters(raftnet):
    return sum(member["voter"] for member in json.loads(raftnet("members", "--json")))


def with_logs(test):
    """Add the containers' output to a failure."""

    @functools.wraps(test)
    def run(self):
        try:
            test(self)
        except Exception as error:
            error.add_note(self.engine.logs())
            raise

    return run


@unittest.skipIf(unavailable(), f"no containers: {unavailable()}")
class Pods(unittest.TestCase):
    def setUp(self):
        folder = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        self.engine, self.manual = self.enterContext(Engine(folder, 40)), Manual(folder)

    def start_producer(self, url):
        producer = self.engine.start(
            "producer", ["python3", "-c", PRODUCER], {"RAFTNET_URL": url}, {}
        )
        self.wait_for_enqueues(producer)
        return producer

    def wait_for_enqueues(self, producer):
        def count():
            self.assertIsNone(producer.process.poll(), producer.log())
            return producer.log().count("\n")

        goal = count() + 10
        wait_until(lambda: count() >= goal, WAIT_S, "ten more enqueues")

    def stop_producer(self, producer, worker, name):
        """Check that the pool got its messages. Return the numbers in `orders`."""
        self.wait_for_enqueues(producer)
        producer.stop()
        lines = [line.split() for line in producer.log().splitlines()]
        for kind in ("lasting", "new"):
            times = [float(seconds) for _, client, seconds in lines if client == kind]
            timelimits.at_most(
                f"{name}: the slowest of {len(times):,} enqueues of a {kind} client",
                max(times),
                2,
                "s",
            )
        wanted = set(range(5, len(lines), 10))
        wait_until(lambda: set(numbers_in(worker.log())) == wanted, WAIT_S, "the pool is done")
        return [number for number in range(len(lines)) if number not in wanted]

    def check_web_and_pool(self, web, name, url, worker):
        checked(web.run(["python3", "-c", OVER_HTTPS, f"https://{name}:8080/queues/example", url]))
        wait_until(lambda: "over https;" in worker.log(), WAIT_S, "the pool gets the message")

    def start_kubernetes(self):
        """Return kubectl, a function that runs raftnet in a node's pod, and a token's URL."""
        kubectl = Kubernetes(self.engine, self.manual.folder)
        self.manual.follow("Start", kubectl)
        raftnet = functools.partial(kubectl, "exec", "raftnet-0", "--", "raftnet")
        return kubectl, raftnet, raftnet("token", "create", "shop").strip()

    def back_up(self, kubectl):
        self.manual.follow("Back up", kubectl)
        (backup,) = self.engine.volume("raftnet-backups").iterdir()
        self.assertRegex(backup.name, r"^(Mon|Tue|Wed|Thu|Fri|Sat|Sun)\.backup$")
        return backup.name

    def replace_web_pod(self, kubectl):
        """Check that a new web pod starts next to the old one, with the same certificate."""
        certificate = self.engine.volume("raftnet-web") / "https/cert.pem"
        old, before = kubectl.pods["raftnet-web"], certificate.read_bytes()
        kubectl("rollout", "restart", "deployment/raftnet-web")
        kubectl("rollout", "status", "deployment/raftnet-web")
        self.assertIsNot(kubectl.pods["raftnet-web"], old)
        self.assertNotIn("WARNING", kubectl.pods["raftnet-web"].log())
        self.assertEqual(certificate.read_bytes(), before)

    @with_logs
    def test_kubernetes_restarts_and_grows(self):
        kubectl, raftnet, url = self.start_kubernetes()
        pods, producer = kubectl.pods, self.start_producer(url)
        before = dict(self.engine.names)
        kubectl.stale_s = STALE_S
        self.manual.follow("Upgrade and restart", kubectl)
        self.assertEqual(sum(before[name] != self.engine.names[name] for name in before), 3)

        kubectl.stale_s = 0.0
        self.manual.follow("Grow from three to five nodes", kubectl)
        self.assertEqual(count_voters(raftnet), 5)
        orders = self.stop_producer(
            producer, pods["raftnet-worker"], f"Kubernetes with old addresses for {STALE_S:g} s"
        )
        self.assertEqual(numbers_in(raftnet("dequeue", "-q", "orders", "-n", "10000")), orders)
        self.back_up(kubectl)
        self.replace_web_pod(kubectl)
        self.check_web_and_pool(pods["raftnet-web"], "raftnet-web", url, pods["raftnet-worker"])
        self.assertEqual(kubectl.restarts, [])
        for pod in reversed(pods.values()):
            pod.stop()

    @with_logs
    def test_kubernetes_restores_a_backup(self):
        kubectl, raftnet, url = self.start_kubernetes()
        pods = kubectl.pods
        raftnet("enqueue", "-q", "orders", "number 1;")
        self.manual.edit("restore.yaml", "Mon.backup", self.back_up(kubectl))
        raftnet("enqueue", "-q", "orders", "number 2;")
        self.check_web_and_pool(pods["raftnet-web"], "raftnet-web", url, pods["raftnet-worker"])
        self.manual.follow("Restore", kubectl)
        self.assertEqual(count_voters(raftnet), 3)
        self.assertEqual(numbers_in(raftnet("dequeue", "-q", "orders", "-n", "10")), [1])
        wait_until(
            lambda: kubectl.reconcile() or len(kubectl.restarts) == 2,
            WAIT_S,
            "the web process and the pool have exited",
        )
        kubectl.wait_ready("raftnet-web")
        self.check_web_and_pool(pods["raftnet-web"], "raftnet-web", url, pods["raftnet-worker"])

    @with_logs
    def test_compose(self):
        docker = Compose(self.engine, self.manual.folder)
        containers = docker.containers

        def raftnet(*words):
            return docker("compose", "exec", "-T", "node1", "raftnet", *words)

        self.manual.follow("Start with compose", docker)
        url = raftnet("token", "create", "shop").strip()
        producer = self.start_producer(url)
        self.manual.follow("Upgrade and back up with compose", docker)
        self.assertTrue((self.manual.folder / "saved.backup").stat().st_size)
        orders = self.stop_producer(producer, containers["worker"], "compose")
        self.assertEqual(numbers_in(raftnet("dequeue", "-q", "orders", "-n", "10000")), orders)
        self.check_web_and_pool(containers["web"], "web", url, containers["worker"])


if __name__ == "__main__":
    unittest.main()
