"""Values between today's tasks and those of the release with state version 5. It needs pydantic.

python3 -m unittest tests.upgrade.long_values
"""

import functools
import json
import operator
import random
import unittest
from typing import NewType
from unittest import mock

import raftnet.tasks
from raftnet.tasks.serialization.scalars import loads
from raftnet.tasks.serialization.values import READING_STORED, decode, encode
from tests.tasks.long_pydantic import random_models
from tests.tasks.randomvalues import LEAVES, WHAT, Lines, Model, described, random_type
from tests.thorough import runs
from tests.upgrade import releasedtasks

old = None
# The release reads the fields of Lines as plain JSON, and Model has no ==.
KINDS = {kind: make for kind, make in LEAVES.items() if kind not in (Lines, Model)}
FOREIGN = [
    None,
    [],
    {},
    2.0,
    [2.0],
    "YQ",
    "RED",
    "P1W",
    "00:01:30",
    [7, 30],
    [2030, 1, 31],
    {"100": None},
    {"2.0": 2.0},
    {"price": "1", "day": "2030-01-31"},
]


def setUpModule():
    global old
    old = releasedtasks.load()[1]


def random_union(rng):
    members = [random_type(rng, rng.randrange(3), KINDS) for _ in range(rng.randint(1, 4))]
    kinds = [NewType("Hashable", kind) if "[]" in repr(kind) else kind for kind, _ in members]
    return functools.reduce(operator.or_, kinds), rng.choice(members)[1]


def accepted(seed, count):
    """Yield annotations with values that the release accepts, and with its JSON."""
    rng = random.Random(seed)
    while count:
        annotation, make = (random_union if count % 5 else random_models)(rng)
        try:
            data = old.values.encode(value := make(), annotation, WHAT)
        except TypeError:
            continue
        count -= 1
        yield annotation, value, data


def echo(package, annotation, seen):
    def same(value) -> annotation:
        return value

    @package.App("shop").task
    def echo(value: annotation) -> annotation:
        seen.extend([value, package.step("same", same, value)])
        package.sleep("pause", 1)
        return value

    return echo


class ValueTest(unittest.TestCase):
    def test_accepted_values_have_the_same_json(self):
        for annotation, value, data in accepted(1, runs(1500, 3000)):
            self.assertEqual(json.dumps(encode(value, annotation, WHAT)), json.dumps(data))

    def test_accepted_json_has_the_same_meaning(self):
        rng, count = random.Random(2), 0
        for own, _, written in accepted(3, runs(500, 1000)):
            other = random_union(rng)[0]
            for annotation, data in ((own, written), *((other, d) for d in (written, *FOREIGN))):
                try:
                    expected = old.values.decode(data, annotation, WHAT)
                except TypeError:
                    continue
                found = decode(loads(json.dumps(data)), annotation, WHAT, mode=READING_STORED)
                self.assertEqual(described(found), described(expected), annotation)
                count += 1
        self.assertGreater(count, 1000)

    def test_producers_and_workers_in_any_order(self):
        rng = random.Random(4)
        self.enterContext(mock.patch("raftnet.tasks.connection.warn"))  # zones in results
        for annotation, value, data in accepted(5, 300):
            seen, expected = [], old.values.decode(data, annotation, WHAT)
            tasks = [echo(package, annotation, seen) for package in (old, raftnet.tasks)]
            producer, reader, *workers = rng.choices(tasks, k=4)
            with tasks[1].app.testing() as cluster:
                tasks[0].app._given = cluster
                tasks[0].app.describe = tasks[1].app.describe  # for today's TestCluster
                id = producer.enqueue(value).id
                for worker, seconds in zip(workers, (0, 2)):
                    cluster._app = worker.app
                    cluster.run(seconds)
                self.assertEqual([*seen, reader.job(id).result()], [expected] * 5, annotation)
