"""The programs of tasks/workers.md, as their readers run them, while things go wrong."""

import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import unittest
from collections.abc import Iterator
from pathlib import Path

from raftnet.client import Client
from tests.support import blocks
from tests.support.fakenode import FakeCluster
from tests.thorough import only_thorough
from tools.processes import ROOT, LocalCluster, wait_until

_PAGE = "raftnet/docs/tasks/workers.md"
_LIMIT_S = 60.0
_LINES_MAX = 20
_COPYING = """
import signal
from contextlib import suppress

from raftnet.client import Client, StateRefusedError

with Client() as client:
    orders = client.queue("orders").consume(lease_s=1)
    signal.signal(signal.SIGTERM, lambda *_: orders.stop())
    for order in orders:
        with suppress(StateRefusedError), order:
            client.execute([{"ack": order}, *({"enqueue": queue, "messages": [order.data]}
                                              for queue in ("bills", "stock", "post"))])
"""


class ProgramsCase(unittest.TestCase):
    """The programs in a folder. `client` is one of the cluster that they ask."""

    client: Client

    @classmethod
    def setUpClass(cls) -> None:
        cls.folder = Path(cls.enterClassContext(tempfile.TemporaryDirectory(prefix="raftnet-")))
        cls.texts = {}
        for block in blocks.read(_PAGE):
            name = block.text.partition(".py")[0].removeprefix("# ")
            if block.language == blocks.PYTHON and name.isidentifier():
                cls.texts[name] = block.text
                (cls.folder / f"{name}.py").write_text(block.text, "utf-8")

    @contextlib.contextmanager
    def program(self, name: str, *before: str) -> Iterator[subprocess.Popen]:
        """It runs within, and is killed at the end if it still does. `before`: what starts it."""
        with open(self.folder / f"{name}.log", "ab") as log:
            process = subprocess.Popen(
                [*before, sys.executable, f"{name}.py"],
                cwd=self.folder,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env=os.environ
                | {"PYTHONPATH": ROOT, "RAFTNET_SERVERS": ",".join(self.client.servers)},
            )
        try:
            yield process
        finally:
            process.kill()
            process.wait()

    def end(self, process: subprocess.Popen, pid: int = 0) -> None:
        """SIGTERM, as `docker stop` and systemd send it: it ends by itself, in order."""
        os.kill(pid or process.pid, signal.SIGTERM)
        self.assertEqual(process.wait(_LIMIT_S), 0)

    def said(self, name: str) -> list[str]:
        """All lines that the program has printed so far."""
        return (self.folder / f"{name}.log").read_text("utf-8").splitlines()

    def mailed(self) -> set[str]:
        """To whom the pool has."""
        return {line.removeprefix("mail to ") for line in self.said("pool") if "mail to" in line}

    def until_done(self, queue: str, what: str) -> None:
        """Nothing of it is ready, delayed or leased."""

        def is_empty() -> bool:
            found = self.client.queue(queue).describe()
            return not found.ready + found.delayed + found.leased

        wait_until(is_empty, _LIMIT_S, what)


class Programs(ProgramsCase):
    """Without trouble, with a node that is played in this process, and with their ends."""

    def setUp(self) -> None:
        cluster = FakeCluster()
        self.addCleanup(cluster.close)
        self.client = self.enterContext(Client([cluster.node().address]))

    def test_they_are_short(self) -> None:
        self.assertEqual(set(self.texts), {"previews", "pool", "crawl", "database"})
        for name, text in self.texts.items():
            self.assertLess(len(text.splitlines()), _LINES_MAX, name)

    @only_thorough
    def test_the_pool_works_and_ends_in_order(self) -> None:  # test_pool.py does, in the suite
        self.client.queue("jobs").enqueue(json={"to": "eve"})
        with self.program("pool") as pool:
            self.until_done("jobs", "the pool works")
            self.end(pool)
        self.assertEqual(self.mailed(), {"eve"})

    @only_thorough
    def test_workers_that_are_killed_while_they_start(self) -> None:
        """One is replaced; where none ever begins, the pool ends and says so."""
        for name, mark in (("once", "open('once', 'w').close()"), ("always", "pass")):
            (self.folder / f"{name}.py").write_text(
                f"import os\nif __name__ != '__main__' and not os.path.exists('{name}'):\n"
                f"    {mark}; os.kill(os.getpid(), 9)\n{self.texts['pool']}",
                "utf-8",
            )
        self.client.queue("jobs").enqueue(json={"to": "eve"})
        with self.program("once") as pool:
            wait_until(
                lambda: pool.poll() is not None or "mail to eve" in self.said("once"),
                _LIMIT_S,
                "the pool works",
            )
            self.assertIsNone(pool.poll(), self.said("once"))
            self.end(pool)
        with self.program("always") as pool:
            self.assertEqual(pool.wait(_LIMIT_S), 1)
        self.assertIn("killed by SIGKILL during startup (see stderr", self.said("always")[-1])


@only_thorough
class Survival(ProgramsCase):
    """Each of them while nodes and workers die."""

    @classmethod
    def setUpClass(cls) -> None:
        super().setUpClass()
        cls.cluster = cls.enterClassContext(LocalCluster(3).start())
        cls.client = cls.enterClassContext(Client(cls.cluster.addresses))

    def setUp(self) -> None:
        for name, _ in self.client.queues():
            self.client.queue(name).purge(leased=True)
        self.client.queue("jobs").configure(backoff=0.1)

    def enqueue(self, count: int, queue: str = "jobs", first: int = 0) -> set[str]:
        names = [f"{queue} {number}" for number in range(first, first + count)]
        self.client.queue(queue).enqueue_batch(json=[{"to": name} for name in names])
        return set(names)

    def kill_leader(self) -> None:
        leader = self.cluster.leader()
        leader.kill()
        self.cluster.leader()
        leader.start()

    def workers(self, pool: subprocess.Popen) -> list[int]:
        """Processes that the pool has started, in sessions of their own."""
        children = [
            int(pid)
            for path in Path(f"/proc/{pool.pid}/task").glob("*/children")
            for pid in path.read_text("ascii").split()
        ]
        found = []
        for pid in children:
            with contextlib.suppress(ProcessLookupError):  # reaped meanwhile
                if os.getsid(pid) == pid:
                    found.append(pid)
        return found

    def test_pool_while_the_leader_and_workers_are_killed(self) -> None:
        names = set()
        with self.program("pool") as pool:
            for _ in range(5):
                names |= self.enqueue(300)
                workers = wait_until(lambda: self.workers(pool), _LIMIT_S, "workers")
                with contextlib.suppress(ProcessLookupError):
                    os.kill(workers[0], signal.SIGKILL)
                self.kill_leader()
            self.until_done("jobs", "everything is done")
            self.assertEqual(names - self.mailed(), set())
            self.end(pool)

    def test_pool_with_messages_that_fail(self) -> None:
        queue = self.client.queue("jobs")
        queue.configure(delivery_limit=2)
        names = self.enqueue(5)
        queue.enqueue("no JSON")
        with self.program("pool") as pool:
            self.until_done("jobs", "everything is done, or a dead letter")
            self.end(pool)
        (dead,) = self.client.queue("jobs.dead").inspect()[1]
        self.assertIn("MalformedError: message", dead.history[-1].text.decode())
        self.assertLessEqual(names, self.mailed())
        queue.configure(delivery_limit=20)

    def test_a_program_that_stood_still_has_lost_its_messages_and_goes_on(self) -> None:
        (self.folder / "still.py").write_text(_COPYING, "utf-8")
        self.enqueue(1, "orders")
        with self.program("still") as still:
            self.until_done("orders", "the first order is dealt with")
            wait_until(
                lambda: self.client.queue("orders").describe().waiting,
                _LIMIT_S,
                "it waits for more, and gets it while it stands still",
            )
            os.kill(still.pid, signal.SIGSTOP)
            self.enqueue(50, "orders")
            wait_until(
                lambda: not self.client.queue("orders").describe().leased,
                _LIMIT_S,
                "its leases end",
            )
            os.kill(still.pid, signal.SIGCONT)
            self.until_done("orders", "all orders are dealt with")
            self.end(still)
        for name in ("bills", "stock", "post"):
            self.assertEqual(self.client.queue(name).size().messages, 51, "each once")

    def test_as_process_1_of_a_container(self) -> None:
        command = ["unshare", "--pid", "--fork", "--kill-child"]
        if (
            shutil.which("unshare") is None
            or subprocess.run([*command, "true"], check=False, capture_output=True).returncode
        ):
            self.skipTest("unshare --pid needs root")
        self.enqueue(1)
        with self.program("pool", *command) as process:
            children = Path(f"/proc/{process.pid}/task/{process.pid}/children")
            first = int(
                wait_until(lambda: children.read_text("ascii").split(), _LIMIT_S, "it begins")[0]
            )
            self.until_done("jobs", "it works")
            self.end(process, first)


if __name__ == "__main__":
    unittest.main()
