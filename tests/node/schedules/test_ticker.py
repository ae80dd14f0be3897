"""The leader's ticks, and what `why` says about stuck schedules, on nodes without sockets."""

import gc
import itertools
from datetime import UTC, timedelta, timezone
from unittest import mock

from raftnet.config import Config, MemoryConfig
from raftnet.errors import ErrorCode
from raftnet.input.timetable import load_zone
from raftnet.node.capacity.admission import Admission
from raftnet.node.schedules import ticker
from raftnet.report import why
from raftnet.report.clusterview import Look
from raftnet.wire import commands, queuecommands, requests, schedules, statistics
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.queuecommands import Setting
from raftnet.wire.schedules import Schedule, Tick
from tests.input.minutewalk import unix
from tests.support.replicas import STEP_MS, Nodes, ReplicaCase
from tests.thorough import runs

START = unix("2027-06-01 00:00")
HOUR, DAY = 3_600, 86_400
MEMORY = 10**9


class Calendar:
    """The wall clock and the zones that all nodes of a test share."""

    def __init__(self):
        self.ms = 1000 * START
        self.zones = {"UTC": UTC}

    def now_s(self):
        return self.ms / 1000

    def zone(self, name):
        return self.zones.get(name)


class TickerCase(ReplicaCase):
    addresses = ("a:1",)

    def setUp(self):
        self.nodes = Nodes(config=Config(memory=MemoryConfig(limit_bytes=MEMORY)))
        self.calendar = Calendar()
        for node in self.nodes.founders(*self.addresses):
            node.state.calendar = self.calendar
        self.nodes.run_until(
            lambda: self.nodes.settled() and self.leader.state.machine.state_version >= 4
        )
        self.proposed = self.enterContext(
            mock.patch.object(ticker, "encode_tick", wraps=schedules.encode_tick)
        )

    @property
    def leader(self):
        return self.nodes.serving()

    def request(self, *pieces, session=requests.NO_SESSION):
        return self.nodes.answer_to(
            self.leader, Kind.REQUEST, requests.encode_request(session, 1, 0, list(pieces))
        )

    def execute(self, *pieces):
        return requests.decode_reply(self.request(*pieces)[1]).results

    def schedule(self, rule, zone=b"UTC", queue=b"q", names=(b"s",)):
        """Set schedules, and let the leader plan them while the wall clock stands still."""
        results = self.execute(
            *[
                schedules.encode_schedule(Schedule(queue, name, rule, zone, message=b"{tick}"))
                for name in names
            ]
        )
        self.assertEqual({status for status, _ in results}, {Status.OK})
        self.steps(5 + len(names) // 100)

    def steps(self, count):
        for _ in range(count):
            self.nodes.step()

    def wait(self, seconds):
        """Let both clocks run."""
        step_ms = 100 if len(self.addresses) > 1 else 250
        for _ in range(1000 * seconds // step_ms):
            self.calendar.ms += step_ms
            self.nodes.step(step_ms)
        self.steps(5)

    def jump(self, seconds):
        self.calendar.ms += 1000 * seconds

    def ticks(self, queue=b"q"):
        """Dequeue all messages, and return their ticks in seconds since the start."""
        ((status, payload),) = self.execute(commands.encode_dequeue(queue, 10_000))
        found = [] if status == Status.EMPTY else commands.decode_messages(payload)
        return [int(body) - START for _, body in found]

    def findings(self):
        """Return what `why` says about schedules."""
        leader = self.leader
        address = leader.state.address
        _, body = self.nodes.answer_to(leader, Kind.STATISTICS, statistics.encode_statistics())
        look = Look(
            [address],
            {address: leader.replica.reads.status()},
            statistics={address: statistics.decode_statistics_reply(body)},
        )
        return [each for each in why.explain(look, look) if each.kind.startswith("schedule")]

    def assert_finding(self, kind, *parts):
        (finding,) = self.findings()
        self.assertEqual((finding.kind, finding.wrong), (kind, True))
        for part in parts:
            self.assertIn(part, finding.line)

    def warnings(self):
        return [line for line in self.leader.lines.lines if "is stuck" in line]


class TestTicks(TickerCase):
    def test_each_tick_is_proposed_once(self):
        self.schedule(b"every 2s")
        self.wait(7)
        self.assertEqual(self.ticks(), [2, 4, 6])
        self.assertEqual(self.proposed.call_count, 4)  # the first one only plans
        self.assertEqual((self.findings(), self.warnings()), ([], []))

    def test_the_leader_wakes_when_a_tick_is_due_and_at_least_each_second(self):
        leadership, state = self.leader.replica.leadership, self.leader.state
        self.wait(6)  # a new leader has one deadline, for orphaned waits
        self.assertIsNone(leadership.next_deadline_ms())
        self.schedule(b"every 60s")
        self.nodes.step(1000)
        self.assertEqual(leadership.next_deadline_ms(), state.now_ms + 1000)
        self.calendar.ms += 53_750
        self.nodes.step()
        self.assertEqual(leadership.next_deadline_ms(), state.now_ms + 250)
        self.schedule(b"")
        self.assertIsNone(leadership.next_deadline_ms())

    def test_a_tick_in_flight_is_not_proposed_again(self):
        self.schedule(b"every 1s")
        self.leader.disk_slow = True
        self.jump(12)
        self.steps(15)
        self.assertEqual(self.proposed.call_count, 2)
        self.leader.disk_slow = False
        self.steps(60)
        self.assertEqual(self.ticks(), list(range(1, 13)))

    def test_nothing_is_proposed_while_the_machine_is_lent(self):
        self.schedule(b"every 1s")
        with mock.patch.object(self.leader.state.machine, "is_lent", True):
            self.wait(2)
            self.assertEqual(self.proposed.call_count, 1)
        self.steps(10)
        self.assertEqual(self.ticks(), [1, 2])

    def test_three_days_of_outage_give_a_daily_schedule_one_message(self):
        self.schedule(b"0 6 * * *")
        self.schedule(b"every 20s", queue=b"often")
        node = self.leader
        node.restart()
        node.state.calendar = self.calendar
        self.jump(3 * DAY)
        self.nodes.run_until(self.nodes.settled)
        self.steps(20)
        self.assertEqual(self.ticks(), [6 * HOUR])
        self.assertEqual(self.ticks(b"often"), [20, 3 * DAY - 40, 3 * DAY - 20, 3 * DAY])
        self.jump(6 * HOUR)
        self.steps(5)
        self.assertEqual(self.ticks(), [3 * DAY + 6 * HOUR])

    def test_a_clock_that_jumps_back_repeats_nothing(self):
        self.schedule(b"every 1s")
        self.wait(3)
        self.jump(-3)
        self.wait(1)
        self.schedule(b"every 2s")  # a replacement plans after the last tick too
        self.wait(4)
        self.assertEqual(self.ticks(), [1, 2, 3, 4])

    def test_a_burst_is_spread_over_turns(self):
        count = runs(300, 10_000)
        self.schedule(b"every 60s", names=[b"%d" % number for number in range(count)])
        self.steps(count // 100)
        self.jump(60)
        self.leader.replica.leadership.tick()
        self.assertEqual(self.proposed.call_count, count + 100)
        self.assertEqual(self.leader.replica.next_deadline_ms(), self.leader.state.now_ms)
        self.steps(count // 50)
        self.assertEqual(self.ticks(), [60] * count)

    def test_a_turn_ends_when_its_time_is_up(self):
        self.schedule(b"every 60s", names=[b"a", b"b", b"c"])
        replica = self.leader.replica
        slow = ticker.Ticker(
            replica.state,
            replica.gateway,
            replica.memory,
            replica.admission,
            itertools.count().__next__,
        )
        self.jump(60)
        slow.tick()
        self.assertEqual((self.proposed.call_count, slow.due_ms), (3 + 1, replica.state.now_ms))

    def test_replaced_schedules_are_forgotten(self):
        for days in range(1, 9):
            self.schedule(b"every %ds" % (days * DAY))
        self.wait(1)
        self.assertLessEqual(len(self.leader.replica.leadership._ticker._waiting), 2)

    def test_a_client_cannot_tick(self):
        self.schedule(b"every 60s")
        version = self.leader.state.machine.executor.schedules.by_key[b"q", b"s"].version
        tick = schedules.encode_tick(Tick(b"q", b"s", version, START + 60, START + 120, 0))
        self.assert_error(
            self.request(tick, session=requests.INTERNAL_SESSION), ErrorCode.BAD_REQUEST
        )
        self.assertEqual(self.execute(tick), [(Status.UNKNOWN, b"")])
        self.assertEqual(self.ticks(), [])


class TestUnknownZones(TickerCase):
    SESSION = b"s" * 16

    def command(self, zone, rule=b"0 6 * * *"):
        return schedules.encode_schedule(Schedule(b"q", b"s", rule, zone))

    def refusal(self, *pieces, session=SESSION):
        kind, body = self.request(*pieces, session=session)
        code, _, text = requests.decode_error(body)
        self.assertEqual((kind, code), (Kind.ERROR, ErrorCode.BAD_REQUEST))
        return text

    def test_the_whole_request_is_refused_and_its_sequence_number_stays_free(self):
        self.calendar.zones["Europe/London"] = UTC
        wrong, enqueue = self.command(b"No/Zone"), commands.encode_enqueue(b"q", [b"1"])
        self.execute(commands.encode_execute([commands.encode_size(b"q")]))  # measures memory
        for pieces in ([wrong], [enqueue, wrong], [commands.encode_execute([enqueue, wrong])]):
            for session in (self.SESSION, requests.NO_SESSION):
                self.assertIn("zone No/Zone: use a name", self.refusal(*pieces, session=session))
        self.assertEqual(
            (self.ticks(), self.leader.state.machine.executor.schedules.by_key), ([], {})
        )
        _, body = self.request(self.command(b"Europe/London"), session=self.SESSION)
        self.assertEqual(requests.decode_reply(body).results, [(Status.OK, b"")])

    def test_a_leader_without_zone_data_says_so(self):
        for zone in (b"Asia/Tokyo", b"", b"\xff\x1b[2J"):
            text = self.refusal(self.command(zone))
            self.assertIn("no time zone data; install tzdata", text)
            self.assertTrue(text.isprintable())

    def test_an_interval_and_a_removal_need_no_zone(self):
        self.assertEqual(
            self.execute(self.command(b"", b"every 5s"), self.command(b"No/Z", b"")),
            [(Status.OK, b"")] * 2,
        )

    def test_a_retry_of_an_executed_request_gets_its_reply(self):
        self.calendar.zones["Some/Zone"] = UTC
        first = self.request(self.command(b"Some/Zone"), session=self.SESSION)
        del self.calendar.zones["Some/Zone"]
        self.assertEqual(self.request(self.command(b"Some/Zone"), session=self.SESSION), first)


class TestStuckSchedules(TickerCase):
    def setUp(self):
        super().setUp()
        # An earlier leader has accepted the zones.
        self.enterContext(mock.patch.object(Admission, "_why_unknown_zone", return_value=""))

    def test_a_full_queue_keeps_the_tick_due(self):
        self.execute(queuecommands.encode_configure(b"q", {Setting.MESSAGES_MAX: 1}))
        self.schedule(b"0 * * * *")
        for _ in range(2):
            self.jump(HOUR)
            self.steps(5)
        self.wait(25)
        self.assertEqual(self.proposed.call_count, 2 + 3)  # refused after 0, 10 and 20 s
        self.assertEqual((self.findings(), len(self.warnings())), ([], 1))
        self.jump(60)
        self.wait(1)
        self.assert_finding(
            "schedule_late", 's of the queue q ("0 * * * *", UTC) is 1 min 2', "is full", "Consume"
        )
        self.assertEqual(self.ticks(), [HOUR])
        self.wait(10)
        self.assertEqual((self.ticks(), self.findings()), ([2 * HOUR], []))

    def test_a_tick_that_is_due_survives_a_new_message(self):
        self.execute(
            queuecommands.encode_configure(b"q", {Setting.MESSAGES_MAX: 1}),
            commands.encode_enqueue(b"q", [b"%d" % START]),
        )
        self.schedule(b"0 * * * *")
        self.jump(HOUR)
        self.wait(1)
        self.execute(
            schedules.encode_schedule(
                Schedule(b"q", b"s", b"0 * * * *", b"UTC", message=b"+{tick}")
            )
        )
        self.assertEqual(self.ticks(), [0])
        self.wait(10)
        self.assertEqual(self.ticks(), [HOUR])

    def test_full_memory_keeps_the_tick_due(self):
        self.schedule(b"every 3600s")
        self.leader.memory_bytes = MEMORY
        self.wait(1)
        self.jump(HOUR + 100)
        self.wait(2)
        self.assert_finding("schedule_late", "memory limit")
        self.leader.memory_bytes = 1
        self.wait(5)
        self.assertEqual(self.ticks(), [])
        self.wait(5)
        self.assertEqual(self.ticks(), [HOUR])

    def test_a_retry_waits_for_a_clock_that_has_jumped_back(self):
        self.schedule(b"every 60s")
        self.leader.memory_bytes = MEMORY
        self.wait(61)
        self.leader.memory_bytes = 1
        self.jump(-20)
        self.wait(18)
        self.assertEqual(self.ticks(), [])
        self.wait(1)
        self.assertEqual(self.ticks(), [60])

    def test_a_full_disk_keeps_the_tick_due(self):
        self.schedule(b"every 3600s")
        self.leader.replica.set_disk_full(True)
        self.jump(HOUR + 100)
        self.wait(2)
        self.assertEqual(self.proposed.call_count, 1)
        self.assert_finding("schedule_late", "disk is full")
        self.leader.replica.set_disk_full(False)
        self.wait(10)
        self.assertEqual(self.ticks(), [HOUR])

    def test_a_nearly_full_disk_keeps_the_tick_due(self):
        self.schedule(b"every 3600s")
        with mock.patch.object(type(self.leader.replica.memory), "refuses_for_disk", True):
            self.jump(HOUR + 100)
            self.wait(2)
            self.assert_finding("schedule_late", "nearly full")
            self.assertEqual(self.ticks(), [])
        self.wait(10)
        self.assertEqual(self.ticks(), [HOUR])

    def test_a_missing_zone_is_named_until_it_is_installed(self):
        self.schedule(b"0 6 * * *", b"Some/Zone")
        self.wait(21)
        self.assert_finding("schedule_unknown_zone", "Some/Zone", "tzdata")
        self.assertEqual(len(self.warnings()), 1)
        self.calendar.zones["Some/Zone"] = UTC
        self.wait(11)
        self.assertEqual(self.findings(), [])

    def test_texts_that_are_no_rule_stay_short_and_printable(self):
        for text in (b"\xff" * 255, b"\x1b[2J\n%s", "ü".encode() * 127):
            self.schedule(text, text, text, [text])
        self.wait(1)
        findings = self.findings()
        self.assertEqual([each.kind for each in findings], ["schedule_bad_rule"] * 3)
        self.assertTrue(all(map(str.isprintable, [f.text for f in findings] + self.warnings())))

    def test_a_plan_of_a_wrong_clock_is_named_until_the_schedule_is_set_again(self):
        self.jump(365 * DAY)
        self.schedule(b"0 6 * * *")
        self.jump(-365 * DAY)
        self.wait(11)
        self.assert_finding("schedule_too_far_ahead", "365 d 5 h", "unschedule")
        self.schedule(b"")
        self.schedule(b"0 6 * * *")
        self.wait(1)
        self.assertEqual(self.findings(), [])

    def test_a_plan_by_other_zone_data_is_not_too_far_ahead(self):
        self.calendar.zones["Some/Zone"] = UTC
        self.schedule(b"0 6 * * *", b"Some/Zone")
        self.calendar.zones["Some/Zone"] = timezone(timedelta(hours=1))
        self.wait(11)
        self.assertEqual(self.findings(), [])

    def test_absurd_clocks_and_plans_neither_crash_nor_spin(self):
        self.schedule(b"* * * * *")
        machine = self.leader.state.machine.executor.schedules
        for now_s, stored in (
            (-5, {}),
            (unix("9999-12-31"), {}),
            (1e12, {}),
            (START, {"next_s": 2**64 - 1}),
            (START, {"offset_s": 2**31 - 1}),
            (START, {"next_s": 0, "last_s": 2**64 - 1}),
        ):
            with self.subTest(now_s=now_s, stored=stored):
                machine.set((b"q", b"s"), machine.by_key[b"q", b"s"]._replace(**stored))
                self.leader.replica.leadership.reset()  # as if a new term began
                self.calendar.ms = 1000 * now_s
                self.steps(5)
                self.assertGreater(self.leader.replica.next_deadline_ms(), self.leader.state.now_ms)
                self.assertEqual(self.ticks(), [])
                self.assert_finding("schedule_too_far_ahead")

    def test_stuck_schedules_do_not_delay_others_and_are_tried_every_10_s(self):
        count = runs(300, 9_999)
        self.schedule(b"0 0 * * *", b"No/Zone", b"stuck", [b"%d" % n for n in range(count)])
        self.schedule(b"every 1s")
        with mock.patch.object(self.calendar, "zone", wraps=self.calendar.zone) as zone:
            for second in range(1, 14):
                self.jump(1)
                self.steps(2)
                self.assertEqual(self.ticks(), [second])
                self.steps(1000 // STEP_MS - 4)
        self.assertEqual(zone.call_args_list.count(mock.call("No/Zone")), count)
        findings = self.findings()
        self.assertEqual(len(findings), 5)
        self.assertIn(f"{count:,} schedules have this problem", findings[0].text)

    def test_no_reference_cycles_are_left(self):
        self.calendar.zone = load_zone
        self.schedule(b"0 0 * * *", b"No/Zone")
        self.schedule(b"61 * * * *", names=[b"bad"])
        self.schedule(b"* * * * *", names=[b"good"])
        self.addCleanup(gc.enable)
        gc.disable()
        while gc.collect():  # finalizers of earlier tests may leave further garbage
            pass
        self.jump(60)
        self.wait(11)
        self.assertEqual(gc.collect(), 0)


class TestFailOver(TickerCase):
    addresses = ("a:1", "b:1", "c:1")

    def test_no_tick_is_lost_or_repeated(self):
        for steps in range(4):  # how far the first tick has come when its leader dies
            with self.subTest(steps=steps):
                self.setUp()
                self.schedule(b"every 1s")
                self.jump(1)
                self.steps(steps)
                self.nodes.kill(self.leader.state.address)
                self.wait(4)
                self.steps(30)
                self.assertEqual(self.ticks(), [1, 2, 3, 4, 5])

    def test_a_leader_with_other_zone_data_repeats_nothing(self):
        self.calendar.zones["Some/Zone"] = timezone(timedelta(hours=2))
        self.schedule(b"0 3 * * *", b"Some/Zone")
        self.nodes.kill(self.leader.state.address)
        self.calendar.zones["Some/Zone"] = timezone(timedelta(hours=1))
        self.nodes.run_until(self.nodes.settled)
        for hours in (1, 1, 23, 1):
            self.jump(hours * HOUR)
            self.steps(10)
        self.assertEqual(self.ticks(), [HOUR, DAY + 2 * HOUR])

    def test_a_new_leader_names_a_zone_that_it_lacks_before_the_tick_is_due(self):
        self.calendar.zones["Some/Zone"] = UTC
        self.schedule(b"0 3 * * *", b"Some/Zone")
        self.nodes.kill(self.leader.state.address)
        del self.calendar.zones["Some/Zone"]
        self.nodes.run_until(self.nodes.settled)
        self.steps(2)
        self.assert_finding("schedule_unknown_zone", "Some/Zone")
