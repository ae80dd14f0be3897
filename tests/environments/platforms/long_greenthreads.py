"""The blocking client and worker pools under the real gevent and eventlet, which .ci/run installs.

    python -m tests.environments.platforms.long_greenthreads

Green threads share one client through the death of the leader. Each library is tried with its
patch applied before raftnet is imported, and after.
"""

import collections
import itertools
import os
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

from raftnet.client import Client
from tests.support.secretfiles import secret_file
from tools.processes import ROOT, LocalCluster, wait_until

THREADS, EACH = 20, 50
PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()",
    "eventlet": "import eventlet; eventlet.monkey_patch()",
}
IMPORT = "from raftnet.client import Client"
PROGRAM = f"""
import os, signal, socket, sys
from concurrent.futures import ThreadPoolExecutor

servers, leader = sys.argv[1], int(sys.argv[2])
client = Client(servers, timeout_s=60)
assert socket.socket.__module__ != "socket", "nothing is patched"

def send(number):
    for count in range({EACH}):
        client.queue("jobs").enqueue(f"{{number}}.{{count}}")
        if (number, count) == (0, {EACH} // 2):
            os.kill(leader, signal.SIGKILL)
    with client.lock("turn", ttl_s=3600):       # its renewing thread must let the others run
        client.queue("turns").enqueue(str(number))

with ThreadPoolExecutor({THREADS}) as threads:
    list(threads.map(send, range({THREADS})))
    assert client.resume_token is None, "green threads share their state"

    def finish(message):
        with message:
            client.queue("done").enqueue(message.data)

    turns = client.queue("turns").consume(lease_s=3600, prefetch=3, wait_s=0, auto_ack=False)
    list(threads.map(finish, turns))

# A new client finds the dead leader first.
assert Client(servers).queue("done").size().messages == {THREADS}

# A new client passes a silent node and looks up names, although a dial may take an hour.
from raftnet.client.core import timeouts
timeouts.DIAL_S_MIN = timeouts.TIMEOUT_S_MAX = 3600
with socket.create_server(("127.0.0.1", 0)) as silent:
    names = f"127.0.0.1:{{silent.getsockname()[1]}},{{servers}}".replace("127.0.0.1", "localhost")
    assert Client(names).queue("done").size().messages == {THREADS}
"""
# The owner of a lock and a lease forks a child that lives on, and dies.
FORKING = """
import os, select, sys
client = Client(sys.argv[1])
client.lock("report", ttl_s=1).acquire()
messages = iter(client.queue("jobs").consume(lease_s=1))
next(messages)
if os.fork() == 0:
    select.select([sys.stdin], [], [])      # lets the other green threads run
os._exit(0)
"""
JOBS = """
import asyncio, sys, time
from concurrent.futures import ThreadPoolExecutor
from raftnet.client import Client

def plain(message):
    with ThreadPoolExecutor(5) as threads:
        list(threads.map(time.sleep, [0.01] * 5))
    message.client.queue("done").enqueue(message.data)

async def later(message):
    await asyncio.sleep(0.01)
    message.client.queue("done").enqueue(message.data)

if __name__ == "__main__":
    Client().queue("default").work(globals()[sys.argv[1]], processes=2)
"""


class GreenThreadsTest(unittest.TestCase):
    def check(self, *first_lines, secret=None):
        with LocalCluster(3, secret=secret) as cluster:
            leader = cluster.start().leader()
            servers = sorted(cluster.addresses, key=lambda address: address != leader.address)
            program = "\n".join((*first_lines, PROGRAM))
            ended = subprocess.run(
                [sys.executable, "-c", program, ",".join(servers), str(leader.pid)],
                capture_output=True,
                text=True,
                timeout=300,
                check=False,
                env=os.environ | {"RAFTNET_SECRET_FILE": secret or ""},
            )
            self.assertEqual(ended.returncode, 0, ended.stderr)
            self.assertNotIn("Traceback", ended.stderr)
            self.assertNotEqual(cluster.leader().address, leader.address)
            with Client(servers, secret=secret) as client:
                found = [message.text for message in client.queue("jobs").dequeue_many(10_000)]
        self.assertEqual(
            collections.Counter(found),
            collections.Counter(
                f"{number}.{count}" for number in range(THREADS) for count in range(EACH)
            ),
        )

    def test_gevent(self):
        self.check(PATCHES["gevent"], IMPORT)

    def test_gevent_patched_after_the_import(self):
        self.check(IMPORT, PATCHES["gevent"])

    def test_eventlet(self):
        self.check(PATCHES["eventlet"], IMPORT)

    def test_eventlet_patched_after_the_import(self):
        self.check(IMPORT, PATCHES["eventlet"])

    def test_a_forked_child_keeps_neither_the_lock_nor_the_lease_of_its_dead_parent(self):
        with LocalCluster(1) as cluster, Client(cluster.start().addresses) as client:
            jobs = client.queue("jobs")
            for name, patch in PATCHES.items():
                jobs.enqueue(name)
                program = f"{patch}\n{IMPORT}\n{FORKING}"
                with (
                    self.subTest(name),
                    subprocess.Popen(
                        [sys.executable, "-W", "ignore", "-c", program, cluster.addresses[0]],
                        stdin=subprocess.PIPE,
                        stderr=subprocess.PIPE,
                        text=True,
                    ) as owner,
                ):
                    self.assertEqual(owner.wait(120), 0)
                    with client.lock("report", wait_s=30):
                        self.assertEqual(jobs.dequeue(wait_s=30).text, name)
                    self.assertNotIn("Traceback", owner.communicate(timeout=120)[1])

    def test_tls(self):
        for name, patch in PATCHES.items():
            with self.subTest(name):
                self.check(IMPORT, patch, secret=secret_file())


class GreenPoolTest(unittest.TestCase):
    """Worker pools whose job module applies the patch in its first line."""

    @classmethod
    def setUpClass(cls):
        cls.cluster = cls.enterClassContext(LocalCluster(1)).start()
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses))

    def check(self, *arguments):
        for (library, patch), function in itertools.product(PATCHES.items(), ("plain", "later")):
            with self.subTest(library=library, function=function):
                self.run_pool(patch, [word.format(function) for word in arguments])

    def run_pool(self, patch, arguments):
        folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        (folder / "jobs.py").write_text(patch + JOBS, "utf-8")
        done = self.client.queue("done")
        done.dequeue_many(100)
        self.client.queue("default").enqueue_batch(["a", "b", "c"])
        with subprocess.Popen(
            [sys.executable, *arguments],
            cwd=folder,
            env=os.environ | {"PYTHONPATH": ROOT, "RAFTNET_SERVERS": self.cluster.addresses[0]},
        ) as pool:
            try:
                wait_until(
                    lambda: done.size().messages >= 3 or pool.poll() is not None,
                    60,
                    "the jobs are done",
                )
                pool.terminate()
                self.assertEqual(pool.wait(60), 0)
            finally:
                pool.kill()
        self.assertCountEqual([message.text for message in done.dequeue_many(100)], "abc")

    def test_a_program_runs_its_jobs_and_stops_in_order(self):
        self.check("-W", "ignore", "jobs.py", "{}")

    def test_the_command_line_runs_the_jobs_and_stops_in_order(self):
        self.check(
            "-W",
            "ignore",
            os.path.join(ROOT, "mqclient.py"),
            "work",
            "jobs:{}",
            "--quiet",
            "--processes",
            "2",
        )

    def test_preloading_is_refused(self):
        for patch in PATCHES.values():
            folder = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
            (folder / "jobs.py").write_text(patch + JOBS, "utf-8")
            ended = subprocess.run(
                [
                    sys.executable,
                    os.path.join(ROOT, "mqclient.py"),
                    "work",
                    "jobs:plain",
                    "--preload",
                    "-s",
                    self.cluster.addresses[0],
                ],
                cwd=folder,
                capture_output=True,
                text=True,
                timeout=120,
                check=False,
            )
            self.assertEqual(ended.returncode, 2)
            self.assertRegex(ended.stderr, "gevent or eventlet.*omit --preload")


if __name__ == "__main__":
    unittest.main()
