"""Listing, searching, cancelling and promoting messages in both clients, on a fake cluster."""

import dataclasses
import pickle
import sys
import unittest

from raftnet.client import (
    Client,
    Counts,
    MalformedError,
    RefusedError,
    StateRefusedError,
    Status,
    Waiter,
)
from raftnet.wire import queuecommands, requests
from tests.client import asyncface
from tests.client.clustertime import ClusterTime
from tests.support.fakenode import DROP_AFTER, FakeCluster

tearDownModule = asyncface.end_loop


class SingleMessagesTest(unittest.TestCase):
    def setUp(self):
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader = self.cluster.node()
        ClusterTime(self.cluster).let_pass(1)
        self.client = self.enterContext(Client([self.leader.address]))
        self.queue = self.client.queue("q")

    def fill(self):
        """Make 1 leased, 2 retrying, 3 and 7 ready, 4 and 5 behind, and 6 scheduled."""
        self.queue.enqueue_batch(["run", "retry"])
        self.queue.enqueue_batch(["first", "second", "third"], group=b"\xff.", keep_s=60)
        self.queue.enqueue("later", delay_s=600)
        self.queue.enqueue("plain")
        self.queue.lease(60, 2, consumer="w")[1].nack(30, "KeyError")

    def ids(self, limit=10, **options):
        return [message.id for message in self.queue.inspect(limit, **options)[1]]

    def test_a_listing_has_states_and_times_and_writes_nothing(self):
        self.fill()
        written = len(self.cluster.entries)
        now_ms, page = self.queue.inspect(state="all")
        self.assertEqual(
            [
                (each.id, each.state, each.retrying, each.due_ms and each.due_ms - now_ms)
                for each in page
            ],
            [
                (3, "ready", False, 0),
                (7, "ready", False, 0),
                (2, "delayed", True, 30_000),
                (6, "delayed", False, 600_000),
                (1, "leased", False, 60_000),
                (4, "behind", False, 0),
                (5, "behind", False, 0),
            ],
        )
        self.assertEqual((page.after, page.counts), (None, Counts(2, 1, 1, 1, 2)))
        self.assertEqual((page[4].consumer, page[4].delivery), (b"w", 1))
        self.assertEqual(len(self.cluster.entries), written)

    def test_a_waiting_job_is_not_retrying_even_after_a_failure(self):
        self.fill()
        self.queue.promote(2)
        leased = {each.id: each for each in self.queue.lease(60, 9)}
        self.client.release([leased[2], leased[7]], 40)
        leased[3].nack(50, "Timeout")
        for state, ids in (
            ("waiting", [2, 7]),
            ("retrying", [3]),
            ("scheduled", [6]),
            ("delayed", [2, 7, 3, 6]),
        ):
            self.assertEqual(self.ids(state=state), ids)
        _, page = self.queue.inspect(2, state="waiting")
        self.assertEqual((page.after, page.counts), (None, Counts(0, 3, 1, 1, 2)))
        self.assertEqual(
            page.by_state,
            {"ready": 0, "scheduled": 1, "retrying": 1, "leased": 1, "behind": 2, "waiting": 2},
        )
        self.assertEqual(self.ids(state="waiting", after=2), [7])
        self.assertEqual(
            self.queue.job(2).progress(),
            (1, "KeyError", "it is waiting, and runs again within 40s"),
        )

    def test_selections(self):
        self.fill()
        for options, ids in (
            ({"state": "delayed"}, [2, 6]),
            ({"state": "retrying"}, [2]),
            ({"id": 5}, [5]),
            ({"id": 5, "state": "ready"}, []),
            ({"id": 99}, []),
            ({"find": "keyERROR"}, [2]),
            ({"find": b"IR"}, [3, 5]),
            ({"after": 3}, [7]),
            ({"after": "3"}, [7]),
            ({"after": 6, "state": "all"}, [1, 4, 5]),
            ({"preview": 1}, [3, 7]),
        ):
            self.assertEqual(self.ids(**options), ids, options)
        _, (cut,) = self.queue.inspect(id=2, preview=3)
        self.assertEqual((cut.message, cut.size), (b"ret", 5))

    def test_cursors_cross_all_states_and_outlive_their_messages(self):
        self.fill()
        found, after = [], None
        for _ in range(7):
            _, page = self.queue.inspect(1, state="all", after=after)
            found, after = [*found, page[0].id], page.after
            if not page[0].group:  # 4 would take the place of 3 in the group
                self.queue.cancel(page[0].id)
        self.assertEqual((found, after), ([3, 7, 2, 6, 1, 4, 5], None))

    def test_the_first_page_has_a_cursor_without_a_state(self):
        self.fill()
        _, page = self.queue.inspect(1, after=None)
        self.assertEqual((page[0].id, self.ids(after=page.after)), (3, [7]))

    def test_a_search_takes_as_many_requests_as_it_needs_or_may(self):
        executor = self.cluster.machine.executor
        executor.config = dataclasses.replace(executor.config, page_work_max=4)
        self.queue.enqueue_batch(["hay"] * 10 + ["needle"])
        before = self.leader.served
        self.assertEqual((self.ids(find="needle"), self.leader.served - before), ([11], 3))
        _, page = self.queue.inspect(find="needle", requests_max=2)
        self.assertEqual(
            (page, self.ids(find="needle", after=page.after, requests_max=1)), ([], [11])
        )

    def test_an_id_that_is_no_longer_ready_does_not_end_the_listing_silently(self):
        self.fill()
        for options in ({}, {"find": "i"}):
            with self.assertRaisesRegex(MalformedError, "message 1 is leased"):
                self.queue.inspect(after=1, **options)

    def test_cancel_and_promote(self):
        self.fill()
        promoted = self.queue.promote([6, 1, 3, 4, 99, 6])
        self.assertEqual(
            promoted, {6: "promoted", 1: "leased", 3: "ready", 4: "behind", 99: "unknown"}
        )
        self.assertEqual(promoted.failed, [1, 3, 4, 99])
        self.leader.script.append(DROP_AFTER)  # the retry gets the first outcomes
        self.assertEqual(
            self.queue.cancel(iter([3, 2, 1, 99])),
            {3: "cancelled", 2: "cancelled", 1: "leased", 99: "unknown"},
        )
        self.assertEqual(self.queue.job(3).outcome(), ("failed", b"cancelled"))
        self.assertEqual((self.ids(), self.queue.cancel([])), ([7, 6, 4], {}))

    def test_the_bytes_of_a_buffer_are_not_ids(self):
        self.fill()
        for ids in (b"\3", bytearray(b"\3"), memoryview(b"\3")):
            with self.assertRaisesRegex(MalformedError, "a message id must be"):
                self.queue.cancel(ids)

    def test_more_than_fits_into_one_request(self):
        ids = self.queue.enqueue_batch([b""] * 1_002, delay_s=60)
        self.assertEqual(self.ids(2_000, state="scheduled"), ids)
        self.assertEqual(self.queue.promote(ids), dict.fromkeys(ids, "promoted"))
        self.assertEqual(self.queue.cancel(ids[1:]), dict.fromkeys(ids[1:], "cancelled"))
        self.assertEqual(self.ids(state="all"), ids[:1])
        with self.assertRaisesRegex(RefusedError, "at most 1000 ids"):
            self.client.execute([{"cancel": "q", "ids": ids}])

    def test_a_transaction_needs_every_id_to_succeed(self):
        self.fill()
        steps = [{"cancel": "q", "ids": [3, 7]}, {"promote": "q", "ids": 6}]
        before = self.queue.inspect(state="all")
        for failing, text in (
            ({"cancel": "q", "ids": [2, 2, 1]}, 'position 3 of "ids" is leased'),
            ({"promote": "q", "ids": [7]}, "the message is not in the queue"),
        ):
            with self.assertRaisesRegex(StateRefusedError, f"operation 3 .*{text}") as raised:
                self.client.execute([*steps, failing])
            self.assertEqual(raised.exception.reason, Status.WRONG_STATE)
            self.assertEqual(self.queue.inspect(state="all"), before)
        self.assertEqual(self.queue.job(3).state(), "pending")
        self.assertEqual(
            self.client.execute(steps), [{3: "cancelled", 7: "cancelled"}, {6: "promoted"}]
        )

    def test_waiters(self):
        self.assertEqual(self.queue.waiters(), [])
        lease = queuecommands.encode_lease(b"q", 5_000, 3, 60_000, b"idle")
        self.cluster.apply(requests.encode_request(b"s" * 16, 1, 0, [lease]))
        self.assertEqual(self.queue.waiters(), [Waiter(b"idle", 3, 5_000)])

    def test_results_can_be_pickled(self):
        self.fill()
        _, page = self.queue.inspect(3, state="all")
        copy, outcomes = pickle.loads(pickle.dumps((page, self.queue.cancel([1, 7]))))
        self.assertEqual((copy, vars(copy), outcomes.failed), (page, vars(page), [1]))
        self.assertEqual(
            (copy[0].group, copy[2].state, copy[2].due_ms), (b"\xff.", "delayed", page[2].due_ms)
        )

    def test_invalid_arguments_send_nothing(self):
        for options, text in (
            ({"state": "dead"}, "state must be one of"),
            ({"state": ["ready"]}, "state must"),
            ({"id": "1"}, "a message id must"),
            ({"id": 0}, "a message id must"),
            ({"id": 1, "after": 1}, "cannot be combined"),
            ({"find": 1}, "find: expected"),
            ({"find": "x" * 256}, "at most 255"),
            ({"after": "ready.1"}, "or the cursor"),
            ({"after": f"ready.0.{2**64}"}, "or the cursor"),
            ({"after": 1.0}, "or the cursor"),
            ({"after": "ready.0.1", "state": "leased"}, "among the ready messages"),
            ({"limit": 0, "id": 1}, "limit must"),
            ({"requests_max": 0}, "requests_max must"),
        ):
            with self.subTest(options), self.assertRaisesRegex(MalformedError, text):
                self.queue.inspect(**options)
        for ids in ("12", b"12", None, [1, True], [[1]], [2**64], [*range(1, 1_002), 0]):
            for call in (self.queue.cancel, self.queue.promote):
                with self.assertRaisesRegex(MalformedError, "a message id must"):
                    call(ids)
        with self.assertRaisesRegex(MalformedError, "at least one message id"):
            self.client.execute([{"cancel": "q", "ids": []}])
        self.assertEqual(self.leader.served, 0)


class AsyncSingleMessagesTest(asyncface.OnAsyncClient, SingleMessagesTest):
    module = sys.modules[__name__]
