"""Each way to stop each kind of job ends its children, with each start method of `multiprocessing`.

python3 -m unittest tests.workers.long_multiprocessing
"""

import multiprocessing
import os
import signal
from unittest import mock

from raftnet.client.workers.core import stopping
from tests.workers.pools import LIMIT_S
from tests.workers.test_multiprocessing import RenderCase, linux

METHODS = multiprocessing.get_all_start_methods()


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
