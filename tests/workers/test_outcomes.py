"""How a pool settles each kind of job, and what its log says."""

import asyncio
import inspect
import json
import logging
import os
import signal
import subprocess
import threading
import unittest
from datetime import datetime
from unittest import mock

from raftnet.client import ErrorCode, MalformedError, RefusedError
from raftnet.client.calls import leases
from raftnet.workers.pool import log
from raftnet.workers.pool.cluster import Cluster
from tests.support.fakenode import SILENT_AFTER, SILENT_BEFORE, Refuse
from tests.workers import jobs
from tests.workers.pools import LIMIT_S, PoolCase

RAISED = f"ValueError: no route (tests/workers/jobs.py:{inspect.getsourcelines(jobs.fail)[1] + 1})"


class Endings(PoolCase):
    def test_each_ending_and_its_line(self):
        self.queue.configure(delivery_limit=3, backoff=1)
        self.queue.enqueue("fail")
        self.queue.lease(60)[0].nack(0)
        self.burst(
            "nothing",
            "reject",
            "retry",
            "in_block reject",
            "in_block retry",
            "in_block fail",
            "ack_and_die",
        )
        self.assertEqual(
            [
                (
                    job["id"],
                    job["attempt"],
                    job["outcome"],
                    job.get("retry_in_s"),
                    job.get("reason"),
                )
                for job in self.logged()
                if job["id"] != 7
            ],
            [
                (1, 2, "retry", 2, RAISED),
                (2, 1, "done", None, None),
                (3, 1, "dead-lettered", None, "no such user"),
                (4, 1, "retry", 60, "retry requested"),
                (5, 1, "dead-lettered", None, "no such user"),
                (6, 1, "retry", 60, "retry requested"),
                (8, 1, "done", None, None),
            ],
        )
        records = [record for record in self.records if hasattr(record, "job")]
        self.assertEqual([record.job["id"] for record in records if record.traceback], [1, 7])
        self.assertEqual(
            [record.job["id"] for record in records if record.levelno == logging.WARNING],
            [1, 3, 5, 7],
        )
        self.assertEqual(
            self.reasons(), {"reject": ["no such user"], "in_block reject": ["no such user"]}
        )
        self.time.let_pass(59)
        self.until(lambda: self.queue.size().messages == 2, "the backoffs end")
        self.assertEqual(self.reasons("jobs"), {"fail": ["", RAISED], "in_block fail": [RAISED]})
        self.time.let_pass(1)
        self.until(lambda: self.queue.size().messages == 4, "the requested delays end")

    def test_exit_status_0_means_done_unless_a_signal_may_have_caused_it(self):
        failing = ["leave 1", "leave 'text'", "leave_on_signal"]
        for function, more in (("run", []), ("run_async", ["leave_on_loop_signal"])):
            with self.subTest(function):
                job = self.queue.submit("leave")
                self.burst(
                    *failing,
                    "leave None",
                    "in_block leave",
                    "leave_after_child",
                    *more,
                    function=function,
                )
                self.assertEqual((list(self.reasons()), job.result(0)), (failing + more, None))
                self.client.queue("jobs.dead").purge()

    def test_exit_status_0_is_retried_while_the_pool_stops(self):
        self.queue.enqueue("leave_later")
        pool = self.start_pool(grace_s=LIMIT_S)
        self.next_seen()
        pool.stop()
        self.until(lambda: "stopping" in self.records[-1].getMessage(), "the pool stops")
        self.client.queue("go").enqueue("")
        pool.ended.result(LIMIT_S)
        self.assertEqual(
            self.reasons(),
            {"leave_later": ["the job called sys.exit() while the pool was stopping"]},
        )

    def test_a_job_that_fails_on_full_memory_keeps_its_attempt(self):
        self.queue.enqueue("full_once")
        self.start_pool()
        (job,) = self.until(self.logged, "the job fails")
        self.assertEqual((job["outcome"], job["retry_in_s"]), ("retry", 2))
        self.time.let_pass(2)
        self.assertEqual((self.next_seen(), self.reasons()), (1, {}))

    def test_untouched_messages_keep_their_attempt_at_shutdown(self):
        self.queue.enqueue_batch(["nothing"] * 4 + ["wait", "a", "b", "c"])
        pool = self.start_pool(prefetch=4, grace_s=0)
        self.next_seen()
        self.until(
            lambda: self.queue.describe().leased == 4 and not self.queue.size().messages,
            "the rest is prefetched",
        )
        pool.stop()
        pool.ended.result(LIMIT_S)
        self.assertEqual(self.reasons(), {"wait": ["the pool stopped before the job finished"]})
        self.assertEqual(
            [(message.text, message.deliveries) for message in self.queue.lease(9, 9)],
            [("a", 1), ("b", 1), ("c", 1)],
        )

    def test_a_message_for_a_process_that_dies_before_it_starts_keeps_its_attempt(self):
        self.queue.enqueue("pid")
        self.start_pool()
        first = self.next_seen()
        self.until(self.logged, "the first job is done")
        os.kill(first, signal.SIGSTOP)
        self.until(lambda: self.queue.describe().waiting, "the pool waits")
        self.queue.enqueue("pid")
        self.client.queue("seen").size()  # meanwhile the pool usually sends the message
        os.kill(first, signal.SIGKILL)
        self.assertNotEqual(self.next_seen(), first)
        self.assertEqual(self.reasons(), {})

    def test_a_refusal_that_can_heal_is_retried_and_a_replaced_cluster_ends_the_pool(self):
        self.queue.enqueue("pid")
        pool = self.start_pool()
        self.next_seen()
        self.until(self.cluster.waits, "the pool waits")
        self.leader.script.append(Refuse(ErrorCode.SESSION_LIMIT))
        self.leader.connections[1].close()
        self.until(
            lambda: any("; retrying" in record.getMessage() for record in self.records),
            "the pool is refused",
        )
        self.queue.enqueue("pid")
        self.next_seen()
        self.cluster.cluster_id = b"r" * 16
        for connection in list(self.leader.connections):
            connection.close()
        with self.assertRaises(RefusedError) as raised:
            pool.ended.result(LIMIT_S)
        self.assertEqual(raised.exception.code, ErrorCode.WRONG_CLUSTER)

    def test_a_lease_that_timed_out_is_resumed_and_not_repeated(self):
        async def lease():
            connection = Cluster(self.client, mock.Mock())
            found = await connection.perform(
                lambda caller: leases.lease(caller, b"jobs", 60, 1, 0, None)
            )
            await connection.close()
            return [message.text for message in found]

        self.queue.enqueue_batch(["first", "second"])
        self.client.timeout_s = 0.1
        self.leader.script += [SILENT_AFTER, SILENT_BEFORE]
        # asyncio's timeouts cannot end a retry loop that never waits, so a signal is the deadline.
        self.addCleanup(
            signal.signal,
            signal.SIGALRM,
            signal.signal(
                signal.SIGALRM, lambda *_: self.fail(f"the lease has not ended in {LIMIT_S} s")
            ),
        )
        self.addCleanup(signal.setitimer, signal.ITIMER_REAL, 0)
        signal.setitimer(signal.ITIMER_REAL, LIMIT_S, LIMIT_S)
        self.assertEqual(asyncio.run(lease()), ["first"])
        self.assertEqual(self.cluster.messages(b"jobs"), [b"second"])

    def test_a_handler_that_blocks_delays_no_job(self):
        handler, unblocked = logging.Handler(), threading.Event()
        handler.emit = lambda _: unblocked.wait()
        logging.getLogger("raftnet").addHandler(handler)
        self.addCleanup(logging.getLogger("raftnet").removeHandler, handler)
        self.enterContext(mock.patch.object(log, "_WAITING_MAX", 3))
        self.queue.enqueue_batch(["nothing"] * 10 + ["wait"])
        pool = self.start_pool(grace_s=0)
        self.addCleanup(unblocked.set)
        self.next_seen()
        unblocked.set()
        pool.stop()
        pool.ended.result(LIMIT_S)
        self.assertTrue(any(record.getMessage().startswith("dropped ") for record in self.records))

    def test_invalid_arguments(self):
        for options, text in (
            ({"time_limit_s": 0}, "time_limit_s must be a time above 0"),
            ({"time_limit_s": "soon"}, "time_limit_s: "),
            ({"concurrency": 0}, "concurrency must be an integer from 1 to 10000"),
            ({"max_jobs": 0}, "max_jobs must be an integer of at least 1"),
            ({"setup": "django.setup"}, "expected module:function"),
            ({"queues": []}, "a pool serves 1 to 1000 queues, not 0"),
            ({"queues": [5]}, "a queue name must be a string"),
        ):
            with self.subTest(options), self.assertRaisesRegex(MalformedError, text):
                self.client.work(jobs.run, **options)


class PrintedLog(PoolCase):
    def lines(self, *words):
        self.queue.enqueue_batch(["nothing", "fail \x1b[2J\n"])
        status, out, err = self.run_words(
            "work", "tests.workers.jobs:run", "-q", "jobs", "--burst", "--processes=1", *words
        )
        self.assertEqual((status, out), (0, ""))
        self.assertNotIn("\x1b", err)
        return err.splitlines()

    def test_text(self):
        started, done, failed, *trace, stopped = self.lines()
        time = r"^\[\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3}\] "
        self.assertRegex(done, time + r"jobs: message 1, attempt 1, \d+\.\d{3} s: done$")
        self.assertRegex(
            failed,
            time + r"WARNING: jobs: message 2, attempt 1, \S+ s: dead-lettered"
            r": ValueError: \\x1b\[2J \(tests/workers/jobs.py:\d+\)$",
        )
        self.assertEqual(
            (started, trace[0], stopped),
            (
                "mqclient: started 1 worker on jobs",
                "Traceback (most recent call last):",
                "mqclient: stopped; jobs completed: 1",
            ),
        )
        self.assertNotRegex("".join(trace), "raftnet/(client|workers)")

    def test_inspect_escapes_the_reason_on_a_terminal(self):
        self.queue.enqueue("job")
        self.queue.lease(60)[0].reject("a\x1b[2J\nb")
        shown = self.run_on_terminal("inspect", "-q", "jobs.dead", "-s", self.leader.address)[1]
        self.assertTrue(shown.endswith(": a\\x1b[2J\\nb\n"), shown)

    def test_quiet_json(self):
        (line,) = map(json.loads, self.lines("--quiet", "--log-format", "json"))
        self.assertIsNotNone(datetime.fromisoformat(line.pop("time")).tzinfo)
        self.assertIn("ValueError", line.pop("traceback"))
        self.assertGreaterEqual(line.pop("duration_s"), 0)
        self.assertIn(line.pop("reason"), line.pop("text"))
        self.assertEqual(
            line,
            {
                "level": "warning",
                "queue": "jobs",
                "id": 2,
                "attempt": 1,
                "outcome": "dead-lettered",
            },
        )

    def test_a_log_that_nobody_reads(self):
        self.queue.enqueue_batch([f"fail {'x' * 50_000}"] * 5)
        pool = self.start(
            "work",
            "tests.workers.jobs:run",
            "-q",
            "jobs",
            "--burst",
            "--processes=1",
            stderr=subprocess.PIPE,
        )
        self.assertEqual((pool.wait(LIMIT_S), self.client.queue("jobs.dead").size()[0]), (0, 5))

    def test_a_comma_in_a_queue_name(self):
        self.assertRegex(
            self.lines("-q", "mail,bills", "--quiet")[0],
            "WARNING: 'mail,bills' is the name of one queue: .* repeat -q",
        )


if __name__ == "__main__":
    unittest.main()
