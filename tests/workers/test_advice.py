"""A pool's log explains common slips, and says nothing about finding the leader."""

import os
from unittest import mock

from raftnet.client import Client
from tests.workers.pools import LIMIT_S
from tests.workers.test_cancelling import StopCase


class Advice(StopCase):
    def log_of(self, function="run", **options):
        self.start(function, burst=True, **options).ended.result(LIMIT_S)
        return "\n".join(record.getMessage() for record in self.records)

    @mock.patch.dict(os.environ, PYTHONBREAKPOINT="")
    def test_a_breakpoint_is_skipped(self):
        job = self.queue.submit("debugging")
        self.assertRegex(self.log_of(), r"breakpoint\(\) is skipped.*to debug.*app\.testing")
        self.assertEqual(job.state(), "done")

    def test_a_retry_keeps_its_cause(self):
        job = self.queue.submit("wrapping")
        self.assertIn("raise ConnectionError", self.log_of())
        self.assertRegex(job.outcome(0).data, rb"ConnectionError: no mail \(\S*runaways.py:\d+\)")
        ((_, _, stored),) = self.client.kv_list("jobs/tracebacks/")
        self.assertIn(b"raise ConnectionError", stored)

    def test_a_queue_that_the_app_does_not_have(self):
        log = self.log_of("app", queues=("job", "jobs"))
        self.assertIn("the app has no queue 'job': did you mean 'jobs'?", log)
        self.assertEqual(log.count("has no queue"), 1)

    def test_a_redirect_is_not_mentioned(self):
        said = []
        follower = next(node for node in self.cluster.nodes if node is not self.leader)
        self.client = self.enterContext(Client([follower.address], redirected=said.append))
        self.assertNotIn("leader", self.log_of())
        self.assertEqual(said, [])
