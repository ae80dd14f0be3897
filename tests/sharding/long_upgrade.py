"""A rolling upgrade from 5a991f6 to a sharded store. `.ci/measure releases` runs it.

python3 -m unittest tests.sharding.long_upgrade
"""

import contextlib
import tempfile
import threading
import unittest
import urllib.request

from raftnet.wire.operations import STATE_VERSION
from tests.crash.history import History
from tests.crash.run import QUEUE, Worker, check
from tests.sharding.stores import WAIT_S, StoreCase, clusters_of
from tests.support import forks, launch
from tests.upgrade import programs
from tools.processes import (
    ROOT,
    LocalCluster,
    wait_until,
)

RELEASE = programs.VERSION_3


class UpgradeTest(StoreCase):
    def setUp(self):
        self.old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(RELEASE, self.old)
        self.enterContext(forks.none())
        with programs.nodes_of(self.old):
            first = self.enterContext(LocalCluster(3, status_s=WAIT_S)).start(WAIT_S)
        self.clusters = [first, *self.enterContext(clusters_of(1))]
        super().setUp()

    @contextlib.contextmanager
    def web(self, root):
        """Run a web process of that program, and yield a function that enqueues with a key."""

        def enqueue(key):
            request = urllib.request.Request(
                f"http://{web.address}/queues/once", key.encode(), {"Idempotency-Key": key}
            )
            with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
                request, timeout=WAIT_S
            ) as response:
                return response.read()

        with launch.Web(self.clusters[0], root=root).start() as web:
            yield enqueue

    def test_it(self):
        first, second = self.clusters
        with self.web(self.old) as enqueue:
            answer = enqueue("old")
        history, stop = History(), threading.Event()
        workers = [
            Worker(number, first.addresses, history, stop, number, rest_s=0.005)
            for number in range(4)
        ]

        def wait_for_load():
            target = len(history.enqueues) + 50
            wait_until(
                lambda: stop.is_set() or len(history.enqueues) >= target,
                WAIT_S,
                "the clients get replies",
            )

        with contextlib.ExitStack() as stack:
            for worker in workers:
                worker.start()
                stack.callback(worker.end)
            for node in first.nodes:
                self.fails(1, "upgrade raftnet on all nodes", "shards", "add", second.addresses[0])
                self.assertEqual(node.interrupt(WAIT_S), 0)
                node.start().wait_ready(WAIT_S)
                wait_for_load()
            wait_until(
                lambda: first.leader(WAIT_S).status().state_version == STATE_VERSION,
                WAIT_S,
                "the cluster raises its state version",
            )
            self.assertEqual(self.succeeds("shards", "add", second.addresses[0]), "2\n")
            with self.web(ROOT) as enqueue:
                self.assertEqual(enqueue("old"), answer)
            for target in (2, 1):
                self.put(target, QUEUE)
                wait_for_load()
        check(first, first.addresses, history, workers)

        self.put(2, "once", "moved")
        with self.web(ROOT) as enqueue:
            self.assertEqual(enqueue("old"), answer)
        self.assertEqual([each.text for each in self.client.queue("once").peek(9)], ["old"])
        self.check_the_released_client()

    def check_the_released_client(self):
        self.succeeds("enqueue", "-q", "stays", "-", given="1\n2\n", root=self.old)
        self.succeeds("kv", "put", "stays", "v", root=self.old)
        self.assertEqual(self.succeeds("dequeue", "-q", "stays", "-n", 2, root=self.old), "1\n2\n")
        for words in (
            ["enqueue", "-q", "moved", "x"],
            ["dequeue", "-q", "moved"],
            ["size", "-q", "moved"],
            ["kv", "put", "moved", "v"],
            ["kv", "list"],
            ["queues"],
        ):
            self.fails(1, "upgrade raftnet on this client", *words, root=self.old)
        self.assertEqual(self.client.queue("moved").size().messages, 0)


if __name__ == "__main__":
    unittest.main()
