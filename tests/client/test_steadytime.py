"""On the clock of tests with fake nodes, a busy process uses up no timeout and no lock."""

import asyncio
import hashlib
import os
import time
import unittest

from raftnet.client import AsyncClient
from raftnet.client.core.clocks import clock
from tests.support import fakenode


def compute(seconds):
    """Keep this thread busy for that much real time, and mostly without the GIL: a thread that
    waits for the GIL looks idle."""
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        hashlib.pbkdf2_hmac("sha256", b"", b"", 100_000)


async def block_loop(seconds):
    """Compute, then let the event loop notice the time and run the timers that are due."""
    compute(seconds)
    await asyncio.sleep(0.001)


@unittest.skipUnless(os.path.isdir("/proc/self/task"), "needs /proc")
class BusyProcess(unittest.TestCase):
    def setUp(self):
        self.cluster = fakenode.FakeCluster()
        self.addCleanup(self.cluster.close)

    def test_a_lock_does_not_expire_by_the_wall_clock(self):
        async def hold_lock():
            async with (
                AsyncClient([self.cluster.node().address]) as client,
                client.lock("report", ttl_s=0.5) as lock,
            ):
                compute(0.6)
                self.assertTrue(lock.held)

        asyncio.run(hold_lock())

    def test_a_timer_of_the_event_loop_does_not_fire_early(self):
        async def wait_for_timer():
            loop = asyncio.get_running_loop()
            fired = asyncio.Event()
            began = clock()
            loop.call_later(0.2, fired.set)
            await block_loop(0.3)
            await fired.wait()
            return clock() - began

        self.assertGreater(asyncio.run(wait_for_timer()), 0.19)

    def test_a_timer_can_be_cancelled_after_its_real_time_has_passed(self):
        async def cancel_timer():
            loop = asyncio.get_running_loop()
            fired = asyncio.Event()
            timer = loop.call_later(0.2, fired.set)
            await block_loop(0.3)
            timer.cancel()
            await asyncio.sleep(0.3)
            return fired.is_set()

        self.assertFalse(asyncio.run(cancel_timer()))
