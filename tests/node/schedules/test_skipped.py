"""What the leader's log and `why` say about skipped ticks, on nodes without sockets."""

from raftnet.report import why
from raftnet.report.clusterview import Look
from raftnet.wire import commands, queuecommands, schedules, statistics
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Setting
from tests.node.schedules.test_ticker import DAY, HOUR, TickerCase


class TestSkipped(TickerCase):
    def said(self):
        """Return the lines of the log and of `why` about skipped ticks."""
        self.wait(2)
        leader, address = self.leader, self.leader.state.address
        _, body = self.nodes.answer_to(leader, Kind.STATISTICS, statistics.encode_statistics())
        look = Look(
            [address],
            {address: leader.replica.reads.status()},
            statistics={address: statistics.decode_statistics_reply(body)},
        )
        found = [each for each in why.explain(look, look) if each.kind == "ticks_skipped"]
        self.assertFalse(any(each.wrong for each in found))
        return (
            [line for line in leader.lines.lines if "skipped" in line],
            [each.line for each in found],
        )

    def test_an_outage_over_four_daily_ticks(self):
        self.schedule(b"0 3 * * *")
        self.jump(3 * DAY + 4 * HOUR)
        for (line,) in self.said():
            self.assertIn('the schedule s of the queue q ("0 3 * * *", UTC) skipped 3 ticks', line)
        self.assertEqual(self.ticks(), [3 * HOUR])
        self.jump(2 * DAY)
        log, (finding,) = self.said()
        self.assertIn("skipped 1 tick ", log[1])
        self.assertIn("skipped 4 ticks", finding)
        self.nodes.step(1000 * DAY)
        self.assertEqual(self.said()[1], [])

    def test_late_ticks_that_are_all_delivered_are_not_reported(self):
        self.schedule(b"0 3 * * *")
        self.jump(DAY + 3 * HOUR + 30)
        self.assertEqual((self.said(), self.ticks()), (([], []), [3 * HOUR, DAY + 3 * HOUR]))

    def test_refused_ticks_are_counted_once_when_the_queue_has_room(self):
        self.execute(
            queuecommands.encode_configure(b"q", {Setting.MESSAGES_MAX: 1}),
            commands.encode_enqueue(b"q", [b"0"]),
        )
        self.schedule(b"0 3 * * *")
        self.jump(2 * DAY + 4 * HOUR)
        self.wait(11)
        self.assertEqual(self.said(), ([], []))
        self.ticks()
        self.wait(11)
        for (line,) in self.said():
            self.assertIn("skipped 2 ticks", line)

    def test_many_schedules_and_millions_of_ticks(self):
        self.schedule(b"* * * * *", names=[b"s%d" % number for number in range(7)])
        self.jump(3_000 * DAY)
        findings = self.said()[1]
        self.assertEqual(len(findings), 5)
        self.assertRegex(findings[0], "skipped about 4,319,998 ticks.*7 schedules have skipped")
        self.execute(
            *[
                schedules.encode_schedule(schedules.Schedule(b"q", b"s%d" % number))
                for number in range(7)
            ]
        )
        self.assertEqual(self.said()[1], [])
