"""Notes about queues, from the leader's state to the lines of `why` and the dashboard's headline.
The tests set the cluster time."""

import shutil
import subprocess
import unittest
from unittest import mock

from raftnet.cli import parsers
from raftnet.cli.commands import cluster
from raftnet.errors import NoAnswerError
from raftnet.node.serving.queuepages import QueuePage
from raftnet.report import why
from raftnet.web.dashboard.headlines import finding_objects
from raftnet.web.observer.clusterreport import ClusterReport, Moment
from raftnet.wire import commands, messagecommands, queuecommands, requests
from raftnet.wire.frames import Kind
from raftnet.wire.queuenotes import notes_in
from raftnet.wire.statistics import (
    Page,
    Statistics,
    Table,
    decode_statistics_reply,
    encode_statistics,
    encode_statistics_reply,
)
from tests.cli import test_commandline
from tests.machine.driver import A
from tests.machine.operations.test_leases import QueueCase
from tests.machine.snapshot.test_state import copy_of
from tests.report.test_why import Play
from tests.support.fakenode import FakeCluster
from tests.support.replicas import Nodes

MINUTE, HOUR, DAY = 60_000, 3_600_000, 86_400_000
ALL = Page(1)


class NotesCase(QueueCase):
    """A machine as the state of the leader of three nodes."""

    def setUp(self):
        super().setUp()
        self.play = Play()
        self.clock(1_000)

    def wait(self, ms):
        self.clock(self.machine.time_ms + ms)

    def reply(self, page=ALL):
        scan = QueuePage(page, page.limit, self.machine.time_ms)
        while scan.go_on(self.machine):
            pass
        return encode_statistics_reply(Statistics("h:1", "1", scan.tables(self.machine)))

    def look(self):
        return self.play.look()._replace(statistics={"h:1": decode_statistics_reply(self.reply())})

    def notes(self):
        """Return the findings after "all is well"."""
        first, *notes = why.explain(self.look())
        self.assertTrue(first.line.startswith("all is well: "))
        self.assertFalse(any(note.wrong for note in notes))
        return notes

    def kinds(self):
        return [note.kind for note in self.notes()]

    def shown(self):
        """Return the findings of the dashboard."""
        look = self.look()
        return finding_objects(ClusterReport(Moment(0, 0), look, look, {}, None, {}))

    def bury(self, queue=b"q", reason=b"KeyError: 'to'", **how):
        """Make a dead letter, and return its id."""
        self.put(b"job", queue=queue, **how)
        (leased,) = self.lease(queue=queue)
        self.outcomes(queuecommands.encode_reject([leased[:2]], reason))
        return leased.id


class DeadLettersTest(NotesCase):
    def test_the_note_lasts_a_day(self):
        self.bury(reason=b"older", priority=1)
        self.wait(HOUR)
        self.bury()
        self.wait(5 * MINUTE)
        self.assertEqual(
            [note.line for note in self.notes()],
            [
                (
                    "the queue q has new dead letters: 2 messages in q.dead, the newest 5 min ago "
                    "(\"KeyError: 'to'\"). Show them with `inspect -q q.dead`, and retry them with "
                    "`redrive -q q.dead`"
                )
            ],
        )
        self.machine = copy_of(self.machine)
        self.wait(DAY - 5 * MINUTE)
        self.assertEqual(self.kinds(), ["new_dead_letters"])
        self.wait(1)
        self.assertEqual(self.kinds(), [])

    def test_retrying_or_deleting_the_new_ones_clears_it(self):
        self.bury()
        self.wait(2 * DAY)
        self.fine(messagecommands.encode_cancel_messages(b"q.dead", [self.bury()]))
        self.assertEqual(self.kinds(), [])
        self.bury()
        self.fine(queuecommands.encode_redrive(b"q.dead"))
        self.assertEqual(self.kinds(), [])

    def test_a_nack_in_the_dead_letter_queue_is_no_new_arrival(self):
        self.bury()
        self.wait(2 * DAY)
        self.nack(self.lease(queue=b"q.dead")[0])
        self.assertEqual(self.kinds(), [])

    def test_without_a_text_the_cause_is_named(self):
        self.configure(delivery_limit=1)
        self.put(b"job")
        self.lease()
        self.wait(MINUTE)
        self.assertIn("(its lease expired)", self.notes()[0].text)

    def test_the_link_leads_to_the_dead_letters(self):
        self.configure(dead_letter=b"all/failed")
        self.bury()
        self.assertEqual(self.shown()[0]["link"], "#/queues/q/dead")
        self.configure(dead_letter=b"")
        self.assertEqual(self.shown()[0]["link"], "#/queues/all%2Ffailed/ready")


class NoConsumerTest(NotesCase):
    def test_the_note_comes_after_a_minute(self):
        self.enqueue(b"q", b"1", b"2")
        self.wait(MINUTE)
        self.assertEqual(self.kinds(), [])
        self.wait(1)
        self.assertEqual(
            [note.line for note in self.notes()],
            [
                (
                    "the queue q has no consumer: 2 messages ready, the oldest for 1 min. Start a "
                    "consumer, or show the messages with `inspect -q q`"
                )
            ],
        )

    def test_a_paused_queue_is_noted_instead(self):
        self.configure(paused=1)
        self.assertEqual(
            [note.text for note in self.notes()], ["the queue q is paused: 0 messages ready"]
        )
        self.enqueue(b"q", b"1", b"2")
        self.wait(HOUR)
        self.assertEqual(
            [note.line for note in self.notes()],
            [
                (
                    "the queue q is paused: 2 messages ready, the oldest for 1 h. Continue its "
                    "deliveries with `unpause -q q`"
                )
            ],
        )
        told = decode_statistics_reply(self.reply())
        self.assertEqual((told.queues[0].paused, told.all_queues["paused"]), (1, 1))

    def test_a_delay_is_not_waiting_time(self):
        self.put(b"later", delay_ms=HOUR)
        self.wait(HOUR + MINUTE)
        self.assertEqual(self.kinds(), [])
        self.wait(1)
        self.assertEqual(self.kinds(), ["no_consumer"])

    def test_every_kind_of_consumer_counts(self):
        self.enqueue(b"q", *[b"job"] * 9)
        for consume in (
            lambda: self.fine(commands.encode_dequeue(b"q")),
            lambda: self.fine(commands.encode_dequeue(b"q", 2)),
            lambda: self.ack(*self.lease()),
            lambda: self.nack(self.lease()[0]),
        ):
            self.wait(1 + MINUTE)
            self.assertEqual(self.kinds(), ["no_consumer"])
            consume()
            self.wait(MINUTE)
            self.assertEqual(self.kinds(), [])
        self.lease(lease_ms=HOUR)
        self.wait(HOUR // 2)
        self.assertEqual(self.kinds(), [])

    def test_consumers_that_a_rate_holds_back_count(self):
        self.configure(rate_per_day=1)
        self.enqueue(b"q", b"1", b"2")
        self.ack(*self.lease())
        self.wait(HOUR)
        self.assertEqual(self.kinds(), ["no_consumer"])
        for poll in (commands.encode_dequeue(b"q"), queuecommands.encode_lease(b"q", 100)):
            self.assertEqual(self.one(poll)[0], commands.Status.EMPTY)
            self.assertEqual(self.kinds(), [])
            self.wait(HOUR)
        self.assertIsNone(self.ask(A, 1, commands.encode_dequeue(b"q", 1, HOUR)))
        self.wait(10 * MINUTE)
        self.assertEqual(self.kinds(), [])

    def test_a_dead_letter_queue_needs_no_consumer(self):
        for name in (b"before", b"q.dead", b"idle"):
            self.enqueue(name, b"by hand")
        self.configure(b"a", dead_letter=b"before")
        self.configure(b"b", dead_letter=b"after")
        self.enqueue(b"after", b"by hand")
        self.wait(HOUR)
        (note,) = self.notes()
        self.assertRegex(note.text, "^the queue idle .* 1 h$")

    def test_the_worst_queues_are_named_and_the_others_counted(self):
        for number in range(1_200):
            self.enqueue(b"q%d" % (1_199 - number), b"job")
            self.wait(number < 3)
        self.wait(HOUR)
        notes = self.notes()
        self.assertEqual(
            [note.text.split()[2] for note in notes], ["q1199", "q1198", "q1197", "q0", "q1"]
        )
        self.assertIn("the same applies to 1,195 more queues", notes[-1].text)
        first, _ = self.shown()
        self.assertEqual(
            (first["headline"], len(first["queues"]), first["more"]),
            ("Queue q1199 and 1,199 others have no consumer.", 5, 1_195),
        )

    def test_a_filtered_scan_has_no_notes(self):
        self.bury()
        for page in (Page(1, prefix=b"q"), Page(1, part=b"q"), Page(1, True), Page(1, after=b"a")):
            self.assertEqual(notes_in(decode_statistics_reply(self.reply(page))), [])


class LongJobTest(NotesCase):
    def test_extending_does_not_reset_the_hour(self):
        self.enqueue(b"q", b"1", b"2")
        (first,) = self.lease(lease_ms=HOUR, consumer=b"host 7")
        self.wait(HOUR - MINUTE)
        self.lease(lease_ms=6 * HOUR)
        self.outcomes(queuecommands.encode_extend([first[:2]], HOUR))
        self.wait(MINUTE)
        self.assertEqual(self.kinds(), [])
        self.wait(1)
        (note,) = self.notes()
        self.assertEqual(
            note.text,
            f"the queue q has a long-running job: message {first.id} has "
            'been leased by "host 7" for 1 h',
        )
        self.assertIn(f"`inspect -q q --id {first.id}`", note.advice)
        self.ack(first)
        self.assertEqual(self.kinds(), [])


class TextTest(NotesCase):
    NAMES = (
        b"-rf",
        b"a b",
        b'it\'s "x"; $HOME',
        b"`id`",
        b"two\nlines\x1b[2J1",
        b"\xff\xfe\\!'",
        "\u202e\u05d0\u2028".encode(),
        b"\x01" * 250,
    )

    def test_text_is_printable_and_bounded(self):
        for name in (*self.NAMES, b"a\0b"):
            self.start()
            self.bury(name, name.ljust(255, b"\x07"))
            (note,) = self.notes()
            self.assertTrue(note.line.isprintable(), note.line)
            self.assertLess(len(note.text), 350)
            self.assertEqual(note.advice.count("`"), 0 if b"\0" in name else 4)
            headline = self.shown()[0]["headline"]
            self.assertTrue(headline.isprintable() and len(headline) < 65, headline)

    @unittest.skipUnless(shutil.which("bash"), "needs bash")
    def test_a_pasted_command_names_the_queue(self):
        parser = parsers.build_parser()
        for name in self.NAMES:
            self.start()
            self.bury(name)
            command = self.notes()[0].advice.split("`")[1]
            words = subprocess.run(
                ["bash", "-c", f"printf '%s\\0' {command}"],
                check=True,
                capture_output=True,
                timeout=120,
            ).stdout
            found = parser.parse_args(words.decode("utf-8", "surrogateescape").split("\0")[:-1])
            self.assertEqual(found.queue.encode("utf-8", "surrogateescape"), name + b".dead")

    def test_newer_kinds_and_columns_are_ignored(self):
        table = Table(
            "queue_notes", ("newer", "kind", "messages"), [(b"a", (1, 99, 1)), (b"b", (1, 2, 7))]
        )
        (note,) = notes_in(Statistics("", "", [table]))
        self.assertEqual((note.queue, note.kind, note.messages), (b"b", 2, 7))


class ReadersTest(NotesCase):
    """One note of each kind."""

    run_words = test_commandline.CommandLineTest.run_words

    def setUp(self):
        super().setUp()
        self.enqueue(b"idle", b"job")
        self.enqueue(b"slow", b"job")
        self.lease(queue=b"slow", lease_ms=6 * HOUR)
        self.bury(b"mail")
        self.wait(2 * HOUR)

    def headlines(self):
        return [(each["level"], each["headline"], each.get("link")) for each in self.shown()]

    def test_the_headline_is_the_first_note_and_does_not_count(self):
        wanted = [
            ("soon", "Queue mail has new dead letters.", "#/queues/mail/dead"),
            ("soon", "Queue idle has no consumer.", "#/queues/idle/ready"),
            ("soon", "Queue slow has a job running for over an hour.", "#/queues/slow/running"),
            ("well", "The cluster itself is healthy.", None),
        ]
        self.assertEqual(self.headlines(), wanted)
        self.wait(HOUR)
        self.bury(b"mail")
        self.assertEqual(self.headlines(), wanted)

    def test_a_node_that_is_down_comes_before_the_notes(self):
        self.play.kill(3)
        self.assertEqual(
            [each["kind"] for each in self.shown()],
            ["not_heard", "new_dead_letters", "no_consumer", "long_job"],
        )

    def run_why(self, answer):
        """Run `why`; `answer` is the leader's reply to the request that scans its queues."""
        self.cluster = FakeCluster()
        self.addCleanup(self.cluster.close)
        self.leader = self.follower = self.cluster.node()
        numbers = Statistics("h:1", "1", [Table("numbers", ("value",), [(b"queues", (3,))])])
        look = self.play.look()._replace(statistics={"h:1": numbers})
        with (
            mock.patch.object(cluster.reasons, "look_around", return_value=look),
            mock.patch.object(cluster, "may_have_backlogs", return_value=False),
            mock.patch.object(why, "ask_node", side_effect=[answer]),
        ):
            status, out, err = self.run_words("why")
        return status, [line.split(":")[0] for line in out.splitlines()], err

    def test_why_prints_the_notes_and_succeeds(self):
        self.assertEqual(
            self.run_why(self.reply()),
            (
                0,
                [
                    "all is well",
                    "the queue mail has new dead letters",
                    "the queue idle has no consumer",
                    "the queue slow has a long-running job",
                ],
                "",
            ),
        )

    def test_why_says_if_the_scan_takes_too_long(self):
        status, lines, err = self.run_why(NoAnswerError("h:1: no reply", True))
        self.assertEqual((status, lines), (0, ["all is well"]))
        self.assertIn("the queues were not checked (h:1: no reply)", err)


class IdleLeaderTest(unittest.TestCase):
    def test_a_note_appears_without_a_write_to_the_log(self):
        nodes = Nodes()
        (leader,) = nodes.founders("a:1")
        nodes.run_until(lambda: nodes.settled() and leader.state.machine.state_version >= 4)
        nodes.enqueue(leader, b"job", session=requests.NO_SESSION)

        def noted():
            _, body = nodes.answer_to(leader, Kind.STATISTICS, encode_statistics(ALL))
            return [note.queue for note in notes_in(decode_statistics_reply(body))]

        for _ in range(58):
            nodes.step(1_000)
        index = leader.state.raft.log.last_index
        self.assertEqual(noted(), [])
        for _ in range(3):
            nodes.step(1_000)
        self.assertEqual((noted(), leader.state.raft.log.last_index), ([b"q"], index))


if __name__ == "__main__":
    unittest.main()
