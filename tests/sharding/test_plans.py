"""The client's decisions that need no cluster: merging pages, and owners after a restore."""

import functools
import unittest

from raftnet.client.calls import restoring
from raftnet.client.calls.routing import merge
from raftnet.wire.shards import Label, ShardMap, View
from raftnet.wire.slots import slot_of
from tests.machine.sharding.shardcase import THREE_SHARDS


def rows(*names):
    return [(name.encode(), 0) for name in names]


class MergeTest(unittest.TestCase):
    def test_it_ends_where_the_first_page_was_cut(self):
        pages = [((True, rows("a", "d")), None), ((False, rows("b", "c", "e")), None)]
        self.assertEqual(merge(pages, 9), (True, rows("a", "b", "c", "d")))
        self.assertEqual(merge(pages, 3), (True, rows("a", "b", "c")))
        self.assertEqual(merge(pages[1:], 3), (False, rows("b", "c", "e")))

    def test_a_slot_that_moved_between_two_pages_counts_once(self):
        pages = [((False, rows("a")), None), ((False, rows("a", "b")), 1 << slot_of(b"b"))]
        self.assertEqual(merge(pages, 9), (False, rows("a", "b")))


class RestoreTest(unittest.TestCase):
    """Shard 2 was restored. Each view is given by its row for slot 5."""

    def plan(self, first, restored, parcel=None):
        views = {number: View(0, number, 0, 0, number == 2, False,
                              THREE_SHARDS.with_rows([(5, *row)]), parcel if number == 1 else None)
                 for number, row in ((1, first), (2, restored))}
        newest = functools.reduce(ShardMap.merged, (view.map for view in views.values()))
        maps, losses = restoring.plan(views, newest)
        return maps[2].owners[5], maps[2].epochs[5], losses

    def test_nothing_has_moved(self):
        self.assertEqual(self.plan((2, 1), (2, 1)), (2, 3, []))

    def test_it_gave_the_slot_away(self):
        self.assertEqual(self.plan((1, 2), (2, 1)),
                         (1, 2, ["shard 2 deletes its outdated copy of 1 slot (5)"]))

    def test_it_received_the_slot(self):
        self.assertEqual(self.plan((2, 1), (1, 0)), (2, 3, ["shard 2 starts empty in 1 slot (5)"]))

    def test_a_parcel_still_holds_the_slot(self):
        label = Label(THREE_SHARDS.store_id, 1, 2, 9, 0, 1, 0, ((5, 1),))
        self.assertEqual(self.plan((2, 1), (1, 0), label), (1, 0, []))


if __name__ == "__main__":
    unittest.main()
