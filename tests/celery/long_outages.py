"""An outage only delays the tasks of a real worker, and a requeued task waits for its backoff.

python -m unittest tests.celery.long_outages
"""

import contextlib
import os
import re
import signal
import unittest

from celery import chord, group
from celery.exceptions import SoftTimeLimitExceeded, TimeLimitExceeded

from raftnet.client import Client
from tests.celery import shop, troubles
from tests.celery.project import LIMIT_S, Project, url_of, wait_until_empty
from tests.celery.shop import echo, note
from tests.celery.troubles import finish
from tools.processes import LocalCluster, wait_until


def setUpModule():
    global client, cluster
    cluster = unittest.enterModuleContext(LocalCluster(1)).start()
    client = unittest.enterModuleContext(Client(cluster.endpoint))


@contextlib.contextmanager
def outage():
    node = cluster.leader()
    node.suspend()
    try:
        yield
    finally:
        node.resume()


class WorkerCase(unittest.TestCase):
    def begin(self, concurrency, **options):
        prefix = f"{self._testMethodName}/"
        options |= {"global_keyprefix": prefix}
        self.project = self.enterContext(Project(url_of(cluster), broker_transport_options=options))
        self.queue = client.queue(prefix + "celery")
        self.worker = self.project.start_worker(
            "--loglevel", "info", concurrency=concurrency, module=troubles.__name__
        )

    def wait_for_log(self, text):
        wait_until(lambda: text in self.project.log(), LIMIT_S, f"the log says {text!r}")

    def wait_for_messages(self, state, count):
        wait_until(
            lambda: getattr(self.queue.describe(), state) == count,
            LIMIT_S,
            f"{count} messages are {state}",
        )


class Leases(WorkerCase):
    def test_prefetched_tasks_run_once_although_their_leases_have_ended(self):
        self.begin(concurrency=1, lease_s=1, timeout_s=1)
        names = ["running", "a", "b", "c", "d"]
        for name in names:
            note.delay(name, "gate")
        self.project.wait_for_notes(1)
        wait_until(lambda: self.project.log().count("] received") == 5, LIMIT_S, "all are there")

        with outage():
            self.wait_for_log("cannot acknowledge tasks or renew their leases")
            self.worker.send_signal(signal.SIGSTOP)  # so that no renewal is in time
        self.wait_for_messages("ready", 4)
        self.worker.send_signal(signal.SIGCONT)
        self.project.open_gate("gate")
        note.delay("last").get(LIMIT_S)
        wait_until_empty(self.queue)
        self.assertCountEqual(self.project.notes(), [*names, "last"])


class TimeLimits(WorkerCase):
    def wait_for_waiting_processes(self, count):
        def waiting():
            return set(re.findall(r"(PoolWorker-\d+)\] raftnet cannot", self.project.log()))

        wait_until(lambda: len(waiting()) >= count, LIMIT_S, "the tasks wait for the cluster")

    def has_reached_a_hard_limit(self):
        """Celery stores the failure before it logs it."""
        return re.search(
            r"MainProcess\] (raftnet cannot store a result|Hard time limit)", self.project.log()
        )

    def test_an_outage_postpones_soft_limits(self):
        self.begin(concurrency=6, timeout_s=2)
        plain = finish.delay("return", "down")
        chained = (finish.s("return", "down") | echo.s()).delay()
        joined = chord([finish.s("return", "down")], echo.s()).delay()
        retried = finish.delay("retry", "down")
        failed = finish.delay("raise", "down")
        hanging = finish.delay("hang", "down")
        pids = self.project.wait_for_notes(6)

        with outage():
            self.project.open_gate("down")
            self.wait_for_waiting_processes(6)
            for pid in pids:  # as the pool does at a soft limit, but at a known moment
                os.kill(int(pid), signal.SIGUSR1)
        self.assertEqual(
            [result.get(LIMIT_S) for result in (plain, chained, joined, retried)],
            ["finished", "finished", ["finished"], "retried"],
        )
        with self.assertRaisesRegex(ValueError, "own error"):
            failed.get(LIMIT_S)

        # The postponed limit stops the task that is still running, but not the next tasks.
        following = group(note.s("next", "gate") for _ in range(5)).delay()
        with self.assertRaises(SoftTimeLimitExceeded):
            hanging.get(LIMIT_S)
        self.project.open_gate("gate")
        self.assertEqual(following.get(LIMIT_S), ["next"] * 5)

    def test_other_limits_still_apply(self):
        self.begin(concurrency=1, timeout_s=1)
        with self.assertRaises(SoftTimeLimitExceeded):
            troubles.report_for_ever.apply_async(soft_time_limit=0.5).get(LIMIT_S)

        hanging = finish.apply_async(("hang", "down"), time_limit=2)
        wait_until(lambda: self.project.notes() or hanging.ready(), LIMIT_S, "it has started")
        with outage():
            self.project.open_gate("down")
            wait_until(self.has_reached_a_hard_limit, LIMIT_S, "the hard limit is reached")
        with self.assertRaises(TimeLimitExceeded):
            hanging.get(LIMIT_S)
        self.assertEqual(echo.delay("next").get(LIMIT_S), "next")


class Requeues(WorkerCase):
    def test_a_requeued_task_backs_off(self):
        self.begin(concurrency=1)
        self.queue.configure(backoff="1h", backoff_max="1h")
        joined = chord([shop.refuse.s(requeue=True), echo.s("other")], echo.s()).delay()
        self.wait_for_messages("delayed", 1)
        _, (message,) = self.queue.inspect(state="retrying")
        self.queue.promote(message.id)
        self.assertEqual(joined.get(LIMIT_S), ["redelivered", "other"])

        troubles.crash.delay()
        self.wait_for_messages("delayed", 1)

    def test_a_stopping_worker_requeues_at_once(self):
        self.begin(concurrency=1)
        self.queue.configure(backoff="1h", backoff_max="1h")
        troubles.requeue.delay("gate")
        self.project.wait_for_notes(1)
        self.worker.terminate()
        self.wait_for_log("Warm shutdown")
        self.project.open_gate("gate")
        self.assertEqual(self.worker.wait(LIMIT_S), 0)
        self.assertEqual(self.queue.describe().ready, 1)


if __name__ == "__main__":
    unittest.main()
