"""Packed results behave exactly like plain keys, and need little memory."""

import random
import tracemalloc
import unittest
from unittest import mock

from raftnet.config import Config
from raftnet.machine.contents import kv as keys
from raftnet.machine.contents import packedresults
from raftnet.machine.contents.kv import KeyValue
from raftnet.machine.machine import Machine
from raftnet.machine.sharding.survey import Survey
from raftnet.machine.snapshot.pieces import encode_state
from raftnet.wire.shards import ALL_SLOTS
from tests.machine.contents.test_kv import undo
from tests.thorough import runs

STEMS = [b"q/jobs/"] * 6 + [
    b"/jobs/",
    b"q/jobs/1/jobs/",
    b"q/jobs/1/",
    b"q/jobs/0",
    b"q.b/jobs/",
    b"q/jobs/jobs/",
    b"q/jobs/jobs/",
    b"q/jobs/-/jobs/",
    b"q/jobs/:/jobs/",
]
VALUES = [b"done", b"done\n/1/", b"failed\nx", b"pending", b"done".ljust(239), b"done".ljust(240)]
RESULT = b"done\n" + b"x" * 16


def fields(pairs):
    return [item and (key, item.value, item.version, item.expires_ms) for key, item in pairs]


def history(seed):
    """Change keys at random. Returns all that readers can see, and the number of packed keys."""
    chance, config = random.Random(seed), Config()
    machine = Machine(config.machine, config.wire)
    kv, seen, now, away = machine.executor.kv, [], 1, []

    def key():
        return chance.choice(STEMS) + b"%d" % chance.randrange(chance.choice([12, 150]))

    def expiry():
        return chance.choice([0, now + 5, now + 90, now + 90, now + chance.randrange(1, 200)])

    for _ in range(250):
        now, journal = now + chance.randrange(3), []
        for _ in range(chance.randrange(8)):
            if kv.find(name := key(), now) and chance.random() < 0.4:
                kv.delete(name, journal)
            else:
                kv.put(name, chance.choice(VALUES), expiry(), now, journal)
        if (action := chance.randrange(20)) < 4:
            undo(journal)
        elif action < 8 and kv.due_ms() > now:
            kv.put_all([key(), key()], [b"done", b""], [expiry(), 0])
        elif action == 8:
            away = list(kv.ordered(key()[:8]))[:: chance.randint(1, 2)]
            kv.give_away([name for name, _ in away], [item for _, item in away])
        elif action == 9:  # keys of different shards can have equal versions
            names = [name for name, _ in away if name not in kv.by_key]
            kv.adopt(names, [keys.Item(chance.choice(VALUES), 1, now + 9) for _ in names])
        prefix, after = key()[: chance.randrange(11)], key()[: chance.randrange(11)]
        seen.append(
            (
                kv.expire(now, chance.randrange(6)),
                list(kv.take_changes()),
                kv.earliest_ms(),
                len(kv.by_key),
                fields(kv.ordered(prefix, after)),
                fields((name, kv.find(name, now)) for name in (key(), key(), prefix)),
            )
        )
    survey = Survey(machine, ALL_SLOTS)
    contents = survey.contents(ALL_SLOTS)
    return [
        *seen,
        list(encode_state(machine)),
        survey.slot_loads(),
        sorted(kv.by_key),
        fields(zip(contents.keys, contents.items)),
        kv.packed.data_bytes + sum(len(name) + len(item.value) for name, item in kv.plain.pairs()),
    ], kv.packed.size


class Packed(unittest.TestCase):
    def test_no_reader_can_tell_whether_keys_are_packed(self):
        count = 0
        for seed in range(runs(4, 20, longest=500)):
            with mock.patch.object(keys, "stem_of", lambda *_: b""):
                expected, none = history(seed)
            with mock.patch.object(packedresults, "BLOCK_KEYS_MAX", (8, 16)[seed % 2]):
                found, packed = history(seed)
            count += packed
            self.assertEqual(none, 0)
            for one, other in zip(found, expected, strict=True):
                self.assertEqual(one, other, seed)
        self.assertGreater(count, 50)

    def bytes_each(self, fill):
        kv = KeyValue()
        tracemalloc.start()
        try:
            fill(kv)
            kv.take_changes()
            return tracemalloc.get_traced_memory()[0] / len(kv.by_key)
        finally:
            tracemalloc.stop()

    def test_the_size_does_not_depend_on_the_distance_of_the_ids(self):
        names = [b"a-queue-with-a-long-name/jobs/%d" % (n * 9_973) for n in range(10_000)]

        def put(kv):
            for name in names:
                kv.put(name, RESULT, 5, 1, None)
                kv.take_changes()

        def load(kv):
            for at in range(0, len(names), 250):
                kv.adopt(names[at : at + 250], [keys.Item(RESULT, 0, 5)] * 250)

        self.assertLess(self.bytes_each(put), 80)
        names.sort()
        self.assertLess(self.bytes_each(load), 80)

    def test_results_that_outlive_their_neighbours_share_blocks(self):
        kv = KeyValue()
        for n in range(1_000, 6_000):
            kv.put(b"q/jobs/%d" % n, RESULT, 5 if n % 50 else 6, 1, None)
        self.assertEqual((kv.expire(4, 9_999), kv.expire(5, 9_999)), (0, 4_900))
        self.assertIn(len(kv.packed.blocks), range(1, 5))
        self.assertEqual((kv.expire(6, 9_999), len(kv.packed.blocks)), (100, 0))

    def test_a_queues_name_may_contain_the_folder_of_results(self):
        kv = KeyValue()
        for queue in b"shop", b"shop/jobs", b"shop/jobs/mail", b"shop/jobs/-", b"shop/jobs/jobs":
            before = kv.packed.size
            for n in range(100):
                kv.put(b"%b/jobs/%d" % (queue, n), RESULT, 5, 1, None)
            self.assertGreaterEqual(kv.packed.size - before, 97, queue)

    def test_a_lone_result_gets_no_block(self):
        kv = KeyValue()
        for n in range(1_000):
            kv.put(b"user-%d/jobs/%d" % (n, n), RESULT, 5, 1, None)
        self.assertEqual(kv.packed.size, 0)
