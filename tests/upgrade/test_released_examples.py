"""The Python examples of the READMEs of releases run unchanged, but for the addresses:
these are nodes that are played in this process, and whose time hurries while somebody waits."""

import contextlib
import io
import re
import threading
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import Client
from raftnet.client.calls import dequeues
from raftnet.client.core.clocks import clock
from tests.client.fakenode import FakeCluster
from tests.documents import blocks

_FILE = Path(__file__).with_name("released_examples.md")


class ReleasedExamplesTest(unittest.TestCase):
    """Three nodes."""

    def setUp(self) -> None:
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.nodes = [self.cluster.node() for _ in range(3)]
        self.client = Client([self.nodes[0].address])
        self.addCleanup(self.client.close)
        self.hurried_s = 0.0
        self.enterContext(mock.patch.object(dequeues, "clock", lambda: clock() + self.hurried_s))
        self.over = threading.Event()
        hurry = threading.Thread(target=self.hurry)
        hurry.start()
        self.addCleanup(hurry.join)
        self.addCleanup(self.over.set)
        self.exactly_once, self.tour, *self.consumers = blocks.blocks(
            _FILE.name, _FILE.read_text("utf-8")
        )

    def hurry(self) -> None:
        """A second passes in each moment in which somebody waits."""
        while not self.over.wait(0.01):
            if self.cluster.waits():
                self.cluster._started -= 1.0
                self.hurried_s += 1.0

    def run_example(self, block: blocks.Block) -> str:
        """What it prints."""
        addresses = iter(self.nodes)
        text = re.sub(r"127\.0\.0\.1:500\d", lambda _: next(addresses).address, block.text)
        out = io.StringIO()
        with contextlib.redirect_stdout(out):
            exec(compile(text, _FILE.name, "exec"), {"client": self.client})  # noqa: S102
        return out.getvalue()

    def test_exactly_once(self) -> None:
        self.client.queue("a").enqueue_many(map(str, range(1, 26)))
        self.assertEqual(self.run_example(self.exactly_once), "")
        self.assertEqual(self.client.kv_get("sum").value, b"325")
        self.assertEqual([len(self.cluster.messages(name)) for name in (b"a", b"b")], [0, 25])

    def test_the_tour(self) -> None:
        self.assertEqual(self.run_example(self.tour), "hello\n")
        self.assertEqual(self.cluster.messages(b"jobs"), [])
        self.assertEqual(self.cluster.messages(b"b"), [b"x"])

    def test_the_consumers(self) -> None:
        self.assertEqual(list(map(self.run_example, self.consumers)), ["done: mail ada\n"] * 2)
        self.assertEqual(self.client.queue("jobs").describe().held_bytes, 0)


if __name__ == "__main__":
    unittest.main()
