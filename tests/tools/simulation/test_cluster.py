"""Whole simulated clusters: fixed seeds stay clean, and broken variants of the code are caught."""

import os
import re
import subprocess
import sys
import unittest
from unittest import mock

from raftnet.machine.machine import Machine
from raftnet.raft.core import Raft
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from tests.thorough import only_thorough
from tests.wire.shardsamples import SHARD_COMMANDS
from tools.simulation import pagerules
from tools.simulation.cluster import Profile, SimulatedCluster
from tools.simulation.diskwork import CHECKS, REPLAYS
from tools.simulation.faults import KINDS, PAGE_KINDS
from tools.simulation.jobinvariants import FEATURES
from tools.simulation.messageinvariants import CANCELLED, PROMOTED
from tools.simulation.network import NetworkProfile
from tools.simulation.pagefiles import FOUND_DAMAGE, READ, REPAIRS, TAKEN_OVER
from tools.processes import ROOT

_SEEDS_MAX = 40


def _caught(profile: Profile | None = None, seeds: int = _SEEDS_MAX) -> str:
    """The first violation that these seeds find, or ""."""
    for seed in range(seeds):
        try:
            SimulatedCluster(seed, profile=profile).run(15_000)
        except AssertionError as error:
            return str(error) or type(error).__name__
    return ""


class ClusterTest(unittest.TestCase):
    """A few short runs of the real code; `tools/simulate.py --seeds` does as many as there is time
    for."""

    quiet = Profile(NetworkProfile(1, 1), faults=())

    def test_fixed_seeds_are_clean(self):
        for seed, count, workers in ((3, 3, 0), (5, 3, 2), (15, 5, 1)):
            with self.subTest(seed=seed, workers=workers):
                cluster = SimulatedCluster(seed, count, workers=workers)
                cluster.run(10_000)
                self.assertGreater(cluster.invariants.highest_commit, 2)
                self.assertFalse(cluster.is_stuck)

    def test_every_kind_of_fault_happens(self):
        missing = set(KINDS)
        for seed in range(_SEEDS_MAX):
            cluster = SimulatedCluster(seed, clients=1, workers=0,
                                       profile=Profile(NetworkProfile(1, 1), 60))
            cluster.run(6_000)
            missing -= set(cluster.faults.counts)
            if not missing:
                break
        self.assertEqual(missing, set())

    def test_a_quiet_cluster_elects_once_and_serves(self):
        cluster = SimulatedCluster(0, profile=self.quiet, workers=0)
        cluster.run(2_500)
        self.assertEqual(cluster.invariants.elections, 1)
        self.assertGreater(len(cluster.clients[0].acknowledged), 50)

    def test_tiny_pages_do_not_change_a_run_without_faults_or_snapshots(self):
        plain, paged = (SimulatedCluster(1, clients=1, profile=self.quiet, workers=1,
                                         tiny_pages=tiny_pages) for tiny_pages in (False, True))
        for cluster in (plain, paged):
            cluster.config.snapshot.log_bytes_min = 1 << 30
            cluster.run(2_000)
        self.assertEqual(paged.trace.hash, plain.trace.hash)
        self.assertEqual(plain.paging_counts[READ], 0)
        self.assertGreater(paged.paging_counts[READ], 10)

    def test_snapshots_with_pages_are_loaded_installed_checked_and_healed(self):
        profile = Profile(NetworkProfile(1, 1), 700, ("page damage", "left behind", *PAGE_KINDS))
        missing = {pagerules.STARTS, pagerules.INSTALLS, REPAIRS, FOUND_DAMAGE, CHECKS,
                   REPLAYS, TAKEN_OVER}
        for seed in range(6, _SEEDS_MAX):
            cluster = SimulatedCluster(seed, clients=2, profile=profile, workers=0, tiny_pages=True)
            cluster.run(8_000)
            missing -= set(+cluster.paging_counts)
            if not missing:
                break
        self.assertEqual(missing, set())

    def test_page_files_get_their_lasting_names_in_an_upgrade(self):
        profile = Profile(NetworkProfile(1, 1), 700, ("power loss", "backlog", "backup"))
        cluster = SimulatedCluster(2, clients=2, profile=profile, workers=0, tiny_pages=True)
        with mock.patch.multiple("raftnet.node.state", STATE_VERSION=4, SERVED_SINCE=4):
            cluster.run_until(2_000)
        self.assertIn("snapshot.made-pages-", str([n.disk.list() for n in cluster.nodes.values()]))
        self.assertEqual(cluster.paging_counts[pagerules.SNAPSHOTS], 0)
        for node in cluster.nodes.values():
            node.stop()
        cluster.run(9_000)
        self.assertGreater(cluster.paging_counts[pagerules.SNAPSHOTS], 0)

    def test_a_short_run_uses_the_job_features_and_cancels_and_promotes(self):
        cluster = SimulatedCluster(1, clients=1, profile=self.quiet, workers=1, with_jobs=True)
        cluster.run(4_000)
        used = cluster.job_invariants.used
        self.assertEqual([name for name in (*FEATURES, CANCELLED, PROMOTED) if not used[name]], [])

    @only_thorough
    def test_workers_and_watchers_do_everything(self):
        operations = {int(operation) for operation in Operation
                      if operation not in (Operation.CANCEL, Operation.TIME, Operation.TICK,
                                           Operation.THROTTLE)}
        operations -= set(SHARD_COMMANDS)       # test_store.py
        statuses = {Status.OK, Status.EMPTY, Status.FULL, Status.CONFLICT, Status.IN_USE,
                    Status.ABORTED, Status.LIMIT}
        events = 0
        for seed in range(16, 40):
            cluster = SimulatedCluster(seed, clients=1, profile=self.quiet, workers=4,
                                       with_jobs=seed > 19)
            cluster.run(3_000)
            history = cluster.work_history
            operations -= {command[4] for command, _ in history._asked.values()}
            statuses -= {status for answer in history._answers
                         for status, _ in answer.reply.results or ()}
            events += sum(len(record.events) for record in history.watches.records)
            if not operations and not statuses and events > 20:
                break
        self.assertEqual((operations, statuses), (set(), set()))
        self.assertGreater(events, 20)

    @only_thorough
    def test_the_same_seed_gives_the_same_course_under_any_hash_seed(self):
        """Twice here, where the hash seed is a random one, and by other interpreters."""
        courses = []
        for _ in range(2):
            cluster = SimulatedCluster(18, 3, clients=2, workers=1, with_jobs=True,
                                       with_bad_sectors=True)
            cluster.run(3_000)
            courses.append(f"{cluster.scheduler.happened} events, {cluster.trace.hash:08x}")
        for hash_seed in ("0", "4242"):
            done = subprocess.run(
                [sys.executable, os.path.join(ROOT, "tools", "simulate.py"), "--seed", "18",
                 "--nodes", "3", "--workers", "1", "--seconds", "3"], stdout=subprocess.PIPE,
                text=True, check=True, env={**os.environ, "PYTHONHASHSEED": hash_seed})
            found = re.search(r"(\d+ events), .*trace (\w+)", done.stdout)
            courses.append(", ".join(found.groups()))
        self.assertEqual(courses, courses[:1] * 4)


class BrokenVariantTest(unittest.TestCase):
    """The checker is proven: each break is found."""

    crashes = Profile(NetworkProfile(5, 5), 800, ("power loss", "all crash", "slow disk", "crash"))

    def test_promises_before_the_sync(self):
        with mock.patch.object(Raft, "send_after_sync", Raft.send):
            self.assertTrue(_caught(self.crashes))

    def test_retries_that_are_executed_again(self):
        def forgetful(machine, session):
            return None

        lossy = Profile(NetworkProfile(20, 20, loss=10), 1_000, ("crash", "pause", "isolate"))
        with mock.patch.object(Machine, "last_sequence", forgetful):
            self.assertTrue(_caught(lossy))


if __name__ == "__main__":
    unittest.main()
