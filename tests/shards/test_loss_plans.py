"""The owners of slots after shard 3 was given up."""

import functools
import unittest

from raftnet.client.calls import restoring
from raftnet.wire.shards import Label, ShardMap, View
from tests.machine.sharding.shardcase import THREE_SHARDS
from tests.machine.sharding.test_takeover import without

TAKES_BACK = (
    "shard {} takes back 1 slot (5) from an unfinished move: if the lost shard served "
    "them, messages may be delivered again"
)


def parcel(source, target, epoch):
    return Label(THREE_SHARDS.store_id, source, target, 9, 0, 1, 0, ((5, epoch),))


def views_of(rows, parcels=(), restored=0):
    """Return the views of shards 1 and 2, which have these rows for slot 5."""
    return {
        number: View(
            0,
            number,
            0,
            0,
            number == restored,
            False,
            without(3).with_rows([(5, *row)]),
            next((each for each in parcels if each.source == number), None),
        )
        for number, row in enumerate(rows, 1)
    }


def plan(*rows, parcels=(), restored=0):
    views = views_of(rows, parcels, restored)
    maps, losses = restoring.plan(
        views, functools.reduce(ShardMap.merged, (view.map for view in views.values()))
    )
    return [
        (number, each.epochs[5]) for number, each in maps.items() if each.owners[5] == number
    ], losses


class LossPlanTest(unittest.TestCase):
    def test_its_slot_starts_empty(self):
        self.assertEqual(plan((3, 1), (1, 0)), ([(2, 3)], ["shard 2 starts empty in 1 slot (5)"]))

    def test_so_does_a_slot_that_it_was_sending(self):
        self.assertEqual(plan((3, 1), (1, 2)), ([(2, 4)], ["shard 2 starts empty in 1 slot (5)"]))

    def test_the_source_takes_back_its_parcel(self):
        self.assertEqual(
            plan((3, 1), (1, 0), parcels=[parcel(1, 3, 1)]), ([(1, 3)], [TAKES_BACK.format(1)])
        )

    def test_but_not_a_slot_that_a_survivor_claims(self):
        self.assertEqual(plan((3, 1), (2, 2), parcels=[parcel(1, 3, 1)]), ([(2, 2)], []))

    def test_nor_one_that_is_moving_between_survivors(self):
        self.assertEqual(plan((3, 1), (1, 3), parcels=[parcel(1, 3, 1), parcel(2, 1, 3)]), ([], []))

    def test_the_newer_of_two_parcels_wins(self):
        self.assertEqual(
            plan((3, 1), (3, 3), parcels=[parcel(1, 3, 1), parcel(2, 3, 3)]),
            ([(2, 5)], [TAKES_BACK.format(2)]),
        )

    def test_a_backup_is_better_than_nothing(self):
        self.assertEqual(
            plan((3, 2), (2, 1), restored=2),
            ([(2, 4)], ["shard 2 has only the backup's data in 1 slot (5)"]),
        )

    def test_two_looks_differ_if_a_parcel_has_gone(self):
        rows = (3, 1), (1, 0)
        self.assertTrue(restoring.differ(views_of(rows, [parcel(1, 3, 1)]), views_of(rows)))
        self.assertFalse(restoring.differ(views_of(rows), views_of(rows)))


if __name__ == "__main__":
    unittest.main()
