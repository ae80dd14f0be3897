"""ShardedDict: what a dict would hold, and no dict in it that grows with all of them."""

import random
import unittest
from unittest import mock

from raftnet.machine.containers.shardeddict import ONE_SHARD_MAX, SHARDS, ShardedDict


class TestShardedDict(unittest.TestCase):
    @mock.patch("raftnet.machine.containers.shardeddict.ONE_SHARD_MAX", 500)
    def test_it_is_a_dict(self):
        """Any calls in any order, below and above the number where there is more than one shard."""
        for keys in (range(200), range(2_500), [b"key%d" % number for number in range(1_500)]):
            chance = random.Random(1)
            sharded, model = ShardedDict(), {}
            for phase in (0.9, 0.3, 0.9, 0.0):          # share of what is put
                for _ in range(2 * len(keys)):
                    key = chance.choice(keys)
                    if chance.random() < phase:
                        sharded[key] = model[key] = chance.random()
                    elif key in model:
                        self.assertEqual(sharded.pop(key), model.pop(key))
                    self.assertIs(key in sharded, key in model)
                    self.assertEqual(sharded.get(key, 0), model.get(key, 0))
                self.assertEqual(len(sharded), len(model))
                self.assertEqual(sharded, model)
                self.assertEqual(sorted(sharded.items()), sorted(model.items()))
            for key in list(model):
                self.assertEqual(sharded[key], model[key])
                del sharded[key], model[key]
            self.assertEqual((len(sharded), list(sharded)), (0, []))

    def test_what_is_not_there_is_missed(self):
        sharded = ShardedDict()
        for count in (0, ONE_SHARD_MAX + 1):
            for key in range(count):
                sharded[key] = key
            with self.assertRaises(KeyError):
                sharded[-1]
            with self.assertRaises(KeyError):
                del sharded[-1]
            self.assertIsNone(sharded.get(-1))
            self.assertEqual(len(sharded), count)

    def test_shards_are_rebuilt_at_different_moments(self):
        """Numbers in a row, as those of deliveries are, and names."""
        for key_of in (int, lambda number: b"key%d" % number):
            sharded = ShardedDict()
            for number in range(300_000):
                sharded[key_of(number)] = number
            sizes = sorted(map(len, sharded._shards))
            self.assertEqual(len(sizes), SHARDS)
            self.assertGreater(sizes[0], 300_000 / SHARDS * 0.9)
            self.assertLess(sizes[-1], 300_000 / SHARDS * 1.1)
            # An even share would be the same to one entry; by chance they differ by some 1.5 %.
            self.assertGreater(sizes[-SHARDS // 4] - sizes[SHARDS // 4], 40)

    def test_many_new_ones_at_once(self):
        for first, second in ((10, 20), (10, ONE_SHARD_MAX), (ONE_SHARD_MAX, 1), (0, 0)):
            sharded = ShardedDict()
            sharded.add_new(range(first), [str(number) for number in range(first)])
            keys = range(first, first + second)
            sharded.add_new(keys, [str(number) for number in keys])
            self.assertEqual(sharded, {number: str(number) for number in range(first + second)})
            self.assertEqual(len(sharded), first + second)

    def test_the_tables_go_with_the_last_entry(self):
        sharded = ShardedDict()
        for number in range(ONE_SHARD_MAX + 1):
            sharded[number] = number
        for number in range(ONE_SHARD_MAX + 1):
            del sharded[number]
        self.assertEqual(sharded._shards, [{}])
        sharded[b"a"] = 1
        sharded.clear()
        self.assertEqual((len(sharded), sharded), (0, {}))

    def test_it_is_given_back_in_slices(self):
        sharded = ShardedDict()
        for number in range(3 * ONE_SHARD_MAX):
            sharded[number] = number
        for left in range(2 * ONE_SHARD_MAX, -1, -ONE_SHARD_MAX):
            sharded.give_back(ONE_SHARD_MAX)
            self.assertEqual(len(sharded), left)
        sharded.give_back(1)
        self.assertEqual(len(sharded), 0)
