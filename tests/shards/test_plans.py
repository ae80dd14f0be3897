"""The client's decisions that need no cluster: merging pages, owners after a restore, and moves."""

import functools
import random
import unittest

from raftnet.client.calls import restoring
from raftnet.client.calls.routing import merge
from raftnet.shards import moveplans, moveroom
from raftnet.shards.moveplans import Group
from raftnet.wire.moves import Load, Room, Totals
from raftnet.wire.shards import Label, ShardMap, View
from raftnet.wire.slots import SLOTS, slot_of
from tests.machine.sharding.shardcase import THREE_SHARDS

MIB = 1024 * 1024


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
        views = {
            number: View(
                0,
                number,
                0,
                0,
                number == 2,
                False,
                THREE_SHARDS.with_rows([(5, *row)]),
                parcel if number == 1 else None,
            )
            for number, row in ((1, first), (2, restored))
        }
        newest = functools.reduce(ShardMap.merged, (view.map for view in views.values()))
        maps, losses = restoring.plan(views, newest)
        return maps[2].owners[5], maps[2].epochs[5], losses

    def test_nothing_has_moved(self):
        self.assertEqual(self.plan((2, 1), (2, 1)), (2, 3, []))

    def test_it_gave_the_slot_away(self):
        self.assertEqual(
            self.plan((1, 2), (2, 1)), (1, 2, ["shard 2 deletes its outdated copy of 1 slot (5)"])
        )

    def test_it_received_the_slot(self):
        self.assertEqual(self.plan((2, 1), (1, 0)), (2, 3, ["shard 2 starts empty in 1 slot (5)"]))

    def test_a_parcel_still_holds_the_slot(self):
        label = Label(THREE_SHARDS.store_id, 1, 2, 9, 0, 1, 0, ((5, 1),))
        self.assertEqual(self.plan((2, 1), (1, 0), label), (1, 0, []))


def after(groups, staying, leaving=None, may_move=lambda *_: True):
    """Return the groups when their plan is carried out."""
    planned = moveplans.plan(groups, staying, leaving, may_move, leaving is None)
    return [group._replace(owner=planned.get(group, group.owner)) for group in groups]


def slots_with(sizes, owner_of=lambda slot: 1):
    return [
        Group(1 << slot, owner_of(slot), Load(sizes.get(slot, 0)))
        for slot in reversed(range(SLOTS))
    ]


def shares(groups, number):
    """Return a shard's slots, and its percentage of the data."""
    own = [group for group in groups if group.owner == number]
    return (
        sum(group.slots.bit_count() for group in own),
        100 * sum(group.load.size for group in own) / sum(group.load.size for group in groups),
    )


class MovePlanTest(unittest.TestCase):
    def test_slots_and_data_are_shared_and_then_nothing_moves(self):
        for seed, (count, shards) in enumerate(((20, 2), (300, 3), (1_024, 2), (100, 5))):
            chance, staying = random.Random(seed), list(range(1, shards + 1))
            sizes = {slot: chance.randrange(MIB, 4 * MIB) for slot in range(count)}
            groups = after(slots_with(sizes), staying)
            for number in staying:
                slots, percent = shares(groups, number)
                self.assertIn(slots, (SLOTS // shards, SLOTS // shards + 1))
                self.assertAlmostEqual(percent, 100 / shards, delta=3)
            self.assertEqual(after(groups, staying), groups)

    def test_even_slots_are_exchanged_only_for_a_large_difference(self):
        for ours, theirs, expected in ((58, 42, 58), (90, 10, 52)):
            sizes = dict.fromkeys([*range(ours), *range(512, 512 + theirs)], MIB)
            groups = after(slots_with(sizes, lambda slot: 1 + slot // 512), [1, 2])
            self.assertEqual(shares(groups, 1), (512, expected))

    def test_a_huge_slot_stays_and_the_others_leave(self):
        groups = after(slots_with({0: 900 * MIB} | dict.fromkeys(range(1, 11), 10 * MIB)), [1, 2])
        self.assertEqual(shares(groups, 1), (512, 90))
        self.assertEqual(after(groups, [1, 2]), groups)

    def test_a_removal_passes_over_a_full_shard_and_keeps_linked_slots_together(self):
        groups = [Group((1 << 600) - 1, 3, Load(1)), *slots_with({}, lambda slot: 3)[:424]]
        for full, counts in ((0, [424, 600, 0]), (1, [0, 1_024, 0])):
            found = after(groups, [1, 2], 3, lambda _, target, full=full: target != full)
            self.assertEqual(
                sorted(shares(found, number)[0] for number in (1, 2, 3)), sorted(counts)
            )


class MoveRoomTest(unittest.TestCase):
    space = moveroom.Space(
        1, 2, 16 * MIB, 50 * MIB, Room(0, 120 * MIB, 30 * MIB), Totals(9, 9, 9, 9, 9)
    )

    def text(self, load, count=1):
        return moveroom.text_of(
            [self.space.problem(Group(1 << slot, 1, load, b"q" * 255)) for slot in range(count)]
        )

    def test_a_higher_max_size_is_advised_only_if_it_helps(self):
        self.assertIn("raise --max-size to 23M", self.text(Load(20 * MIB)))
        for load, reason in (
            (Load(51 * MIB), "shard 1 has the memory to pack only 50M"),
            (Load(20 * MIB, 61 * MIB), "shard 2 has 120M of free memory"),
            (Load(31 * MIB), "shard 2 has the disk space for only 30M"),
            (Load(20 * MIB, 0, Totals(schedules=10)), "only 9 more schedules"),
        ):
            self.assertIn(reason, self.text(load))
            self.assertNotIn("--max-size", self.text(load))

    def test_max_size_limits_only_the_data_of_keys(self):
        space = self.space._replace(left=Totals(keys=10**6))
        load = Load(19 * MIB, 0, Totals(keys=100_000))
        self.assertIsNone(space.problem(Group(1, 1, load, b"k")))
        self.assertGreaterEqual(space.limit(load), load.size)

    def test_an_error_names_five_obstacles(self):
        text = self.text(Load(31 * MIB), 500)
        self.assertEqual((text.count("q..."), text.count(" and 495 more ")), (5, 1))
        self.assertLess(len(text), 700)

    def test_a_load_cannot_grow_beyond_the_room_before_it_is_packed(self):
        self.assertEqual(self.space.limit(Load(MIB)), 16 * MIB)
        self.assertEqual(self.space.limit(Load(MIB, 112 * MIB)), 2 * MIB)


if __name__ == "__main__":
    unittest.main()
