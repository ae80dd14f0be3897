"""Arguments that must work or must be refused. test_wrong_values.py would allow either."""

import asyncio
import math
import pickle
import unittest
from pathlib import Path

from raftnet import AsyncClient, Client, Endpoint, MalformedError
from raftnet.security.credentials import format_url
from tests.support.secretfiles import secret
from tools.processes import LocalCluster

TEXTS = ("hello", b"hello", bytearray(b"hello"), "")


class PlainArgumentsTest(unittest.TestCase):
    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses))

    def setUp(self):
        self.queue = self.client.queue(self.id()[-60:])

    def taken(self):
        return [message.text for message in self.queue.dequeue_many(100)]

    def test_a_single_string_is_not_a_list_of_messages(self):
        queue = self.queue
        for method in (
            queue.enqueue_batch,
            queue.enqueue_many,
            queue.enqueue_stream,
            queue.enqueue_command,
        ):
            for text in TEXTS:
                with self.assertRaisesRegex(MalformedError, r"^messages must be a list.*write \["):
                    method(text)
        self.assertEqual(self.taken(), [])

    def test_nor_is_it_for_asyncio(self):
        async def refuse():
            async with AsyncClient(self.cluster.addresses) as client:
                queue = client.queue(self.queue.name)
                for method in (queue.enqueue_batch, queue.enqueue_many, queue.enqueue_stream):
                    for text in TEXTS:
                        with self.assertRaisesRegex(MalformedError, "^messages must be a list"):
                            await method(text)

        asyncio.run(refuse())
        self.assertEqual(self.taken(), [])

    def test_a_single_string_is_not_a_list_of_addresses(self):
        (address,) = self.cluster.addresses
        for call in (
            lambda: self.client.set_members(address),
            lambda: Client(Endpoint(address)),
            lambda: self.client.endpoint.at(address),
        ):
            with self.assertRaisesRegex(MalformedError, "(addresses|servers) must be a"):
                call()

    def test_any_other_iterable_is_a_list_of_messages(self):
        class Indexed:
            def __getitem__(self, index):
                return ["ab", "cd"][index]

        for method in (self.queue.enqueue_batch, self.queue.enqueue_many):
            for messages in (("ab", b"cd"), {"ab": 1, "cd": 2}, iter(["ab", "cd"]), Indexed()):
                method(messages)
                self.assertEqual(self.taken(), ["ab", "cd"])

    def test_a_backup_takes_a_path(self):
        path = Path(self.cluster.directory) / "backup"
        self.assertEqual(self.client.backup(path).size, path.stat().st_size)

    def test_a_resume_token_is_taken_as_it_is(self):
        with Client(self.cluster.addresses) as first:
            id = first.queue(self.queue.name).enqueue("once")
            first.keep_replies()
            token = first.resume_token

        async def resume_with_asyncio():
            async with AsyncClient(self.cluster.addresses, resume=token) as again:
                return await again.queue(self.queue.name).enqueue("once")

        for resume in (token, token.rpartition(":")[0]):
            with Client(self.cluster.addresses, resume=resume) as again:
                self.assertEqual(again.queue(self.queue.name).enqueue("once"), id)
                again.keep_replies()
        self.assertEqual(asyncio.run(resume_with_asyncio()), id)
        self.assertEqual(self.taken(), ["once"])

    def test_an_address_of_another_type_gets_an_example(self):
        for local in (True, ("127.0.0.1", 1), 1):
            with self.assertRaisesRegex(MalformedError, '^local must be .* such as "127.0.0.1:'):
                self.queue.size(local=local)

    def test_the_error_for_a_wrong_type_is_also_a_type_error(self):
        with self.assertRaises(TypeError) as caught:
            self.queue.enqueue_batch(5)
        self.assertIsInstance(pickle.loads(pickle.dumps(caught.exception)), MalformedError)

    def test_no_error_shows_a_token(self):
        token = format_url(self.cluster.addresses, secret().credential("ada", 1))
        for call in (
            lambda: self.queue.size(local=token),
            lambda: Client([token, 1]),
            lambda: self.client.set_members(token),
            lambda: Client(token.encode()),
            lambda: Client(self.cluster.addresses, secret=token.encode()),
        ):
            with self.assertRaises(MalformedError) as caught:
                call()
            self.assertNotIn(token.partition("@")[0][-12:], str(caught.exception))

    def test_loose_values_with_a_plain_meaning_work(self):
        self.queue.enqueue_batch(["a", "b"])
        self.assertEqual(self.queue.redrive(self.queue.name + "2", limit=math.inf), 2)
        self.assertEqual(len(list(self.client.log(limit=1e6))), len(list(self.client.log())))
        self.assertIsNone(self.queue.dequeue(wait_s=-1))
        for leased, removed in ((0, 0), (None, 0), ("", 0), (1, 1), ("True", 1), ("yes", 1)):
            self.queue.enqueue("a")
            self.queue.lease(600)
            self.assertEqual(self.queue.purge(leased), removed)
            self.queue.purge(True)
