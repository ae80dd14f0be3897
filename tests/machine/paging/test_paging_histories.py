"""Random histories give the same replies, digests and state with and without paging."""

import random
import unittest
from collections import Counter
from dataclasses import replace
from itertools import cycle
from unittest import mock
from weakref import WeakSet

from raftnet.config import PagingConfig, WireConfig
from raftnet.machine.contents import expiring
from raftnet.machine.describe import describe_state
from raftnet.machine.machine import Machine
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.bodies import SHARED_BYTES_MIN
from raftnet.machine.snapshot.state import PAGES_SINCE, encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import STATE_VERSION, Operation
from tests.machine import test_random_work
from tests.machine.histories import QUEUES, HistoryCase
from tests.machine.jobhistories import JobHistoryCase
from tests.machine.paging.test_paging import Scratch, new_pager
from tests.machine.receivehistories import ReceiveHistoryCase
from tests.machine.snapshot.test_page_references import copy_with_pages
from tests.machine.snapshot.test_state import copy_of
from tests.machine.test_version_3 import begin_version
from tests.thorough import only_thorough, runs
from tools.simulation.disk import SimulatedDisk
from tools.simulation.limits import draw_paging
from tools.simulation.pagefiles import FAILED_WRITES, READ, SimulatedPageFiles


def setUpModule():
    short_runs = mock.patch.object(expiring, "RUN_MESSAGES_MAX", 3)
    short_runs.start()
    unittest.addModuleCleanup(short_runs.stop)


class TinyPages:
    """Pagers with random tiny settings, on disks that are sometimes full."""

    def __init__(self, seed):
        self.chance = random.Random(f"tiny pages {seed}")
        self.counts = Counter()
        self._disks = WeakSet()
        self._steps, self._is_full = 0, False

    def new_pager(self, **changes):
        seed = str(self.chance.random())
        config = draw_paging(seed)
        if config == PagingConfig():
            return self.new_pager(**changes)
        self._disks.add(disk := SimulatedDisk())
        disk.full = self._is_full
        return Pager(
            replace(config, **changes), SimulatedPageFiles(seed, disk, self.counts, lambda: False)
        )

    def step(self):
        self._steps += 1
        self._is_full = self._steps % 20 >= 15
        for disk in self._disks:
            disk.full = self._is_full


class TwinsTest(HistoryCase):
    """`machine` is not paged. Its first twin is, and the others were loaded from snapshots."""

    single_messages = True
    seeds = runs(1, 8, longest=60)

    def start(self, result_bytes_max=4_000, message_bytes_max=0, **limits):
        super().start(result_bytes_max, 2 * SHARED_BYTES_MIN, **limits)

    def begin_twins(self, seed):
        work = self.begin(seed, (4_000, 4_000, 400)[seed % 3])
        self.pages = TinyPages(seed)
        self.ways = cycle(("adopted", "fed", "contained"))
        executor = self.machine.executor
        self.twins = [
            Machine(
                self.machine._config,
                WireConfig(
                    result_bytes_max=executor.result_bytes_max,
                    message_bytes_max=executor.message_bytes_max,
                ),
                self.pages.new_pager(),
            )
        ]
        self.machine.state_version = 1
        self.sequence, self.last_request = 0, None
        work.body = lambda: self.body(work.random)
        return work

    def upgrade(self, version):
        for machine in (self.machine, *self.twins):
            begin_version(machine, version)

    def body(self, chance):
        """Return a body whose bytes differ, so that a wrong offset shows. Large ones repeat."""
        if chance.random() < 0.05:
            return bytes(range(SHARED_BYTES_MIN)) + chance.choice((b"", b"a", b"b"))
        return bytes(chance.choices(b"abcdefGH", k=chance.choice((0, 1, 2, 5, 16, 30))))

    def more_requests(self, work):
        """Add a session's single commands and their retries, and runs with one time to live."""
        chance, bodies = work.random, super().more_requests(work)
        queue = chance.choice(QUEUES[:3])
        if self.last_request and chance.random() < 0.3:
            return [*bodies, self.last_request]
        run = [work.body() for _ in range(chance.choice((1, 3, 9)))]
        command = chance.choice(
            (
                commands.encode_enqueue(queue, run[:1]),
                commands.encode_enqueue(queue, run),
                commands.encode_dequeue(queue),
                queuecommands.encode_lease(queue, 90, 3),
                queuecommands.encode_lease(queue, 90),
                queuecommands.encode_enqueue_with(queue, run, ttl_ms=150),
                queuecommands.encode_enqueue_with(queue, run, chance.choice((0, 7)), ttl_ms=150),
            )
        )
        self.sequence += 1
        self.last_request = requests.encode_request(
            b"S" * 16, self.sequence, self.sequence - 1, [command]
        )
        return [*bodies, self.last_request]

    def apply(self, *bodies, at=None):
        payload = commands.encode_batch(self.machine.time_ms if at is None else at, list(bodies))
        entry = encode_entry(self.machine.applied_index + 1, 1, EntryKind.BATCH, payload)
        applied = self.machine.apply(entry)
        self.pages.step()
        for twin in self.twins:
            self.assertEqual((twin.apply(entry), twin.digest), (applied, self.machine.digest))
        return applied

    def compare_reads(self, work):
        for command in (work.picks.listing(), work._looking(work.random.choice(QUEUES))):
            expected = self.machine.read(command), self.machine.next_deadline_ms()
            for twin in self.twins:
                self.assertEqual((twin.read(command), twin.next_deadline_ms()), expected)
            if command[4] == Operation.LIST_MESSAGES and expected[0][0] == Status.OK:
                work.picks.listed(command[4:], expected[0][1])

    def compare_states(self):
        """Compare after loading without paging, because paging affects which bodies are shared."""
        pieces = list(encode_state(self.machine))
        text = list(describe_state(self.machine, 50))
        pager = new_pager(Scratch(), share_bytes=0, body_bytes_min=2, page_bytes=40)
        paged = copy_of(self.machine, pager)
        copies = [self.referring_copy(paged, way) for way in ("fed", "adopted")]
        for twin in self.twins + copies:
            self.assertEqual(list(encode_state(copy_of(twin))), pieces)
            self.assertEqual(list(describe_state(twin, 50)), text)
            unpaged, self.machine = self.machine, twin
            try:
                self.check_invariants()
            finally:
                self.machine = unpaged

    def load_twin(self):
        self.twins[1:] = [*self.twins[1:][-1:], self.paged_copy()]

    def paged_copy(self):
        """Return a paged copy, from a snapshot that contains its bodies or refers to pages."""
        way = next(self.ways)
        source = self.pages.chance.choice([self.machine] * (way == "contained") + self.twins)
        if way == "contained":
            return copy_of(source, self.pages.new_pager())
        return self.referring_copy(source, way)

    def referring_copy(self, source, way):
        copy, count = copy_with_pages(source, self.pages.new_pager(), adopts=way == "adopted")
        self.pages.counts[way] += count
        return copy

    def run_histories(self, *versions):
        counts, steps = Counter(), 90 // len(versions)
        for seed in range(100 * sum(versions), 100 * sum(versions) + self.seeds):
            with self.subTest(seed=seed):
                work = self.begin_twins(seed)
                for version in versions:
                    self.upgrade(version)
                    for number in range(1, steps + 1):
                        self.step(work)
                        self.compare_reads(work)
                        if number % 15 == 0:
                            self.load_twin()
                        if number % 30 == 0:
                            self.compare_states()
                for _ in range(10):
                    self.apply(at=self.machine.time_ms + 30)
                self.compare_states()
                counts += self.pages.counts
        self.assertGreater(counts[READ], 50 * self.seeds)
        self.assertGreater(counts[FAILED_WRITES], 0)
        self.assertEqual({counts["fed"] > 0, counts["adopted"] > 0}, {versions[-1] >= PAGES_SINCE})

    def test_the_current_state_version(self):
        self.run_histories(STATE_VERSION)

    def test_older_state_versions_and_upgrades(self):
        self.run_histories(2, 3, 4)


class JobTwinsTest(TwinsTest, JobHistoryCase):
    """The same with groups, limits, results, topics and schedules."""

    test_older_state_versions_and_upgrades = None  # they lack these features


class ReceiveTwinsTest(TwinsTest, ReceiveHistoryCase):
    """The same with batches and late receipts."""

    seeds = runs(1, 2, longest=40)

    @only_thorough
    def test_older_state_versions_and_upgrades(self):
        self.run_histories(4, 5)


class ReferenceTest(JobHistoryCase, test_random_work.RandomWorkTest):
    """A paged machine, compared with the simulator's reference model after every entry."""

    test_random_work = test_every_event_has_its_place_in_the_history = None
    pages = None

    def start(self, *sizes, **limits):
        self.pages = self.pages or TinyPages(0)
        pager = self.pages.new_pager(share_bytes=0, body_bytes_min=1, page_bytes=8, check_bytes=0)
        super().start(*sizes, pager=pager, **limits)

    def after_entry(self, entry, applied):
        self.pages.step()

    @only_thorough
    def test_aborted_lists_leave_no_trace(self):
        super().test_aborted_lists_leave_no_trace()

    def test_random_work_on_a_paged_machine(self):
        for seed in range(runs(1, 4, longest=30)):
            with self.subTest(seed=seed):
                work = self.begin(seed)
                for number in range(120):
                    self.step(work)
                    self.compare_listings(work)
                    if number % 10 == 0:
                        self.check_invariants()
        self.assertGreater(self.pages.counts[READ], 100)


if __name__ == "__main__":
    unittest.main()
