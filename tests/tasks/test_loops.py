"""An app has a client for each event loop, which ends together with the loop."""

import asyncio
import gc
import unittest
import warnings
import weakref

from raftnet import App
from tests.support.fakenode import FakeCluster


class LoopClientsTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.node = self.cluster.node()
        app = App("shop", self.node.address)
        self.addCleanup(lambda: app.client.close())

        @app.task
        def mail(number: int) -> None: ...

        self.mail = mail

    def test_a_loop_that_is_abandoned_without_being_closed_is_collected(self):
        loops = weakref.WeakSet()
        with warnings.catch_warnings(action="ignore", category=ResourceWarning):
            for number in range(5):
                loop = asyncio.SelectorEventLoop()
                loops.add(loop)
                loop.run_until_complete(self.mail.aenqueue(number))
            del loop
            gc.collect()
            gc.collect()  # the first one may have run finalizers
        self.assertEqual(list(loops), [])
        self.assertEqual(len(self.cluster.messages(b"shop")), 5)
        for connection in self.node.connections:
            connection._thread.join(30)
            self.assertFalse(connection._thread.is_alive())

    def test_a_loop_that_is_stopped_between_calls_keeps_its_connection(self):
        with asyncio.Runner() as runner:
            for number in range(5):
                runner.run(self.mail.aenqueue(number))
                gc.collect()
        self.assertEqual(len(self.node.connections), 1)
        self.assertEqual(self.cluster.machine.sessions.by_id, {})


if __name__ == "__main__":
    unittest.main()
