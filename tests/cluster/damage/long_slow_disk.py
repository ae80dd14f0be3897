"""Real nodes on slow disks: one client's writes beside those of release 0.2.0, which raises no
floor while it runs, and no election. `.ci/measure damage` runs it, in about five minutes.

    python3 -m unittest tests.cluster.damage.long_slow_disk
"""

import contextlib
import os
import shutil
import tempfile
import time
import unittest
from pathlib import Path
from unittest import mock

from raftnet.client import Client
from raftnet.localcluster import processes
from tests.cluster.damage import slow_node
from tests.support import releases
from tests.support.timelimits import at_least
from tools.processes import LocalCluster, wait_until

LIMIT_S = 120.0
WRITING_S = 20.0
SHARE_MIN = 0.85


class SlowDiskTest(unittest.TestCase):
    @contextlib.contextmanager
    def cluster(self, count, program=slow_node.__file__):
        """Provide running nodes on quick disks and their client. There must be no election."""
        with LocalCluster(count) as cluster:
            self.setting = Path(cluster.directory, "slow")
            with (
                mock.patch.object(processes, "NODE_PROGRAM", program),
                mock.patch.dict(os.environ, {slow_node.VARIABLE: str(self.setting)}),
            ):
                cluster.start(LIMIT_S)
            with Client(cluster.addresses, LIMIT_S) as client:
                client.queue("mail").enqueue("first")
                term = client.leader_status().term
                yield cluster, client
                self.assertEqual(client.leader_status().term, term)

    def slow_down(self, sync_s):
        new = self.setting.with_suffix(".new")
        new.write_text(str(sync_s))
        new.rename(self.setting)

    def writes_per_second(self, count, sync_s, program):
        with self.cluster(count, program) as (_, client):
            self.slow_down(sync_s)
            began, writes = time.monotonic(), 0
            while time.monotonic() - began < WRITING_S:
                client.queue("mail").enqueue("next")
                writes += 1
            return writes / (time.monotonic() - began)

    def test_writes_beside_a_release(self):
        folder = self.enterContext(tempfile.TemporaryDirectory())
        releases.unpack(releases.VERSION_0_2_0, folder)
        released = shutil.copy(slow_node.__file__, folder)
        for count in (1, 3):
            for sync_s in (0.1, 0.45, 1.3):
                with self.subTest(nodes=count, sync_s=sync_s):
                    before = self.writes_per_second(count, sync_s, released)
                    today = self.writes_per_second(count, sync_s, slow_node.__file__)
                    at_least(
                        f"{count} node(s), syncs of {sync_s} s: {today:.2f} writes a second, "
                        f"as a share of 0.2.0's {before:.2f}",
                        today / before,
                        SHARE_MIN,
                    )

    def test_a_write_behind_the_floor_of_a_disk_that_has_just_turned_slow(self):
        """Two syncs of 2 s are more than the 3 s that a write may take."""
        for count in (1, 3):
            with self.subTest(nodes=count), self.cluster(count) as (cluster, client):
                self.slow_down(2.0)
                client.queue("mail").enqueue("makes the floor due")
                leader = cluster.leader(LIMIT_S)
                self.wait_for_floor(leader, Path(cluster.data_of(leader.address), "meta"))
                client.queue("mail").enqueue("waits for the floor")

    def wait_for_floor(self, node, meta):
        syncs = Path(f"{self.setting}.{node.pid}")
        wait_until(
            lambda: syncs.exists() and str(meta.stat().st_ino) in syncs.read_text().split(),
            LIMIT_S,
            "a sync of the floor begins",
        )


if __name__ == "__main__":
    unittest.main()
