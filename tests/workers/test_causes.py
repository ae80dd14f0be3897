"""A pool counts and logs an attempt by the cause of its ending, never by the text of its reason."""

import json
import math
import unittest
from unittest import mock

from raftnet.client import LeasedMessage
from raftnet.client.values.endings import Ending, checked_ending
from raftnet.wire.queueresults import Outcome
from raftnet.wire.surveys import POOL_FOLDER
from raftnet.workers.activity.figures.poolfigures import UNKNOWN, decode
from raftnet.workers.attempts import Cause
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.jobs import READY, Job, Settings, Worker
from raftnet.workers.job.control import Control
from raftnet.workers.pool.outcomes import outcome_of
from tests.workers import causetasks as tasks
from tests.workers.pools import LIMIT_S, PoolCase

APP = "tests.workers.causetasks:app"


class RealPools(PoolCase):
    """The cluster's time stands still, so a job with a backoff runs only once."""

    def setUp(self):
        super().setUp()
        self.queue.configure(delivery_limit=5, backoff="1h", backoff_max="1h")

    def stop_while_running(self, task, grace_s):
        self.queue.enqueue(task.bind().body())
        pool = self.start_pool(APP, grace_s=grace_s)
        self.next_seen()
        pool.stop()
        pool.ended.result(LIMIT_S)

    def counted(self):
        """Return the outcomes that the pool has published, by task, without the zeros."""
        (key,) = [key for key in self.client.kv if POOL_FOLDER.decode() in key]
        record = decode(key.encode(), self.client.kv_get(key).value, age_s=0)
        return {task: dict(+figures.outcomes) for task, figures in record.tasks.items()}

    def lines(self):
        """Return the task, level, outcome and reason of each job's log line."""
        return [
            (record.job["task"], record.levelname, record.job["outcome"], record.job.get("reason"))
            for record in self.records
            if hasattr(record, "job")
        ]

    def test_the_causes_that_a_worker_reports(self):
        """The cases share one pool, because starting it takes most of the time."""
        self.burst(
            json.dumps({"task": "missing", "args": [], "kwargs": {}}),
            tasks.imitates_unknown.bind().body(),
            tasks.sleeps.bind().body(),
            tasks.overruns.bind().body(),
            tasks.returns_late.bind().body(),
            tasks.retries.bind("time limit").body(),
            tasks.retries.bind(tasks.SHUTDOWN_REASON).body(),
            function=APP,
        )
        self.assertEqual(
            self.counted(),
            {
                UNKNOWN: {"failed": 1},
                "imitates_unknown": {"failed": 1},
                "sleeps": {"waiting": 1},
                "overruns": {"failed": 1},
                "returns_late": {"failed": 1},
                "retries": {"retry": 2},
            },
        )
        self.assertEqual(
            self.lines(),
            [
                ("missing", "WARNING", "retry", mock.ANY),
                ("imitates_unknown", "WARNING", "retry", mock.ANY),
                ("sleeps", "INFO", "waiting", None),
                ("overruns", "WARNING", "retry", "time limit"),
                ("returns_late", "WARNING", "retry", "time limit"),
                ("retries", "INFO", "retry", "time limit"),
                ("retries", "INFO", "retry", tasks.SHUTDOWN_REASON),
            ],
        )

    def test_a_job_that_a_shutdown_kills_is_interrupted(self):
        self.stop_while_running(tasks.hangs, grace_s=0)
        self.assertEqual(self.counted(), {"hangs": {"interrupted": 1}})
        self.assertEqual(self.lines(), [("hangs", "WARNING", "retry", tasks.SHUTDOWN_REASON)])

    def test_a_workflow_with_attempts_that_leaves_between_two_steps_is_interrupted(self):
        self.stop_while_running(tasks.two_steps, grace_s=LIMIT_S)
        self.assertEqual(self.counted(), {"two_steps": {"interrupted": 1}})
        # A killed job would be a WARNING.
        self.assertEqual(self.lines(), [("two_steps", "INFO", "retry", tasks.SHUTDOWN_REASON)])


class CoreAlone(unittest.TestCase):
    """The causes that the pool finds itself need no processes."""

    def setUp(self):
        settings = Settings(
            ["jobs"],
            processes=1,
            concurrency=1,
            prefetch=1,
            lease_s=60,
            time_limit_s=None,
            burst=False,
            grace_s=8,
        )
        self.core = PoolCore(settings, mock.Mock(is_sharded=False))
        self.worker = Worker(math.inf)
        self.core.add_worker(self.worker)
        message = LeasedMessage(1, b"", 1, 1)
        message.queue = "jobs"
        self.job = Job(message, READY)
        self.core.jobs.add(self.job)
        self.core.act(0.0)
        self.core.started(self.worker, self.job, is_async=False, limit_s=None, now=0.0)

    def ended_as(self):
        """Return the job's cause and outcome, once the cluster has accepted its ending."""
        self.job.outcome = Outcome.DONE
        return self.job.cause, outcome_of(self.job)

    def test_an_exit_during_a_shutdown_is_interrupted(self):
        self.core.shut_down(kill_at=8.0)
        self.core.finished(self.worker, self.job, now=1.0, has_exited=True)
        self.assertEqual(self.ended_as(), (Cause.INTERRUPTED, "interrupted"))

    def test_a_crash_during_a_shutdown_has_failed(self):
        self.core.shut_down(kill_at=8.0)
        self.core.exited(self.worker, RuntimeError("crash"), now=1.0)
        self.assertEqual(self.ended_as(), (Cause.CRASHED, "failed"))

    def test_a_job_that_rejects_itself_with_a_long_reason_keeps_its_cause(self):
        ending = Ending("reject", 0.0, "任" * 200)
        self.core.settled_itself(self.job, checked_ending(*ending), Outcome.DEAD_LETTERED)
        self.core.finished(self.worker, self.job, 1.0, ending, cause=Cause.UNKNOWN_TASK)
        self.assertIs(self.job.cause, Cause.UNKNOWN_TASK)

    def test_a_time_limit_before_the_start_does_not_become_the_cause(self):
        control = Control()
        control.stop(Cause.TIME_LIMIT)
        control.exception_cause = Cause.NOT_STARTED
        control.ending_without_start = Ending("release")
        self.core.finished(
            self.worker, self.job, 1.0, control.ending(self.job.message, None), cause=control.cause
        )
        self.assertEqual(self.ended_as(), (Cause.NOT_STARTED, "waiting"))


if __name__ == "__main__":
    unittest.main()
