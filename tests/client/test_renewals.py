"""The renewals of locks and of a consumer's leases try for all the time that is left."""

import sys
import threading
import time
import unittest
from concurrent.futures import ThreadPoolExecutor
from unittest import mock

import raftnet.client
from raftnet.cli.supervision.watchdog import TERM_SHARE
from raftnet.client import Client, LockError, lockstate
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.core.clocks import clock
from raftnet.client.locks import CommandLock
from raftnet.client.values.receipts import LeasedMessage, note_settling
from raftnet.errors import NoAnswerError
from raftnet.wire.operations import Operation
from tests.client import asyncface
from tests.client.failingleader import LIMIT_S, SHORT_TIMEOUT_S, FailingLeaderCase
from tests.support.fakenode import SILENT_BEFORE
from tools.processes import wait_until

tearDownModule = asyncface.end_loop


class RenewalCase(FailingLeaderCase):
    def new_client(self, timeout_s=None):
        return self.enterContext(Client(self.addresses, timeout_s))

    def wait_for_renewal(self, *locks):
        """Wait until each lock has been renewed or has expired."""
        expiries = [(lock._claim, lock._claim.sure_until) for lock in locks]
        wait_until(
            lambda: all(
                claim.sure_until > expiry or not claim.is_sure for claim, expiry in expiries
            ),
            LIMIT_S,
            "a renewal",
        )

    def consume_one(self, client, lease_s):
        """Start a consumer loop, which holds its message until the test ends."""
        queue = client.queue("jobs")
        queue.enqueue("job")
        loop = iter(queue.consume(lease_s=lease_s))
        self.addCleanup(loop.close)
        next(loop)


class Refusals(RenewalCase):
    def test_a_lock_outlasts_several(self):
        with self.new_client().lock("report", ttl_s=0.9) as lock:
            self.refuse_next(4)
            self.wait_for_renewal(lock)
            self.assertTrue(lock.held)

    def test_a_lease_outlasts_several(self):
        self.consume_one(self.new_client(), lease_s=0.9)
        self.refuse_next(4)
        self.wait_for_applied(Operation.EXTEND)
        self.assert_leased("jobs")


class UnansweredRenewals(RenewalCase):
    """The node answers probes, so a renewal waits until its time limit."""

    def ignore_next_renewal(self):
        self.leader.script.append(SILENT_BEFORE)
        wait_until(lambda: not self.leader.script, LIMIT_S, "a renewal")
        self.addCleanup(self.end_renewals)

    def end_renewals(self):
        """Break the connections, so that a waiting thread asks again and ends."""
        for connection in list(self.leader.connections):
            connection.close()
        for thread in threading.enumerate():
            if thread.name == "raftnet lock":
                thread.join(LIMIT_S)

    def test_a_lock_is_lost_at_its_expiry_even_if_a_slow_network_lengthens_time_limits(self):
        client = self.new_client()
        with self.assertRaisesRegex(LockError, "lost"), client.lock("report", ttl_s=0.3) as lock:
            client._nodes.timeouts.extra_s = 10 * LIMIT_S
            self.ignore_next_renewal()
            self.assertTrue(lock.lost.wait(LIMIT_S))
            self.assertFalse(lock.held)

    @mock.patch.object(lockstate, "RENEWALS", 10_000)
    def test_other_locks_a_release_and_closing_do_not_wait_for_it(self):
        client = self.new_client(timeout_s=600)
        waiting = client.lock("waiting", ttl_s=600)
        waiting.acquire()
        self.ignore_next_renewal()

        def work():
            with client.lock("other", ttl_s=600) as other:
                self.wait_for_renewal(other)
            waiting.release()
            self.assertFalse(waiting.held)
            self.assertIsNone(client.kv_get("waiting"))
            client.close()

        threads = ThreadPoolExecutor(1)
        self.addCleanup(threads.shutdown, wait=False)
        threads.submit(work).result(LIMIT_S)


class Failovers(RenewalCase):
    def test_locks_are_kept(self):
        patient, impatient = self.new_client(), self.new_client(SHORT_TIMEOUT_S)
        with (
            patient.lock("report", ttl_s=3) as lock,
            patient.leadership("scheduler", ttl_s=3) as leadership,
            impatient.lock("backup", ttl_s=3) as other,
        ):
            self.fail_over()
            self.wait_for_renewal(lock, leadership, other)
            self.assertEqual([lock.held, leadership.held, other.held], [True] * 3)

    def test_a_lease_is_kept_despite_a_short_timeout(self):
        self.consume_one(self.new_client(SHORT_TIMEOUT_S), lease_s=3)
        self.fail_over()
        self.wait_for_applied(Operation.EXTEND)
        self.assert_leased("jobs")


class AsyncRefusals(asyncface.OnAsyncClient, Refusals):
    module = sys.modules[__name__]


class AsyncUnansweredRenewals(asyncface.OnAsyncClient, UnansweredRenewals):
    module = sys.modules[__name__]


class AsyncFailovers(asyncface.OnAsyncClient, Failovers):
    module = sys.modules[__name__]


class CommandFailover(RenewalCase):
    @mock.patch.object(CommandLock, "_watch_key", lambda _: None)
    def test_the_watchdog_has_no_reason_to_stop_the_command(self):
        with CommandLock(self.new_client(), "report", 3, None, print) as lock:
            self.fail_over()
            first_expiry = lock.expiry
            while (expiry := lock.expiry) == first_expiry:
                self.assertGreater(expiry - clock(), TERM_SHARE * 3)
                time.sleep(0.01)


class Rules(unittest.TestCase):
    def test_the_next_renewal_is_due_by_the_time_that_the_lock_has_left(self):
        lock = raftnet.client.Lock(None, "report", 30, None)
        self.enterContext(mock.patch.object(lockstate, "clock", lambda: 0.0))
        failure = NoAnswerError("no reply", True)
        for left_s, error, pause_s in (
            (30, None, 10),
            (24, None, 4),
            (12, None, 0),
            (12, failure, 1),
            (0.5, failure, 0.5),
            (-1, failure, 0),
        ):
            with self.subTest(left_s=left_s, error=error):
                lock._claim.sure_until = left_s
                self.assertEqual(lock._renewal_pause_s(lock._claim, error), pause_s)

    def test_retries_do_not_give_up_a_message_whose_ack_is_in_flight(self):
        held, message = HeldLeases(30, print), LeasedMessage(1, b"", 1, 1)
        held.add(message)
        note_settling(message, "ack")
        for _ in range(3):
            self.assertEqual(len(held.extensions()), 1)
            held.extension_failed(NoAnswerError("no reply", True))
        self.assertEqual([len(held.extensions()) for _ in range(2)], [1, 0])
