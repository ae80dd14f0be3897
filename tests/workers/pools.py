"""PoolCase: worker pools in this process, on a fake cluster whose time stands still."""

import logging
import os
import subprocess
import sys
import tempfile
import threading
from concurrent.futures import Future
from pathlib import Path

from raftnet.client import Client
from raftnet.workers.pool import WorkerPool
from tests.cli.commandlines import ROOT, CommandLineCase
from tests.client.clustertime import ClusterTime
from tools.processes import wait_until

LIMIT_S = 60.0


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text("ascii").rpartition(")")[2].split()[0] != "Z"
    except OSError:
        return False


class PoolCase(CommandLineCase):
    """The jobs of tests/workers/jobs.py report to the queue `seen`. `records` is the pools' log."""

    def setUp(self):
        super().setUp()
        self.time = ClusterTime(self.cluster)
        self.client = self.enterContext(Client([self.leader.address]))
        self.queue = self.client.queue("jobs")
        self.queue.configure(delivery_limit=1)
        self.records, self.pools = [], []
        logger, handler = logging.getLogger("raftnet"), logging.Handler()
        handler.emit = self.records.append
        logger.addHandler(handler)
        self.addCleanup(logger.removeHandler, handler)
        self.addCleanup(logger.setLevel, logger.level)
        logger.setLevel(logging.INFO)

    def start_pool(self, function="run", queues=("jobs",), **options):
        """Return a running pool of one process; `pool.ended` is the future of its `run`."""
        if isinstance(function, str) and ":" not in function:
            function = f"tests.workers.jobs:{function}"
        pool = WorkerPool(
            [self.client.queue(name) for name in queues], function, **{"processes": 1} | options
        )
        pool.ended = Future()
        self.pools.append(pool)

        def run():
            try:
                pool.ended.set_result(pool.run())
            except BaseException as error:  # noqa: BLE001  # the test gets it
                pool.ended.set_exception(error)

        thread = threading.Thread(target=run)
        thread.start()
        self.addCleanup(thread.join)
        self.addCleanup(pool.stop)
        self.addCleanup(setattr, pool, "_is_hurried", True)
        return pool

    def burst(self, *messages, function="run", **options):
        """Enqueue the messages, and run a pool until they are done."""
        if messages:
            self.queue.enqueue_batch(list(messages))
        self.start_pool(function, burst=True, **options).ended.result(LIMIT_S)

    def next_seen(self):
        return self.until(self.client.queue("seen").dequeue, "a job reports").json()

    def seen(self):
        return [message.json() for message in self.client.queue("seen").dequeue_many(1000)]

    def reasons(self, queue="jobs.dead"):
        """Return the reasons in each ready message's history, by its text."""
        return {
            message.message.decode(): [event.text.decode() for event in message.history]
            for message in self.client.queue(queue).inspect(1000)[1]
        }

    def logged(self):
        """Return the fields of the log's job lines."""
        return [record.job for record in list(self.records) if hasattr(record, "job")]

    def until(self, condition, what):
        """Wait for a condition. If a pool fails meanwhile, raise its exception."""

        def check():
            for pool in self.pools:
                if pool.ended.done():
                    pool.ended.result()
            return condition()

        return wait_until(check, LIMIT_S, what)

    def until_gone(self, pids):
        self.until(lambda: not any(map(is_running, pids)), "the processes have ended")


class ProgramCase(PoolCase):
    """Programs that run in `folder`, on the same cluster."""

    def setUp(self):
        super().setUp()
        self.folder = Path(self.enterContext(tempfile.TemporaryDirectory()))

    def program(self, *words):
        process = subprocess.Popen(
            [sys.executable, *words],
            cwd=self.folder,
            text=True,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            env=os.environ | {"PYTHONPATH": str(ROOT), "RAFTNET_SERVERS": self.leader.address},
        )
        self.addCleanup(self.reap, process)
        return process
