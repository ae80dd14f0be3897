"""However a consumer is written and however it ends, each message is processed, queued or dead.

Each style of consumerstyles.py meets each disturbance, in a forked process and on a real node. A
seed chooses the failing jobs, the options and the moment of the disturbance.
"""

import asyncio
import inspect
import itertools
import os
import random
import signal
import sys
import threading
import time
import unittest
import warnings

from raftnet.client import AsyncClient, Client
from tests.client.consumerstyles import BATCH, FRAGILE, RIGHT, JobFailed
from tests.thorough import runs
from tools.processes import LocalCluster

JOBS = 12
LIMIT_S = 120
DISTURBANCES = (
    "none",
    "break",
    "exception",
    "cancel",
    "SIGINT",
    "SIGTERM",
    "SIGTERM calls stop",
    "SIGTERM calls exit",
)


class Run:
    """One consumer process. It writes the number of each finished job to a pipe, as one byte."""

    def __init__(self, seed, style, disturbance):
        chance = random.Random(seed)
        self.queue_name = seed.replace(" ", "-")
        self.loop, self.handle, self.auto_ack = style
        self.failing = set(chance.sample(range(JOBS), chance.choice((0, 2, 4))))
        self.delivery_limit = chance.choice((1, 20))
        self._prefetch = chance.choice((BATCH, 10))
        self._job_s = chance.choice((0, 0.001))
        self._disturbance = disturbance
        self._disturbed_job = chance.randrange(JOBS)
        self._disturbs_the_job_itself = chance.random() < 0.5 and disturbance != "break"

    def in_a_process(self, endpoint):
        """Run the consumer, and return its finished jobs and its exit code."""
        reading, self._pipe = os.pipe()
        with warnings.catch_warnings(action="ignore"):  # Python warns of a fork beside threads
            pid = os.fork()
        if not pid:
            try:
                self._main(endpoint)
                os._exit(0)
            finally:
                os._exit(1)
        os.close(self._pipe)
        with open(reading, "rb") as pipe:
            return list(pipe.read()), os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])

    def _main(self, endpoint):
        signal.signal(signal.SIGALRM, signal.SIG_DFL)
        signal.alarm(LIMIT_S)
        signal.signal(signal.SIGINT, signal.default_int_handler)
        handlers = {
            "SIGTERM calls stop": lambda *_: self._consumer.stop(),
            "SIGTERM calls exit": lambda *_: sys.exit(),
        }
        signal.signal(signal.SIGTERM, handlers.get(self._disturbance, signal.SIG_DFL))
        if inspect.iscoroutinefunction(self.loop):
            asyncio.run(self._async_main(endpoint))
        else:
            with Client(endpoint, LIMIT_S) as self.client:
                self.loop(self, self.handle, self.auto_ack)

    async def _async_main(self, endpoint):
        self._task = asyncio.current_task()
        async with AsyncClient(endpoint, LIMIT_S) as self.client:
            await self.loop(self, self.handle, self.auto_ack)

    def consume(self, auto_ack):
        options = {} if auto_ack is None else {"auto_ack": auto_ack}
        queue = self.client.queue(self.queue_name)
        self._consumer = queue.consume(600, self._prefetch, wait_s=0, **options)
        return self._consumer

    def work(self, message):
        self._begin(message)
        time.sleep(self._job_s)
        self._finish(message)

    async def async_work(self, message):
        self._begin(message)
        await asyncio.sleep(self._job_s)
        self._finish(message)

    def is_last(self, message):
        if self._disturbs_the_job_itself and self.loop.__name__ != "threads":
            return False
        return self._disturb(message)

    def _begin(self, message):
        # A signal from another thread could interrupt the thread pool's own code, and hang it.
        if self._disturbs_the_job_itself and threading.current_thread() is threading.main_thread():
            self._disturb(message)

    def _finish(self, message):
        number = int(message.text)
        if number in self.failing:
            raise JobFailed
        os.write(self._pipe, bytes([number]))

    def _disturb(self, message):
        """Cause the disturbance if this is its message. Return whether the loop must break."""
        if int(message.text) != self._disturbed_job:
            return False
        if self._disturbance == "exception":
            raise RuntimeError("a bug in the consumer")
        if self._disturbance == "cancel":
            self._task.cancel()
        if self._disturbance.startswith("SIG"):
            signal.raise_signal(signal.Signals[self._disturbance.split()[0]])
        return self._disturbance == "break"


@unittest.skipUnless(hasattr(os, "fork"), "this system has no fork")
class StylesTest(unittest.TestCase):
    def test_every_message_ends_as_processed_queued_or_dead(self):
        self.cluster = self.enterContext(LocalCluster(1)).start()
        self.client = self.enterContext(Client(self.cluster.endpoint, LIMIT_S))
        cases = itertools.product(range(runs(1, 1, longest=20)), RIGHT + FRAGILE, DISTURBANCES)
        for number, style, disturbance in cases:
            loop, handle, auto_ack = style
            if disturbance == "cancel" and not inspect.iscoroutinefunction(loop):
                continue
            seed = f"{number} {loop.__name__} {handle.__name__} {auto_ack} {disturbance}"
            with self.subTest(seed):
                must_finish = style in RIGHT and disturbance == "none"
                self.check(Run(seed, style, disturbance), must_finish)

    def check(self, run, must_finish):
        queue = self.client.queue(run.queue_name)
        queue.configure(delivery_limit=run.delivery_limit, backoff="10m")
        queue.enqueue_batch([str(number) for number in range(JOBS)])
        processed, exit_code = run.in_a_process(self.cluster.endpoint)
        # The node may still be executing a request of the consumer, so read the dead letters last.
        kept = numbers_in(queue) | numbers_in(self.client.queue(f"{queue.name}.dead"))
        self.assertNotEqual(exit_code, -signal.SIGALRM, "the consumer hangs")
        self.assertEqual(kept | set(processed), set(range(JOBS)))
        self.assertEqual(len(processed), len(set(processed)), "a job ran twice")
        if must_finish:
            self.assertEqual((exit_code, kept), (0, run.failing))


def numbers_in(queue):
    _, messages = queue.inspect(JOBS, state="all")
    return {int(each.message) for each in messages}


if __name__ == "__main__":
    unittest.main()
