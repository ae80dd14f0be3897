"""Release and reject against a node of a release that knows neither.

python3 -m unittest tests.upgrade.long_settling
"""

import asyncio
import tempfile
import unittest

from raftnet.client import Client, Outcome, RefusedError, Reject
from tests.support import forks, launch
from tests.upgrade import programs
from tests.web.api.asking import LIMIT_S
from tests.web.nodes import NodesCase
from tools.processes import LocalCluster

RELEASE = programs.MIXED[0]
UPGRADE = r"\A[^\n]*upgrade raftnet on all nodes[^\n]*\n?\Z"


class OlderNodeTest(NodesCase):
    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(RELEASE, folder)
        with forks.none(), programs.nodes_of(folder):
            cls.cluster = cls.enterClassContext(LocalCluster(1, status_s=LIMIT_S)).start()
        cls.blocking = cls.enterClassContext(Client(cls.cluster.addresses, LIMIT_S))

    def setUp(self):
        self.queue = self.blocking.queue(self._testMethodName)
        self.queue.enqueue_batch(["a", "b", "c"])

    def deliveries(self):
        return [(message.text, message.deliveries) for message in self.queue.lease(600, 3)]

    def test_a_loop_gives_back_with_nack(self):
        consumer = self.queue.consume()
        for message in consumer:
            if message.text == "b":
                consumer.stop()
        self.assertEqual(self.deliveries(), [("c", 2)])

    async def test_an_asyncio_loop_gives_back_with_nack(self):
        async for message in self.client.queue(self.queue.name).consume():
            if message.text == "b":
                break
        await self.client.close()
        self.assertEqual(self.deliveries(), [("b", 2), ("c", 2)])

    async def test_http_gives_back_with_nack(self):
        await self.post(f"/queues/{self.queue.name}/take", arrives=False)
        self.assertEqual(self.deliveries(), [("a", 2), ("b", 1), ("c", 1)])

    def test_a_block_retries_its_rejected_message(self):
        self.queue.configure(backoff="1h", backoff_max="1h")
        with self.assertRaisesRegex(RefusedError, UPGRADE), self.queue.dequeue(lease_s=600):
            raise Reject("bad")
        self.assertEqual(self.queue.describe().delayed, 1)

    async def test_reject_says_to_upgrade_and_changes_nothing(self):
        (message,) = self.queue.lease(600)
        steps = f'[{{"put": "k", "value": "v"}}, {{"reject": "{message.receipt}"}}]'
        with self.assertRaisesRegex(RefusedError, UPGRADE):
            message.reject()
        for answer in (
            await self.post(f"/reject/{message.receipt}"),
            await self.post("/execute", steps),
        ):
            self.assertEqual(answer.status, 501)
            self.assertRegex(answer.detail, UPGRADE)
        for words in (["reject", message.receipt], ["execute", steps]):
            done = await asyncio.to_thread(launch.mqclient, self.cluster.addresses, *words)
            self.assertEqual((done.returncode, done.stdout), (1, ""))
            self.assertRegex(done.stderr, UPGRADE)
        self.assertEqual((self.blocking.kv_get("k"), message.ack()), (None, Outcome.DONE))


if __name__ == "__main__":
    unittest.main()
