"""Copies of 5,000 changing keys on two shards, through failovers and moves, must end equal.

    python3 -m tests.cluster.sharding.long_copies [--seed N]

Every recipe of copyrecipes.py starts a copy of each shard's keys. At random steps of those starts,
the leaders are killed, and one prefix moves. When all copies are watching, the leaders are killed
again, and the other prefix moves.
"""

import argparse
import asyncio
import contextlib
import random
import signal
from collections import Counter
from functools import partial

from raftnet import shards
from raftnet.client import AsyncClient, Client
from tests.cluster.sharding.copyrecipes import RECIPES
from tests.support import launch
from tests.support.stores import WAIT_S, store_of

PREFIXES = (b"left/", b"right/")
KEYS = 5_000
_BATCH = 500
_CHANGES = 8  # at each step; so few that later changes rarely repair a missed one
_STEPS_MIN = 2 * len(RECIPES) * len(PREFIXES)  # each recipe calls `disturb` at least twice
_HANG_S = 900


class Store:
    """The store, its clients, and the other program that changes its keys."""

    def __init__(self, clusters, chance):
        self.chance = chance
        self.addresses = [address for cluster in clusters for address in cluster.addresses]
        self.client = Client(self.addresses, WAIT_S)
        self.async_client = AsyncClient(self.addresses, WAIT_S)
        self.writer = Client(self.addresses, WAIT_S)
        self.web = launch.Web(clusters[0], servers=self.addresses)
        self.counts = Counter()
        self.keys = {prefix: {} for prefix in PREFIXES}  # the right contents of each copy
        self._clusters = clusters
        self._faults = {}  # by step

    def fill(self):
        for number, prefix in enumerate(PREFIXES, 1):
            shards.move(self.writer, [prefix], number)
            for start in range(0, KEYS // len(PREFIXES), _BATCH):
                names = [b"%b%04d" % (prefix, each) for each in range(start, start + _BATCH)]
                self.write(prefix, dict.fromkeys(names, b"first"))

    def write(self, prefix, values):
        """Change keys in one transaction. The value None deletes its key."""
        operations = []
        for key, value in values.items():
            if value is not None:
                operations.append({"put": key, "value": value})
                self.keys[prefix][key] = value
            elif self.keys[prefix].pop(key, None):
                operations.append({"delete": key})
        self.writer.execute(operations)
        self.counts["changes"] += len(operations)

    def disturb(self, prefix):
        """Take one step: cause the fault that is due, and put or delete some keys."""
        self.counts["steps"] += 1
        step = self.counts["steps"]
        if fault := self._faults.pop(step, None):
            fault()
        numbers = self.chance.sample(range(KEYS // len(PREFIXES)), _CHANGES)
        values = [None, None] + [b"step %d" % step] * (_CHANGES - 2)
        names = [b"%b%04d" % (prefix, number) for number in numbers]
        self.write(prefix, dict(zip(names, values, strict=True)))

    def plan(self, *faults):
        """Cause each fault at a random step, while the copies start."""
        steps = self.chance.sample(range(1, _STEPS_MIN + 1), len(faults))
        self._faults = dict(zip(steps, faults, strict=True))

    def kill_leaders(self):
        for cluster in self._clusters:
            cluster.leader(WAIT_S).kill()
            self.counts["failovers"] += 1
        for cluster in self._clusters:
            cluster.start(WAIT_S)

    def move(self, prefix):
        (number,) = shards.where(self.writer, [prefix])
        assert not shards.move(self.writer, [prefix], number % len(self._clusters) + 1)
        self.counts["moves"] += 1


async def keep_copies(store):
    # After a move, a watch lists its keys again, which would hide a change that it missed at its
    # start. So only one prefix moves before the first comparison.
    early_prefix, late_prefix = store.chance.sample(PREFIXES, 2)
    store.plan(store.kill_leaders, partial(store.move, early_prefix))
    late_faults = store.chance.sample([store.kill_leaders, partial(store.move, late_prefix)], 2)
    starts = [(recipe, prefix) for recipe in RECIPES for prefix in PREFIXES]
    store.chance.shuffle(starts)
    async with contextlib.AsyncExitStack() as stack:
        copies = []
        for recipe, prefix in starts:
            copy = {}
            steps = recipe(store, prefix, copy)
            stack.push_async_callback(steps.aclose)
            await anext(steps)
            copies.append((prefix, copy, steps))
        await compare(store, copies)
        for fault in late_faults:
            for prefix in PREFIXES:
                store.disturb(prefix)
            fault()
            for prefix in PREFIXES:
                store.disturb(prefix)
            await compare(store, copies)


async def compare(store, copies):
    """Let each copy catch up, and check it."""
    # A mark may arrive in a listing whose first pages are older. A second mark comes after those.
    for _ in range(2):
        store.counts["marks"] += 1
        mark = b"%d" % store.counts["marks"]
        for prefix in PREFIXES:
            store.write(prefix, {prefix + b"mark": mark})
        for prefix, copy, steps in copies:
            while copy.get(prefix + b"mark") != mark:
                await anext(steps)
    for prefix, copy, steps in copies:
        wrong = sorted(copy.items() ^ store.keys[prefix].items())
        assert not wrong, f"{steps.__name__} has {len(wrong)} differences, such as {wrong[:4]}"
        store.counts["equal copies"] += 1


async def run(store):
    with store.client, store.writer, store.web:
        async with store.async_client:
            store.fill()
            store.web.start()
            await keep_copies(store)
    assert (store.counts["failovers"], store.counts["moves"]) == (4, 2), store.counts


def _give_up(*_):
    raise AssertionError(f"the test has not ended after {_HANG_S} s")


def main():
    """Run the test once."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.cluster.sharding.long_copies", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    seed = parser.parse_args().seed
    print(f"seed {seed}", flush=True)
    signal.signal(signal.SIGALRM, _give_up)
    signal.alarm(_HANG_S)
    with store_of(2, 3, arguments=()) as clusters:
        store = Store(clusters, random.Random(seed))
        try:
            asyncio.run(run(store))
        except Exception:
            print("FAILED; the logs are in", *(cluster.keep() for cluster in clusters), flush=True)
            raise
    counts = sorted(store.counts.items())
    print("passed; " + ", ".join(f"{name}: {count}" for name, count in counts))


if __name__ == "__main__":
    main()
