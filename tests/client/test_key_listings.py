"""A listing yields named tuples, and a watch from its `read_index` must miss no change."""

import sys
import unittest
from unittest import mock

from raftnet.client import Client, ListedKey
from raftnet.client.calls import keys
from tests.client import asyncface
from tests.support.fakenode import FakeCluster

tearDownModule = asyncface.end_loop

NAMES = [b"p/a", b"p/b", b"p/c"]


class ReadIndexTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.client = self.enterContext(Client([self.cluster.node().address]))
        for name in NAMES:
            self.client.kv_put(name, "old")
        self.first_index = len(self.cluster.entries)
        self.enterContext(mock.patch.object(keys, "KEYS_PAGE", 1))

    def test_items_have_names_and_still_unpack(self):
        version = self.client.kv_put("q", json=[1])
        page = self.client.kv_page("q")
        self.assertEqual(page, (False, [(b"q", version, b"[1]")]))
        self.assertIs(page.has_more, False)
        for item in (page.items[0], next(self.client.kv_list("q"))):
            self.assertIsInstance(item, ListedKey)
            self.assertEqual((item.key, item.version, item.value), (b"q", version, b"[1]"))
            self.assertEqual((item.text, item.json()), ("[1]", [1]))

    def test_each_page_of_a_listing_has_the_index_of_the_first(self):
        seen = []
        for key, _, _ in self.client.kv_list("p/"):
            seen.append((key, self.client.read_index))
            self.client.kv_put(key, "new")
        self.assertEqual(seen, [(name, self.first_index) for name in NAMES])
        self.assertEqual(self.client.read_index, self.first_index)

    def test_a_read_inside_the_loop_does_not_replace_the_index_of_the_listing(self):
        for key, _, _ in self.client.kv_list("p/"):
            self.client.kv_put(key, "new")
            self.client.kv_get(key)
            self.assertEqual(self.client.read_index, len(self.cluster.entries))
        self.assertEqual(self.client.read_index, self.first_index)

    def test_a_program_that_asks_for_each_page(self):
        after = ""
        for name in NAMES:
            _, [(key, _, _)] = self.client.kv_page("p/", after, 1)
            self.assertEqual((key, self.client.read_index), (name, self.first_index))
            self.client.kv_put(key, "new")
            after = key.decode()

    def test_another_listing_has_its_own_index(self):
        for prefix, after in (("p/", ""), ("p/", "p/b"), ("p", "p/a")):
            self.client.kv_page("p/", "", 1)
            self.client.kv_put("other", "")
            self.client.kv_page(prefix, after, 1)
            self.assertEqual(self.client.read_index, len(self.cluster.entries))


class AsyncReadIndexTest(asyncface.OnAsyncClient, ReadIndexTest):
    module = sys.modules[__name__]


if __name__ == "__main__":
    unittest.main()
