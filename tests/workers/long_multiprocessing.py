"""Each way to stop each kind of job ends its children, with each start method of `multiprocessing`.
Programs that use it run without warnings.

python3 -m unittest tests.workers.long_multiprocessing
"""

import multiprocessing
import os
import signal
from unittest import mock

from raftnet.workers.core import stopping
from tests.cli.commandlines import ROOT
from tests.workers.pools import LIMIT_S, ProgramCase
from tests.workers.test_multiprocessing import RenderCase, linux

METHODS = multiprocessing.get_all_start_methods()

PROGRAM = """
from concurrent.futures import ProcessPoolExecutor
import multiprocessing

executor = ProcessPoolExecutor(1)

def square(number: int) -> int:
    return number * number

def job(message):
    with multiprocessing.Pool(1) as pool:
        print(pool.apply(square, [int(message.text)]), executor.submit(square, 10).result())
"""
SHARED_MEMORY = """
import os
from multiprocessing import resource_tracker
from multiprocessing.shared_memory import SharedMemory

memory = SharedMemory(create=True, size=1)
tracker = os.fstat(resource_tracker.getfd()).st_ino

def job(message):
    SharedMemory(memory.name).close()
    print(os.fstat(resource_tracker.getfd()).st_ino == tracker)
"""


@linux
class EveryWay(RenderCase):
    def setUp(self):
        super().setUp()
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 0.1))

    def test_each_kind_of_job_and_child_with_each_start_method(self):
        for function, concurrency in ("arun", 1), ("arun", 2), ("run", 1), ("run", 2):
            pool = self.start(function, concurrency=concurrency, grace_s=0.1)
            for method in METHODS:
                for kind in "process", "pool", "executor":
                    for stop in self.expire, self.cancel:
                        with self.subTest((function, concurrency, method, kind, stop.__name__)):
                            self.assert_children_end(f"{kind} {method}", stop)
            pool.stop()
            pool.ended.result(LIMIT_S)

    def test_a_grandchild_that_has_lost_its_parent(self):
        self.start()
        self.assert_children_end("careless spawn", self.expire)

    def test_a_shutdown_and_a_killed_worker(self):
        for function in "arun", "run":
            for method in METHODS:
                with self.subTest((function, method)):
                    pool = self.start(function, grace_s=0.1)
                    killed = self.running(f"pool {method}")
                    os.kill(os.getsid(killed.told[0]), signal.SIGKILL)
                    self.until_gone(killed.told)
                    stopped = self.running(f"process {method}")
                    pool.stop()
                    pool.ended.result(LIMIT_S)
                    self.until_gone(stopped.told)
                    stopped.cancel()


@linux
class Programs(ProgramCase):
    def work(self, source, *options):
        """Run a pool on the program, and return its output and its warnings."""
        (self.folder / "shop.py").write_text(source)
        command = [str(ROOT / "mqclient.py"), "work", "shop:job", "-q", "jobs", "--processes=1"]
        pool = self.program("-W", "error", *command, "--burst", *options)
        out, err = pool.communicate(timeout=LIMIT_S)
        return out, [line for line in err.splitlines() if "arning" in line or "Error" in line]

    def test_children_import_the_jobs_module_and_nothing_warns(self):
        self.queue.enqueue("3")
        self.assertEqual(self.work(PROGRAM), ("9 100\n", []))

    def test_preloaded_shared_memory_outlives_a_worker(self):
        self.queue.enqueue_batch(["a", "b"])
        self.assertEqual(self.work(SHARED_MEMORY, "--preload", "--max-jobs=1"), ("True\n" * 2, []))
