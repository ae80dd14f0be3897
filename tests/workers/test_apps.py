"""A pool that serves an app: its queues, its cluster, its deployment, and each task's name and time
limit."""

import json
import logging
import os
import re
import unittest
from unittest import mock

from raftnet.client import Client, ErrorCode, MalformedError
from raftnet.security.secret import read_secret
from raftnet.workers.core import stopping
from tests.client import faketls
from tests.support.fakenode import FakeCluster, Refuse
from tests.support.secretfiles import secret_file
from tests.workers import apps
from tests.workers.pools import PoolCase

APP = "tests.workers.apps:app"


def call(job, limit_s=None, name=None):
    return json.dumps([name or job, limit_s, job])


class AppCase(PoolCase):
    def work(self, *words, **variables):
        """Return the exit status and the log of a burst."""
        with mock.patch.dict(os.environ, variables):
            status, _, err = self.run_words("work", APP, "--burst", "--processes=1", *words)
        return status, err

    def outcomes(self):
        return {job["task"]: job.get("reason", job["outcome"]) for job in self.logged()}


class Starting(AppCase):
    def test_the_apps_queues_are_served_and_it_is_deployed_once(self):
        for name in ("shop", "jobs", "default"):
            self.client.queue(name).enqueue_batch([call("report")] * 2)
        self.client.work(apps.app, processes=2, max_jobs=2, burst=True)
        self.assertCountEqual(self.seen(), ["shop", "jobs"] * 2)
        self.assertEqual(self.client.queue("deployed").size().messages, 1)

    def test_options_override_the_apps_queues_and_cluster(self):
        for name in ("shop", "other"):
            self.client.queue(name).enqueue(call("report"))
        status, _ = self.work("-q", "other", "-s", self.leader.address, CLUSTER="raftnet://broken")
        self.assertEqual((status, self.seen()), (0, ["other"]))

    def test_the_worker_keeps_an_app_that_no_variable_names(self):
        self.client.queue("jobs").enqueue(json={"task": "nothing"})
        status, _, err = self.run_words("work", "tests.workers.apps:unnamed", "--burst")
        self.assertEqual(status, 0, err)
        self.assertEqual(self.outcomes(), {"nothing": "done"})

    def other_node(self):
        cluster = FakeCluster(b"o" * 16)
        self.addCleanup(cluster.close)
        return cluster.node()

    def test_the_apps_cluster_replaces_the_default_one(self):
        node = self.other_node()
        with Client(node.address) as other:
            other.queue("shop").enqueue_batch([call("report")] * 2)
            self.assertEqual(self.work("--max-jobs=1", CLUSTER=node.address)[0], 0)
            self.assertEqual(other.queue("seen").size().messages, 2)
        self.assertEqual(self.follower.connections, [])

    def test_a_refusal_by_the_apps_cluster(self):
        node = self.other_node()
        node.script.append(Refuse(ErrorCode.FORBIDDEN))
        status, err = self.work(CLUSTER=node.address)
        self.assertEqual((status, err.count("\n"), "FORBIDDEN" in err), (1, 1, True))

    def test_a_token_needs_no_rights_for_the_default_queue(self):
        self.queue.enqueue(call("report"))
        self.leader.script.append(Refuse(ErrorCode.FORBIDDEN))
        self.assertEqual((self.work("-s", self.leader.address)[0], self.seen()), (0, ["jobs"]))

    def test_the_secret_applies_to_the_apps_cluster(self):
        node = self.other_node()
        tokens = faketls.secure(node, read_secret(secret_file()))
        self.assertEqual(self.work("--secret", str(secret_file()), CLUSTER=node.address)[0], 0)
        self.assertTrue(tokens)

    def test_a_refused_deployment_ends_the_pool_before_any_job(self):
        self.queue.enqueue(call("report"))
        status, err = self.work("-s", self.leader.address, DEPLOY="refused")
        self.assertRegex(err, r"\A\w+: cannot apply the app's settings .*no right to configure\n\Z")
        self.assertEqual((status, self.reasons("jobs")), (1, {call("report"): []}))

    def test_a_deployment_outlasts_an_outage_and_its_worker(self):
        self.enterContext(mock.patch.dict(os.environ, DEPLOY="busy"))
        self.queue.enqueue_batch([call("crash"), call("report")])
        self.start_pool(APP)
        self.assertEqual(self.next_seen(), "jobs")
        self.assertIn("try later; retrying in the background", self.records[0].getMessage())
        self.client.queue("go").enqueue("")
        self.until(self.client.queue("deployed").dequeue, "it is deployed")

    def test_a_task_or_a_wrong_name_instead_of_the_app(self):
        for function, text in (
            (apps.report, "^report is a single task.*pass the task's app"),
            ("tests.workers.apps:report", "apps:report is a single task"),
            ("tests.workers.apps:ap", "no function ap; .*available apps: app$"),
        ):
            with self.subTest(function), self.assertRaisesRegex(MalformedError, text):
                self.client.work(function)


class Tasks(AppCase):
    def test_the_log_names_the_task(self):
        self.burst(
            call("log"),
            call("crash"),
            call("wait"),
            call("log", name="a\nb" + "c" * 999),
            function=APP,
        )
        long_name = "a\\nb" + "c" * 96
        self.assertEqual(
            self.outcomes(),
            {
                "log": "done",
                "wait": "waiting",
                long_name: "done",
                "crash": "the worker process exited with status 3",
            },
        )
        own = next(record for record in self.records if hasattr(record, "in_job"))
        self.assertEqual(
            (own.getMessage(), own.in_job["task"]), ("jobs: log, message 1: from the task", "log")
        )
        (waiting,) = (record for record in self.records if "wait" in record.getMessage())
        self.assertRegex(waiting.getMessage(), r"^jobs: wait, message 3, attempt 1, .*: waiting$")
        self.assertEqual(waiting.levelno, logging.INFO)

    def test_a_traceback_begins_in_the_task(self):
        for concurrency in (1, 2):
            self.records.clear()
            self.client.queue("here/shop").enqueue_batch(
                ['{"task": "fail"}', '{"task": "fail_async"}', '{"task": "nap", "args": [3600]}']
            )
            self.burst(
                function="tests.workers.shop:app", queues=["here/shop"], concurrency=concurrency
            )
            found = {
                record.job["task"]: (
                    record.job["outcome"],
                    re.findall(r'File ".*, in (\S+)', record.traceback),
                )
                for record in self.records
                if hasattr(record, "job")
            }
            self.assertEqual(
                found,
                {
                    "fail": ("dead-lettered", ["fail"]),
                    "nap": ("waiting", []),
                    "fail_async": ("dead-lettered", ["fail_async"]),
                },
            )

    def test_a_reason_names_only_the_users_code(self):
        self.client.queue("here/shop").enqueue_batch(['{"task": "misuse"}', '{"task": "gone"}'])
        self.burst(function="tests.workers.shop:app", queues=["here/shop"])
        self.assertRegex(self.outcomes()["misuse"], r"\(tests/workers/shop.py:\d+\)$")
        self.assertEqual(
            [record.traceback for record in self.records if "gone" in record.msg],
            ["LookupError: this worker has no task 'gone'"],
        )

    def test_each_concurrent_job_has_a_thread(self):
        self.burst(*[call("meet")] * apps.MEETING, function=APP, concurrency=apps.MEETING)
        self.assertEqual([job["outcome"] for job in self.logged()], ["done"] * apps.MEETING)

    def test_a_tasks_time_limit_needs_none_of_the_pool(self):
        self.burst(call("await_forever", 0.05), call("hang", 0.05), function=APP)
        self.assertEqual(self.outcomes(), {"await_forever": "time limit", "hang": "time limit"})

    def test_a_tasks_time_limit_may_be_longer(self):
        self.enterContext(mock.patch.object(stopping, "CANCEL_S", 600))
        for concurrency in (1, 3):
            self.records.clear()
            self.burst(
                call("outlast", 600),
                call("await_outlast", 600),
                call("await_forever"),
                function=APP,
                time_limit_s=0.05,
                concurrency=concurrency,
            )
            self.assertEqual(
                self.outcomes(),
                {"outlast": "done", "await_outlast": "done", "await_forever": "time limit"},
            )

    def test_an_overdue_thread_ends_its_process_but_only_it_uses_an_attempt(self):
        self.enterContext(mock.patch.multiple(stopping, CANCEL_S=0.05, _PROBE_S=600))
        self.queue.enqueue_batch(
            [call("hang", None, "free"), call("hang", 600, "long"), call("hang", 0.05)]
        )
        self.start_pool(APP, concurrency=3)
        self.until(lambda: len(self.logged()) == 3, "all jobs have ended")
        self.assertEqual(self.reasons(), {call("hang", 0.05): ["time limit"]})
        self.assertEqual(
            {job["task"]: job["outcome"] for job in self.logged()},
            {"free": "retry", "long": "retry", "hang": "dead-lettered"},
        )


if __name__ == "__main__":
    unittest.main()
