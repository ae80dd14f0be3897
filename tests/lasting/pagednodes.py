"""PagedCase: the base of tests with real nodes that page a backlog of a few MiB. Linux only."""

import contextlib
import glob
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet.client import Client
from tests.lasting.measures import AVAILABLE
from tools.processes import LocalCluster, wait_until

LIMIT_S = 120.0
BODY_BYTES = 512
BATCH = 3_000       # 1.5 MiB, so a node checks its budget and starts a write after each batch


def bodies(name, start, stop):
    """Return bodies that differ from each other, and from those of other queues."""
    return [f"<{name} {number}>".encode().ljust(BODY_BYTES, b".") for number in range(start, stop)]


def data_of(messages):
    return [message.data for message in messages]


def directory_of(node):
    return node.arguments[node.arguments.index("--data") + 1]


def find_paged(node, body):
    """Return the path of the page file that holds this body, and its offset; or None."""
    for path in glob.glob(os.path.join(directory_of(node), "pages-*")):
        with contextlib.suppress(FileNotFoundError):        # removed meanwhile
            if (offset := Path(path).read_bytes().find(body)) >= 0:
                return path, offset
    return None


def wait_paged(node, body):
    return wait_until(lambda: find_paged(node, body), LIMIT_S, f"{node.address} writes a page")


def flip(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset + BODY_BYTES // 2)
        file.write(b"/")        # differs from "." in one bit


def truncate(path, offset):
    os.truncate(path, offset + BODY_BYTES // 2)


@unittest.skipUnless(AVAILABLE, "nodes are measured through /proc")
class PagedCase(unittest.TestCase):
    """After `start`, the queue "ballast" has used up the memory budget, so new bodies are paged."""

    def new_cluster(self, count, *arguments, memory="80M"):
        """Return a cluster that pages above 1/32 of `memory`."""
        return self.enterContext(LocalCluster(count, arguments=["--memory", memory, *arguments]))

    def start(self, cluster, ballast=2 * BATCH):
        self.cluster = cluster.start(LIMIT_S)
        self.client = self.enterContext(Client(cluster.addresses, LIMIT_S))
        self.enqueue("ballast", 0, ballast)
        return cluster.nodes[0]

    def enqueue(self, name, start, stop):
        for first in range(start, stop, BATCH):
            self.client.queue(name).enqueue_batch(bodies(name, first, min(stop, first + BATCH)))

    def page(self, name, node):
        """Enqueue two batches. Return where the node has the first body, which is only on disk."""
        self.enqueue(name, 0, BATCH)
        place = wait_paged(node, *bodies(name, 0, 1))
        self.enqueue(name, BATCH, 2 * BATCH)
        wait_paged(node, *bodies(name, BATCH, BATCH + 1))       # so the first write has ended
        return place

    def stopped_by(self, node, call):
        """Check that `call()` stops the node with one line. Restart the node, and return the result
        of the call, which the client has retried meanwhile."""
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(call)
            self.assertEqual(node.wait(LIMIT_S), 1)
            said = [line for line in node.log_text().splitlines() if not line.startswith("[")]
            node.start()
        self.assertEqual(len(said), 1, said)
        self.assertRegex(said[0], rf"{directory_of(node)}/pages-\d+\b.*: the page's checksum does "
                                  "not match; check the disk, then restart the node")
        return result.result()

    def assert_bodies(self, found, name, start, stop):
        self.assertEqual(len(found), stop - start)
        for body, expected in zip(found, bodies(name, start, stop), strict=True):
            self.assertEqual(body, expected)

    def assert_drains(self, name, start, stop):
        pieces = self.client.queue(name).dequeue_pieces()
        self.assert_bodies([message.data for piece in pieces for message in piece], name, start,
                           stop)
