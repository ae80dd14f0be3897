"""A setting of an Endpoint reaches every connection that is made from it."""

import asyncio
import os
import pickle
import tempfile
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

from raftnet.cli.editing.completion import Names
from raftnet.client import (
    AsyncClient,
    Client,
    Endpoint,
    ErrorCode,
    MalformedError,
    RefusedError,
)
from raftnet.report.why import look_around
from raftnet.web.observer.asking import Asking
from raftnet.wire import greeting
from raftnet.wire.frames import Kind, encode_frame
from raftnet.workers.pool import WorkerPool
from raftnet.zatt import messagepack
from raftnet.zatt.answers import Answers
from tests.support import fakenode
from tools.processes import wait_until

MARK = 77


class Marked(Endpoint):
    """An Endpoint whose greeting can be recognised by its request id."""

    def greeting(self):
        return encode_frame(Kind.HELLO, MARK, greeting.BODY)


def refuse(_):
    return fakenode.Refuse(ErrorCode.BAD_REQUEST)


def move(message):
    """Use the worker process's own client."""
    message.client.queue("moved").enqueue(message.data)


class EndpointTest(unittest.TestCase):
    """The endpoint names a follower, so the leader is reached only by a derived one."""

    def setUp(self):
        self.first_frames, self.seen, handle = {}, 0, fakenode._Connection._handle

        def note(connection, kind, request_id, body):
            self.first_frames.setdefault(connection, (kind, request_id))
            return handle(connection, kind, request_id, body)

        self.enterContext(mock.patch.object(fakenode._Connection, "_handle", note))
        self.cluster = fakenode.FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader, self.follower = self.cluster.node(), self.cluster.node()
        for node in self.cluster.nodes:
            node.handlers[Kind.WATCH] = refuse
        self.endpoint = Marked((self.follower.address,))

    def assert_connected(self):
        """Assert that there were new connections, and that each began with the marked greeting."""
        frames = list(self.first_frames.values())
        self.assertEqual(set(frames[self.seen :]), {(Kind.HELLO, MARK)})
        self.seen = len(frames)

    def test_client(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        client, node = self.enterContext(Client(self.endpoint)), self.follower.address

        def watch(**options):
            self.assertRaises(RefusedError, client.watch, "key", **options)

        for call in (
            lambda: client.kv_put("key", "value"),
            lambda: client.status(node),
            lambda: client.kv_get("key", local=node),
            watch,
            lambda: watch(local=node),
            lambda: client.snapshot(node),
            lambda: client.backup(os.path.join(folder, "backup")),
            lambda: self.assertRaises(RefusedError, client.add, self.stranger()),
        ):
            call()
            self.assert_connected()

    def stranger(self):
        other = fakenode.FakeCluster(b"d" * 16)
        self.addCleanup(other.close)
        node = other.node()
        node.handlers[Kind.INVITE] = refuse
        return node.address

    def test_async_client_and_the_clients_derived_from_it(self):
        async def use():
            async with AsyncClient(self.endpoint) as client:
                for call in (
                    lambda: client.kv_put("key", "value"),
                    client.snapshot,
                    lambda: client.status(self.leader.address),
                    lambda: Asking(client).reason(self.leader.address),
                ):
                    await call()
                    self.assert_connected()
                with self.assertRaises(RefusedError):
                    async with client.watch("key", local=self.leader.address):
                        pass
                self.assert_connected()

        asyncio.run(use())

    def test_worker_processes(self):
        client = self.enterContext(Client(self.endpoint))
        client.queue("jobs").enqueue("job")
        pool = WorkerPool(client.queue("jobs"), move, processes=1)
        ended = self.enterContext(ThreadPoolExecutor(1)).submit(pool.run)
        self.addCleanup(pool.stop)
        wait_until(
            lambda: ended.result() if ended.done() else self.cluster.messages(b"moved"),
            60,
            "the job is done",
        )
        self.assert_connected()

    def test_why_and_completion(self):
        self.assertEqual(len(look_around(self.endpoint, 10.0).answered), 2)
        self.assert_connected()
        names = Names(self.endpoint)
        self.addCleanup(names.close)
        names.queues("")
        self.assert_connected()

    def test_zatt(self):
        async def use():
            answers = Answers(self.endpoint, print)
            await answers.answer(messagepack.pack({"type": "get"}))
            await answers._client.close()

        asyncio.run(use())
        self.assert_connected()

    def test_redirect_is_a_setting_too(self):
        for client in (
            Client(self.endpoint, redirect=False),
            Client(self.endpoint.only(self.follower.address)),
            AsyncClient(self.endpoint, redirect=False).blocking(),
        ):
            with client, self.assertRaises(RefusedError):
                client.queues()
            self.assert_connected()
        self.assertEqual(self.leader.connections, [])

    def test_it_is_plain_data(self):
        self.assertEqual(pickle.loads(pickle.dumps(self.endpoint)), self.endpoint)
        self.assertEqual(Client("a:1,b:2").endpoint, Endpoint(("a:1", "b:2")))

    def test_no_server(self):
        self.assertRaisesRegex(MalformedError, "servers is empty", Client([]).queues)
        self.assertRaisesRegex(MalformedError, "servers is empty", AsyncClient, [])


if __name__ == "__main__":
    unittest.main()
