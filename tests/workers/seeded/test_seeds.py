"""Simulated pools keep their rules, and the simulation notices a core that breaks them."""

import inspect
import textwrap
import unittest
from unittest import mock

from raftnet.workers.core.batching import Batching
from raftnet.workers.core.core import PoolCore
from raftnet.workers.core.leasing import Leasing
from raftnet.workers.core.polling import Polling
from raftnet.workers.core.stopping import Stopping
from raftnet.workers.core.suspects import Suspects
from tests.thorough import only_thorough, runs
from tests.workers.seeded.long_seeds import run

# A method, a part of its source, the replacement, and the problem that must be found.
BREAKS = [
    (PoolCore._start_jobs, "job.message.lost", "False", "a lost lease is started"),
    (PoolCore._drop, "Cause.NOT_STARTED", "Cause.SHUTDOWN", "has not run uses an attempt"),
    (PoolCore.exited, "Cause.CRASHED", "Cause.RETURNED", "a message is lost"),
    (PoolCore.extended, "self._extending.remove(extend.route)", "", "loses a lease"),
    (PoolCore._start_jobs, "self.polling.holds(job, now)", "False", "is retried|share a worker"),
    (PoolCore.polled, " + removed", "", "are left|does not end"),
    (
        PoolCore._end_attempt,
        "worker.closed_by.discard(job)",
        "",
        "leaked|are left|does not end|ignores",
    ),
    (Polling.polled, "job.message.id in ids and", "", "another job is cancelled|is lost"),
    (Suspects.worker_for, "worker.suspects.add(job)", "", "suspects share a worker"),
    (Batching.add, "job.outcome is not None", "False", "settled twice"),
    (Leasing.leased, "self._reserving.remove(lease)", "pass", "leaked|are left|does not end"),
    (Leasing.refill, "consumer.empty_after != self._jobs.removed", "False", "burst does not end"),
    (Leasing.refill, "self._end_waits()", "pass", "a full pool keeps waiting"),
    (Stopping.stop, "self.wake_at = min(self.wake_at, kill_at)", "", "outlives the grace time"),
]


def broken(method, old, new):
    """Return a patch that runs a method with a change in its source."""
    source, found = textwrap.dedent(inspect.getsource(method)), {}
    assert source.count(old) == 1, f"{method.__qualname__} has changed: update its break"
    exec(source.replace(old, new), method.__globals__, found)  # noqa: S102
    return mock.patch(f"{method.__module__}.{method.__qualname__}", found[method.__name__])


class Seeds(unittest.TestCase):
    def test_they_are_clean_and_reach_the_rare_cases(self):
        self.assertLessEqual(
            {
                "Requeue",
                "probe",
                "kill",
                "time limit",
                "the worker process crashed",
                "cancelled",
                "lost lease",
                "stopped",
                "stopped without a lease",
                "Cancel",
                "suspect",
                "extras",
                "STALE",
                "EndWaits",
                "DEAD_LETTERED",
                "the pool stopped before the job finished",
            },
            run(range(runs(40, 300))).keys(),
        )

    def test_a_cancel_meets_a_kill_a_time_limit_and_a_requeue(self):
        self.assertIn("cancelled", run([2935, 7555, 17855]))

    def test_a_seed_is_repeatable(self):
        self.assertEqual(run(range(3)), run(range(3)))

    @only_thorough
    def test_each_break_is_caught(self):
        for method, old, new, problem in BREAKS:
            with (
                self.subTest(problem),
                broken(method, old, new),
                self.assertRaisesRegex(AssertionError, problem),
            ):
                run(range(300))
