"""Findings about backlogs, from the leader's state to `why` and the dashboard's headline."""

import json
import subprocess
import sys
import unittest

from raftnet.client.internal.running import perform
from raftnet.node.serving.queuepages import QueuePage
from raftnet.report import backlogs, why
from raftnet.tasks.testing.memory import MemoryClient
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.wire.frames import Kind
from raftnet.wire.statistics import (
    NUMBERS,
    Page,
    Statistics,
    Table,
    decode_statistics,
    encode_statistics_reply,
)
from tests.report.test_why import Play
from tests.web.dashboard.whole import Whole
from tools.processes import ROOT, own_environment, wait_until

MINUTE_MS = 60_000
HOUR_S = 3_600
MARKER = "shop/held/" + "a" * 20


class Leader(MemoryClient):
    """A state machine that also answers STATISTICS, and counts its questions."""

    questions = 0

    def scan(self, page):
        scan = QueuePage(page, page.limit, self.time_ms)
        while scan.go_on(self._machine):
            pass
        numbers = Table(NUMBERS, ("value",), [(b"replicated_ms", (self.time_ms,))])
        return Statistics("h:1", "1", [numbers, *scan.tables(self._machine)])

    def _ask(self, question):
        self.questions += 1
        if question.kind != Kind.STATISTICS:
            return super()._ask(question)
        told = self.scan(decode_statistics(question.body))
        return question.read(self._caller, encode_statistics_reply(told))


class BacklogCase(unittest.TestCase):
    def setUp(self):
        self.leader = self.enterContext(Leader())
        self.queue = self.leader.queue("shop")

    def wait(self, ms):
        self.leader.set_time(self.leader.time_ms + ms)

    def stall(self, name="shop", **settings):
        """Enqueue three messages, and lease one for long."""
        queue = self.leader.queue(name)
        if settings:
            queue.configure(**settings)
        for _ in range(3):
            queue.enqueue("job")
        queue.lease(HOUR_S)

    def look(self):
        told = self.leader.scan(Page(3, order="held_bytes"))
        found = perform(self.leader, lambda caller: backlogs.read_backlogs(caller, "h:1", told))
        return Play().look()._replace(statistics={"h:1": told}, backlogs=found)

    def kinds(self):
        return [finding.kind for finding in why.explain(self.look())]

    def headline(self):
        look = self.look()
        first = finding_objects(ClusterReport(Moment(0, 0), look, look, {}, None, {}))[0]
        return first["level"], first["headline"], first.get("link")

    def old_names(self):
        return [queue.name for queue in self.look().backlogs.old]


class OldMessagesTest(BacklogCase):
    def test_hung_workers_replace_the_headline_after_ten_minutes(self):
        self.stall()
        self.wait(10 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["all_well"])
        self.wait(1)
        note, well = why.explain(self.look())
        self.assertEqual(
            note.text,
            "the queue shop is not keeping up: 2 messages ready, the "
            "oldest for 10 min, and 1 in flight",
        )
        self.assertIn("`leases -q shop`", note.advice)
        self.assertFalse(note.wrong)
        self.assertRegex(well.text, "^the cluster itself is healthy")
        self.assertEqual(
            self.headline(), ("soon", "Queue shop is not keeping up.", "#/queues/shop/running")
        )

    def test_a_busy_queue_that_keeps_up_has_no_finding(self):
        self.queue.enqueue("job")
        for _ in range(30):
            self.queue.enqueue("job")
            (message,) = self.queue.lease(HOUR_S)
            self.wait(MINUTE_MS)
            self.assertEqual(self.kinds(), ["all_well"])
            message.ack()

    def test_paused_and_limited_queues_are_exempt(self):
        self.stall("rate", rate=0.001)
        self.stall("leased", max_leased=1)
        self.stall("paused")
        self.leader.queue("paused").pause()
        self.wait(20 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["all_well", "paused"])

    def test_the_wait_for_a_turn_in_a_group_does_not_count(self):
        for group in "aabb":
            self.queue.enqueue("job", group=group)
        first, _ = self.queue.lease(HOUR_S, 2)
        self.wait(20 * MINUTE_MS)
        first.ack()
        self.queue.lease(HOUR_S)
        self.queue.enqueue("without a group")
        self.assertEqual(self.kinds(), ["all_well"])
        self.wait(11 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["old_messages", "all_well"])

    def test_groups_do_not_hide_that_all_workers_hang(self):
        for group in "aabbc":
            self.queue.enqueue("job", group=group)
        first, _ = self.queue.lease(HOUR_S, 2)
        self.wait(11 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["old_messages", "all_well"])
        first.ack()
        self.queue.lease(HOUR_S)  # the worker continues, and leaves an old message ready
        self.assertEqual((self.queue.describe().ready, self.kinds()), (1, ["all_well"]))

    def test_the_sleep_of_a_workflow_does_not_count(self):
        self.queue.enqueue("workflow")
        (message,) = self.queue.lease(HOUR_S)
        self.leader.execute([{"release": message, "delay": HOUR_S}])
        self.wait(30 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["all_well"])
        self.wait(30 * MINUTE_MS + 1_000)
        self.assertEqual((self.queue.describe().ready, self.kinds()), (1, ["all_well"]))

    def test_dead_letters_are_exempt_under_any_name(self):
        self.queue.configure(dead_letter="failed")
        self.queue.enqueue("job")
        self.queue.lease(HOUR_S)[0].reject()
        self.leader.queue("mail.dead").enqueue("by hand")
        self.wait(20 * MINUTE_MS)
        self.assertEqual(self.old_names(), [])

    def test_a_queue_without_a_consumer_is_named_once(self):
        self.queue.enqueue("job")
        self.wait(20 * MINUTE_MS)
        self.assertEqual(self.kinds(), ["all_well", "no_consumer"])

    def test_many_older_queues_do_not_hide_a_stall(self):
        for number in range(backlogs.ROWS_MAX + 1):
            self.leader.queue(f"q{number}.dead").enqueue("older and larger")
        for number in range(2 * backlogs.CHECKED_MAX):
            self.leader.queue(f"idle{number}").enqueue("older and larger")
        self.wait(MINUTE_MS)
        self.stall()
        self.wait(20 * MINUTE_MS)
        self.assertEqual(self.old_names(), [b"shop"])

    def test_the_requests_are_bounded(self):
        for number in range(4 * backlogs.CHECKED_MAX):
            self.stall(f"q{number}", max_leased=1)
        self.wait(20 * MINUTE_MS)
        self.leader.questions = 0
        self.look()
        self.assertEqual(self.leader.questions, 1 + backlogs.CHECKED_MAX)


def fill_with_held_calls(client, **settings):
    """Store ten calls as a transaction that is rolled back does."""
    queue = client.queue("shop")
    queue.configure(**settings)
    client.kv_put(MARKER, "[0, 10]")
    for _ in range(10):
        queue.enqueue("0123456789", delay_s=24 * HOUR_S)


class HeldCallsTest(BacklogCase):
    def test_a_full_queue_replaces_the_headline(self):
        fill_with_held_calls(self.leader, max_messages=10)
        self.assertEqual(self.kinds(), ["held_calls", "all_well"])
        self.assertEqual(
            self.headline(),
            ("soon", "Queue shop is running out of room.", "#/queues/shop/scheduled"),
        )
        self.queue.configure(max_messages=100)
        self.assertEqual(self.kinds(), ["all_well"])

    def test_the_advice_names_the_limit(self):
        fill_with_held_calls(self.leader, max_bytes=105)
        self.assertIn("`configure -q shop --max-bytes N`", why.explain(self.look())[0].advice)

    def test_other_delayed_messages_are_no_finding(self):
        fill_with_held_calls(self.leader, max_messages=10)
        self.leader.kv_delete(MARKER)
        self.assertEqual(self.kinds(), ["all_well"])


class RealNodeTest(unittest.TestCase):
    def test_why_and_the_web_process_read_the_backlogs(self):
        with Whole(1) as whole:
            fill_with_held_calls(whole.client, max_messages=10)
            wait_until(
                lambda: whole.ask("status")[1]["findings"][0]["kind"] == "held_calls",
                60,
                "the web process reports the queue",
            )
            done = subprocess.run(
                [sys.executable, "mqclient.py", "-s", whole.cluster.addresses[0], "why", "--json"],
                cwd=ROOT,
                env=own_environment(),
                capture_output=True,
                timeout=120,
                check=True,
            )
        self.assertEqual(json.loads(done.stdout)[0]["kind"], "held_calls")


if __name__ == "__main__":
    unittest.main()
