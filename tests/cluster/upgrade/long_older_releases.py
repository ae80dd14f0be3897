"""The changelog's steps from version 0.1.0 keep all data, and a node or pool that is too old is
named in one line.

    python3 -m unittest tests.cluster.upgrade.long_older_releases
"""

import os
import subprocess
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from raftnet.wire.operations import SERVED_SINCE
from tests.support import forks, launch, releases
from tools.processes import LocalCluster, wait_until

WAIT_S = 120.0
ADVICE = "upgrade raftnet on that node"
JOBS = [f"job {number}" for number in range(50)]


class OlderCase(unittest.TestCase):
    def setUp(self):
        self.old = self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        releases.unpack(self.release, self.old)
        self.enterContext(forks.none())


@releases.for_each([releases.RELEASES[0], releases.VERSION_5])  # the first and last 0.1.0
class ChangelogTest(OlderCase):
    def type_old(self, *words):
        done = launch.mqclient(self.cluster.addresses, *words, root=self.old)
        self.assertEqual(done.returncode, 0, done.stderr)
        return done.stdout

    def test_all_data_is_kept_although_one_node_stays_old(self):
        self.cluster = cluster = self.enterContext(LocalCluster(3, status_s=WAIT_S))
        with releases.nodes_of(self.old):
            cluster.start(WAIT_S)
        ids = self.type_old("enqueue", "-q", "jobs", *JOBS).split()
        receipt = self.type_old("dequeue", "-q", "jobs", "--lease", "3600").split()[0]
        self.type_old("kv", "put", "colour", "blue")
        self.type_old("backup", os.path.join(cluster.directory, "backup"))
        cluster.stop()

        *upgraded, forgotten = cluster.nodes
        with releases.nodes_of(self.old):
            forgotten.start()
        for node in upgraded:
            node.start()
        client = self.enterContext(Client([node.address for node in upgraded], WAIT_S))
        queue = client.queue("jobs")
        self.assertEqual(queue.describe().leased, 1)
        self.assertEqual(client.leader_status().state_version, SERVED_SINCE)
        self.assertEqual(client.kv["colour"], "blue")
        client.release(receipt)

        wait_until(
            lambda: (
                forgotten.log_text().count(ADVICE) >= 6
                and all(ADVICE in node.log_text() for node in upgraded)
            ),
            WAIT_S,
            "the old node was refused several times",
        )
        for node in upgraded:
            lines = [line for line in node.log_text().splitlines() if ADVICE in line]
            self.assertEqual(len(lines), 1, lines)
            self.assertIn(forgotten.address, lines[0])

        forgotten.kill()
        forgotten.start()
        cluster.wait_settled(WAIT_S)
        self.assertCountEqual(
            [(str(each.id), each.text) for each in queue.peek(100, local=forgotten.address)],
            zip(ids, JOBS, strict=True),
        )


class OldNodesTest(OlderCase):
    release = releases.VERSION_3

    def test_todays_client_says_to_upgrade_them(self):
        with releases.nodes_of(self.old), LocalCluster(1, status_s=WAIT_S) as cluster:
            done = launch.mqclient(cluster.start(WAIT_S).addresses, "inspect", "--state", "all")
        self.assertEqual(done.returncode, 1)
        self.assertRegex(done.stderr, r"\A.*upgrade raftnet on all nodes.*\n\Z")


@releases.for_each([releases.VERSION_5, releases.VERSION_0_2_0, releases.VERSION_0_4_0])
class OldPoolTest(OlderCase):
    """An old pool cannot start today's workers, because their module has another name."""

    def start_pool(self, cluster, log):
        words = ("work", "jobs:handle", "-q", "jobs", "--processes", "1", "--max-jobs", "1")
        with log.open("w") as output:
            pool = subprocess.Popen(
                launch.command(cluster.addresses, *words, root=self.old),
                cwd=self.old,
                stdout=output,
                stderr=output,
            )
        self.enterContext(pool)
        self.addCleanup(pool.kill)
        return pool

    def test_it_loses_no_job_if_its_files_are_replaced(self):
        cluster = self.enterContext(LocalCluster(1, status_s=WAIT_S)).start(WAIT_S)
        client = self.enterContext(Client(cluster.addresses, WAIT_S))
        queue, done = client.queue("jobs"), client.queue("done")
        Path(self.old, "jobs.py").write_text(
            'def handle(message): message.client.queue("done").enqueue(message.data)\n'
        )
        log = Path(self.old, "pool.log")
        old_pool = self.start_pool(cluster, log)
        wait_until(lambda: queue.describe().waiting, WAIT_S, "the pool waits for a job")

        releases.put_todays(self.old)
        queue.enqueue_batch(["by the old worker", "after the restart"])
        wait_until(lambda: "cannot restart a worker" in log.read_text(), WAIT_S, "the pool warns")
        old_pool.terminate()
        self.assertEqual(old_pool.wait(WAIT_S), 0)

        self.start_pool(cluster, log)
        wait_until(lambda: done.size().messages >= 2, WAIT_S, "the new pool has run the job")
        texts = [message.text for message in done.dequeue_many(10)]
        self.assertEqual(texts, ["by the old worker", "after the restart"])


if __name__ == "__main__":
    unittest.main()
