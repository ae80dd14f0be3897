"""What a client concludes from the greetings and maps of nodes, without I/O."""

import unittest
from types import SimpleNamespace

from raftnet.client import Client, RefusedError
from raftnet.client.core.leadersearch import LeaderSearch
from raftnet.client.core.race import LeaderRace
from raftnet.wire import requests, shards
from raftnet.wire.auth import ROOT_GRANT
from raftnet.wire.greeting import Sharding
from raftnet.wire.shards import Shard, ShardMap, View

STORE = ShardMap(
    b"a" * 16,
    2,
    tuple(
        Shard(letter.encode() * 16, tuple(f"{letter}:{port}" for port in (1, 2, 3)))
        for letter in "abc"
    ),
)


def reply(number, shard_map=STORE, is_restored=False):
    view = View(0, number, 0, 0, is_restored, False, shard_map, None)
    return requests.encode_read_reply(1, 0, shards.encode_view(view))


class ShardSearchTest(unittest.TestCase):
    def begin(self, servers):
        self.client = Client(servers)
        self.search = LeaderSearch(self.client._nodes)

    def greets(self, address, body=None, sharding=Sharding.SHARD):
        """Return why the node is not used, or None. Its host is the letter of its cluster id."""
        met = SimpleNamespace(
            address=address,
            cluster_id=address[0].encode() * 16,
            sharding=sharding,
            grant=ROOT_GRANT,
        )
        if self.search.shards.wants_map(met):
            return self.search.shards.take_map(met, body) or self.search.stranger(met)
        return self.search.stranger(met)

    def test_an_unsharded_cluster_is_not_asked_for_a_map(self):
        self.begin("a:1")
        self.assertIsNone(self.greets("a:1", sharding=Sharding.NO))

    def test_another_shard_tells_the_nodes_of_the_first(self):
        self.begin("a:1,b:1,c:1")
        self.assertIn("belongs to shard 2", str(self.greets("b:1", reply(2))))
        self.assertEqual(self.client.known_nodes, ["a:1", "a:2", "a:3"])

    def test_the_first_servers_shard_is_found_by_its_ip_address(self):
        self.begin("alias:1,b:1")
        race = LeaderRace(self.search, 0.0)
        race.found(race.take_due(0.0), [(0, 0, 0, "", ("a", 2))])
        self.assertIn("belongs to shard 2", str(self.greets("b:1", reply(2))))
        self.assertEqual(self.client._nodes.shard, 1)

    def test_a_long_list_is_tried_from_both_ends(self):
        self.begin("a:1,a:2,a:3,b:1,b:2,b:3")
        self.search.failed(self.search.next_address(), TimeoutError(), 1.0)
        self.assertEqual(self.search.next_address(), "b:3")

    def test_a_node_that_is_still_starting_is_no_stranger_yet(self):
        self.begin("a:1,b:1")
        self.assertIsNone(self.greets("a:1", sharding=Sharding.UNKNOWN))
        self.assertIn("still starting", str(self.greets("b:1", sharding=Sharding.UNKNOWN)))
        self.assertIn("belongs to shard 2", str(self.greets("b:1", reply(2))))

    def test_a_copy_of_the_store_is_a_stranger(self):
        self.begin("a:1,x:1")
        self.greets("a:1", reply(1))
        copy = STORE._replace(
            version=3,
            shards=tuple(Shard(letter.encode() * 16, (f"{letter}:1",)) for letter in "xyz"),
        )
        with self.assertRaisesRegex(RefusedError, "shards sync x:1.*otherwise correct its servers"):
            self.greets("x:1", reply(1, copy))
        self.assertEqual(self.client.shard_map, STORE)

    def test_a_restored_shard_leads_only_to_shards_that_are_listed_too(self):
        self.begin("x:1")
        self.assertIsNone(self.greets("x:1", reply(1, is_restored=True)))
        self.assertIsNone(self.client.shard_map)
        self.begin("x:1,b:1")
        self.assertIn("shards sync", str(self.greets("x:1", reply(1, is_restored=True))))
        self.assertIn("belongs to shard 2", str(self.greets("b:1", reply(2))))
        self.assertEqual(self.client.shard_map, STORE)

    def test_a_url_alternates_between_shards(self):
        self.begin("a:1")
        self.greets("a:1", reply(1))
        self.assertEqual(
            self.client._routes.url_addresses(["b:1", "b:2"]),
            ["b:1", "a:1", "c:1", "b:2", "a:2", "c:2", "a:3", "c:3"],
        )


if __name__ == "__main__":
    unittest.main()
