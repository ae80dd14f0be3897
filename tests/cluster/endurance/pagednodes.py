"""PagedCase: the base of tests with real nodes that page a backlog of a few MiB. Linux only."""

import contextlib
import glob
import os
import unittest
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from raftnet.client import Client
from raftnet.storage.pagetable import file_name
from raftnet.storage.snapshot import SNAPSHOT_NAME, SnapshotFile
from tests.cluster.endurance.measures import AVAILABLE
from tools.decoding.readonlydisk import Progress, open_snapshot
from tools.processes import LocalCluster, check_digests, wait_until

LIMIT_S = 120.0
BODY_BYTES, PAGE_BODIES = 512, 256
BATCH = 3_000  # 1.5 MiB, so a node checks its budget and starts a write after each batch
LAST_PAGED = 2 * BATCH - PAGE_BODIES - 1  # a body in the last full page of two batches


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
        with contextlib.suppress(FileNotFoundError):  # removed meanwhile
            if (offset := Path(path).read_bytes().find(body)) >= 0:
                return path, offset
    return None


def wait_paged(node, body):
    return wait_until(lambda: find_paged(node, body), LIMIT_S, f"{node.address} writes a page")


def page_table(node):
    """Return the pages that the node's current snapshot refers to."""
    if not os.path.exists(os.path.join(directory_of(node), SNAPSHOT_NAME)):
        return []
    with open_snapshot(directory_of(node), Progress()) as disk:
        return SnapshotFile.open(disk, SNAPSHOT_NAME).pages


def refers_to(node, path, offset):
    return any(
        path.endswith(file_name(place.file)) and 0 <= offset - place.offset < place.size
        for place in page_table(node)
    )


def wait_saved(client, node, name, number):
    """Wait until the node has a snapshot that refers to the page of this body. A page is in its
    file before the writing thread has recorded its place, and a snapshot in between copies it."""
    place = wait_paged(node, *bodies(name, number, number + 1))

    def is_saved():
        client.snapshot(node.address)
        if refers_to(node, *place):
            return True
        client.execute([{"delete": name}])  # the next snapshot needs a new entry in this shard
        return False

    wait_until(is_saved, LIMIT_S, f"the snapshot of {node.address} refers to the page")


def flip(path, offset):
    with open(path, "r+b") as file:
        file.seek(offset + BODY_BYTES // 2)
        file.write(b"/")  # differs from "." in one bit


def truncate(path, offset):
    os.truncate(path, offset + BODY_BYTES // 2)


@unittest.skipUnless(AVAILABLE, "nodes are measured through /proc")
class PagedCase(unittest.TestCase):
    """After `start`, the queue "ballast" has used up the memory budget, so new bodies are paged."""

    def new_cluster(self, count, *arguments, memory="92M", **options):
        """Return a cluster that pages above 1/32 of `memory`.

        The default is about the highest limit at which two batches of ballast start the paging. A
        test must stay well below it: from 90 % on, nodes refuse batches and shorten leases.
        """
        return self.enterContext(
            LocalCluster(count, arguments=["--memory", memory, *arguments], **options)
        )

    def start(self, cluster, ballast=2 * BATCH):
        self.cluster = cluster.start(LIMIT_S)
        self.client = self.enterContext(Client(cluster.endpoint, LIMIT_S))
        self.enqueue("ballast", 0, ballast)
        return cluster.nodes[0]

    def start_for_many_backlogs(self, count):
        """Start nodes with more memory, because a restart replays all backlogs that have passed."""
        return self.start(self.new_cluster(count, memory="128M"), ballast=3 * BATCH)

    def enqueue(self, name, start, stop):
        for first in range(start, stop, BATCH):
            self.client.queue(name).enqueue_batch(bodies(name, first, min(stop, first + BATCH)))

    def page(self, name, node):
        """Enqueue two batches. Return where the node has the first body, which is only on disk."""
        self.enqueue(name, 0, BATCH)
        place = wait_paged(node, *bodies(name, 0, 1))
        self.enqueue(name, BATCH, 2 * BATCH)
        wait_paged(node, *bodies(name, LAST_PAGED, LAST_PAGED + 1))  # so no write follows
        return place

    def save(self, name, node):
        """Like `page`, and have the node take a snapshot that refers to all full pages."""
        place = self.page(name, node)
        wait_saved(self.client, node, name, LAST_PAGED)
        self.assertTrue(refers_to(node, *place))
        return place

    def wait_voter(self, node):
        """Wait until this new node is a voter, and has the same state as the others."""
        node_id = node.wait_ready(LIMIT_S).node_id
        wait_until(
            lambda: (
                {
                    member.address: member.node_id
                    for member in self.client.members()
                    if member.voter
                }.get(node.address)
                == node_id
            ),
            LIMIT_S,
            "it is a voter",
        )
        check_digests(self.cluster.wait_settled(LIMIT_S).values())

    def last_words(self, node):
        """Wait until the node exits with an error, and return its one line about that."""
        self.assertEqual(node.wait(LIMIT_S), 1)
        said = [line for line in node.log_text().splitlines() if not line.startswith("[")]
        self.assertEqual(len(said), 1, said)
        return said[0]

    def stopped_by(self, node, call):
        """Check that `call()` stops the node with one line. Restart the node, and return the result
        of the call, which the client has retried meanwhile."""
        with ThreadPoolExecutor(1) as pool:
            result = pool.submit(call)
            said = self.last_words(node)
            node.start()
        self.assertRegex(
            said,
            rf"{directory_of(node)}/pages-\d+: damaged at byte \d+: the page's "
            "checksum does not match; check the disk, then restart the node",
        )
        return result.result()

    def assert_bodies(self, found, name, start, stop):
        self.assertEqual(len(found), stop - start)
        for body, expected in zip(found, bodies(name, start, stop), strict=True):
            self.assertEqual(body, expected)

    def assert_holds(self, node, name, start, stop):
        """Check this node's own copy of a queue."""
        self.assert_bodies(
            data_of(self.client.queue(name).peek(stop, local=node.address)), name, start, stop
        )

    def assert_drains(self, name, start, stop):
        pieces = self.client.queue(name).dequeue_pieces()
        self.assert_bodies(
            [message.data for piece in pieces for message in piece], name, start, stop
        )
