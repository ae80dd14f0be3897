"""The pool reads the last reports of a dead worker process, also after writing to it has failed."""

import asyncio
import logging
import math
import os
import unittest
from unittest import mock

from raftnet.client import LeasedMessage
from raftnet.client.core.endpoint import Endpoint
from raftnet.workers.channel import VERSION, Program, Startup
from raftnet.workers.core.jobs import READY, Job, Settings
from raftnet.workers.pool.driver import Driver
from raftnet.workers.pool.process import WorkerProcess
from tools.processes import wait_until


def job(message):
    if message.text == "crash":
        os._exit(3)


class LastReports(unittest.TestCase):
    def test_a_job_is_sent_before_the_crash_is_noticed(self):
        async def run():
            startup = Startup(
                "tests.workers.test_last_reports:job",
                None,
                1,
                None,
                Program([], {}),
                Endpoint(("127.0.0.1:1",)),
                None,
                log_levels={"": logging.WARNING},
                version=VERSION,
            )  # not used
            driver = Driver(
                Settings(["jobs"], 1, 3, 1, 60, None, False, 8),
                mock.Mock(),
                mock.Mock(),
                False,
                self.fail,
            )
            driver._perform = mock.AsyncMock()
            process = WorkerProcess(startup, math.inf, driver.on_report)
            await process.start()
            serving = asyncio.create_task(driver.serve(process))
            await asyncio.sleep(0)
            send(driver, LeasedMessage(1, b"succeed", 1, 1))
            send(driver, LeasedMessage(2, b"crash", 2, 1))
            # This blocks the loop, so the reports stay unread.
            wait_until(lambda: process._popen.returncode is not None, 60, "the process crashes")
            send(driver, LeasedMessage(3, b"too late", 3, 1))
            self.assertEqual(process.worker.jobs_left, 0)
            await serving

        def send(driver, message):
            message.queue = "jobs"
            ended.append(Job(message, READY))
            driver.core.jobs.add(ended[-1])
            driver.turn()

        ended = []
        asyncio.run(run())
        self.assertEqual(
            [(job.message.text, job.started and job.ending.verb) for job in ended],
            [("succeed", "ack"), ("crash", "nack"), ("too late", None)],
        )
