"""Today's worker pool on the nodes of a release before state version 4, and a release's pool in a
folder that is upgraded while it runs.

    python3 -m unittest tests.upgrade.long_pools
"""

import os
import signal
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from tests.support import forks
from tests.upgrade import programs
from tools.processes import ROOT, LocalCluster, wait_until

LIMIT_S = 60.0
# Both versions can run these jobs.
JOBS = """
import os, sys
import raftnet.client

def run(message):
    message.client.queue("seen").enqueue(json=[message.text, os.getpid()])
    if message.text.startswith("wait"):
        message.client.queue("go").dequeue(wait_s=600)
    if message.text == "reject":
        raise raftnet.client.Reject("no such user")
    if message.text == "fail":
        raise ValueError("no route")
    if message.text == "move":
        message.client.execute([{"ack": message}, {"enqueue": "moved", "messages": ["moved"]}])

async def run_async(message):
    run(message)

def run_either(message):
    return run(message) if message.text == "plain" else run_async(message)

if __name__ == "__main__":
    raftnet.client.Client().queue(sys.argv[1]).work(run_async, processes=1)
"""


class OlderNodesCase(unittest.TestCase):
    """Three nodes of the release, and two queues for each test."""

    release = programs.MIXED[0]

    @classmethod
    def setUpClass(cls):
        folder = cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-"))
        programs.unpack(cls.release, folder)
        with forks.none(), programs.nodes_of(folder):
            cls.cluster = cls.enterClassContext(LocalCluster(3, status_s=LIMIT_S)).start()
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses, LIMIT_S))

    def setUp(self):
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        (self.folder / "jobs.py").write_text(JOBS, "utf-8")
        self.first, self.second = (
            self.client.queue(f"{self._testMethodName}.{number}") for number in (1, 2)
        )
        for name in ("seen", "go", "moved"):
            self.client.queue(name).dequeue_many(100)

    def start(self, root, *arguments):
        """Start a program with the library in `root`."""
        with open(self.folder / "log", "wb") as log:
            pool = self.enterContext(
                subprocess.Popen(
                    [sys.executable, *arguments],
                    cwd=self.folder,
                    stderr=log,
                    env=os.environ
                    | {
                        "PYTHONPATH": str(root),
                        "RAFTNET_SERVERS": ",".join(self.cluster.addresses),
                    },
                )
            )
        self.addCleanup(pool.kill)
        return pool

    def log(self):
        return (self.folder / "log").read_text("utf-8")

    def next_seen(self):
        """Return the text and the process id of the next job that starts."""
        message = self.client.queue("seen").dequeue(wait_s=LIMIT_S)
        self.assertIsNotNone(message, self.log())
        return message.json()

    def counts(self, queue):
        """Return the numbers of ready, delayed, leased and dead messages."""
        found = queue.describe()
        return (
            found.ready,
            found.delayed,
            found.leased,
            self.client.queue(f"{queue.name}.dead").size().messages,
        )

    def stop(self, pool):
        pool.terminate()
        self.assertEqual(pool.wait(LIMIT_S), 0, self.log())


class TodaysPoolTest(OlderNodesCase):
    def work(self, *options):
        return self.start(
            ROOT,
            os.path.join(ROOT, "mqclient.py"),
            "work",
            "jobs:run",
            "-q",
            self.first.name,
            "-q",
            self.second.name,
            "--processes",
            "1",
            *options,
        )

    def test_it_serves_two_queues(self):
        self.first.enqueue_batch(["a", "b"])
        self.second.enqueue_batch(["c", "d"])
        self.assertEqual(self.work("--burst").wait(LIMIT_S), 0, self.log())
        self.assertEqual([self.next_seen()[0] for _ in range(4)], ["a", "c", "b", "d"])
        self.assertEqual(self.counts(self.first) + self.counts(self.second), (0,) * 8)

    def test_reject_says_to_upgrade_and_keeps_the_message(self):
        self.first.configure(backoff="1h", backoff_max="1h")
        self.first.enqueue_batch(["reject", "a"])
        self.assertEqual(self.work("--burst").wait(LIMIT_S), 0, self.log())
        self.assertRegex(self.log(), "upgrade raftnet on all nodes.*; retrying the job instead\n")
        self.assertRegex(self.log(), "retry in 3600 s: .*no such user")
        self.assertEqual(self.counts(self.first), (0, 1, 0, 0))

    def test_a_stop_returns_prefetched_messages(self):
        self.first.enqueue_batch(["a"] * 5 + ["wait", "b", "c", "d"])  # prefetching grows with "a"
        pool = self.work("--prefetch", "5", "--lease", "10m", "--grace", "10m")
        wait_until(lambda: self.counts(self.first) == (0, 0, 4, 0), LIMIT_S, "all are leased")
        self.assertEqual([self.next_seen()[0] for _ in range(6)], ["a"] * 5 + ["wait"])
        pool.terminate()
        wait_until(lambda: self.counts(self.first) == (3, 0, 1, 0), LIMIT_S, "three are returned")
        self.client.queue("go").enqueue("")
        self.assertEqual(pool.wait(LIMIT_S), 0, self.log())
        self.assertCountEqual([message.text for message in self.first.dequeue_many(100)], "bcd")
        self.assertEqual(self.counts(self.first), (0, 0, 0, 0))

    def test_a_surplus_message_does_not_become_a_dead_letter(self):
        queues = self.first, self.second
        for queue in queues:
            queue.configure(delivery_limit=1)
        pool = self.work("--lease", "6s")
        wait_until(
            lambda: all(queue.describe().waiting for queue in queues),
            LIMIT_S,
            "the pool waits on both queues",
        )
        self.client.execute(
            [{"enqueue": queue.name, "messages": [f"wait {queue.name}"]} for queue in queues]
        )
        running, _ = self.next_seen()
        (surplus,) = (queue for queue in queues if running != f"wait {queue.name}")

        def expiry():
            (lease,) = surplus.leases()[1]
            return lease.deadline_ms

        # The pool tries to release the surplus long before it has extended the lease twice.
        for _ in range(2):
            before = expiry()
            wait_until(lambda: expiry() != before, LIMIT_S, "the lease is extended")  # noqa: B023
        self.client.queue("go").enqueue_batch(["", ""])
        self.assertEqual(self.next_seen()[0], f"wait {surplus.name}")
        self.stop(pool)
        self.assertEqual(self.counts(self.first) + self.counts(self.second), (0,) * 8)


@programs.for_each([each for each in programs.MIXED if each.state_version >= 3])  # with a pool
class UpgradedFolderTest(OlderNodesCase):
    def check(self, *arguments):
        root = self.folder / "program"
        programs.unpack(self.release, root)
        self.first.configure(backoff="1h", backoff_max="1h")
        self.first.enqueue("wait")
        pool = self.start(root, *arguments)
        _, killed = self.next_seen()
        programs.put_todays(root)
        os.kill(killed, signal.SIGKILL)
        self.first.enqueue_batch(["a", "fail", "move", "b"])
        texts, pids = zip(*(self.next_seen() for _ in range(4)), strict=True)
        self.assertEqual(texts, ("a", "fail", "move", "b"))
        self.assertEqual(len(set(pids) - {killed}), 1)
        self.stop(pool)
        first = "delivery 1" if self.release.state_version == 3 else r"attempt 1, .* 3600 s"
        self.assertRegex(self.log(), rf"{first}: the worker process was killed by SIGKILL\n")
        self.assertRegex(self.log(), rf"{first}: ValueError: no route( \(jobs.py:\d+\))?\n")
        self.assertEqual(self.counts(self.first), (0, 2, 0, 0))
        self.assertEqual(self.client.queue("moved").size().messages, 1)

    def test_the_command_line_replaces_a_worker(self):
        self.check(
            "program/mqclient.py", "work", "jobs:run", "-q", self.first.name, "--processes", "1"
        )

    def test_a_program_replaces_a_worker(self):
        self.check("jobs.py", self.first.name)

    def test_a_running_worker_gets_its_first_async_job(self):
        programs.unpack(self.release, root := self.folder / "program")
        self.first.configure(backoff="1h", backoff_max="1h")
        self.first.enqueue("plain")
        pool = self.start(
            root,
            "program/mqclient.py",
            "work",
            "jobs:run_either",
            "-q",
            self.first.name,
            "--processes",
            "1",
        )
        _, pid = self.next_seen()
        programs.put_todays(root)
        self.first.enqueue_batch(["fail", "a"])
        self.assertEqual([self.next_seen() for _ in range(2)], [["fail", pid], ["a", pid]])
        self.stop(pool)
        self.assertRegex(self.log(), r": ValueError: no route( \(jobs.py:\d+\))?\n")
        self.assertEqual(self.counts(self.first), (0, 1, 0, 0))


if __name__ == "__main__":
    unittest.main()
