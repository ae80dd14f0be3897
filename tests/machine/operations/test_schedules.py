"""Schedules in the replicated state: a TICK compares and sets."""

from raftnet.wire import queuecommands, schedules
from raftnet.wire.commands import Status
from raftnet.wire.schedules import Schedule, Tick, encode_schedule, encode_tick
from tests.machine.jobcase import JobCase

REPORT = Schedule(b"q", b"report", b"every 60s", b"UTC", message=b"at-{tick}")


class SchedulesTest(JobCase):
    def setUp(self):
        super().setUp()
        self.fine(encode_schedule(REPORT))

    def tick(self, next_s, following_s, version=1):
        return self.internal(
            encode_tick(Tick(b"q", b"report", version, next_s, following_s, -3_600))
        )[0][0]

    def listed(self, *arguments):
        return schedules.decode_schedules_result(self.fine(schedules.encode_schedules(*arguments)))

    def test_the_first_tick_plans_and_each_other_happens_once(self):
        self.assertEqual(
            [
                self.tick(0, 60),
                self.tick(0, 60),
                self.tick(60, 60),
                self.tick(60, 120),
                self.tick(60, 120),
                self.tick(120, 180),
            ],
            [Status.OK, Status.EMPTY, Status.EMPTY, Status.OK, Status.EMPTY, Status.OK],
        )
        self.assertEqual(self.take(), "at-60 at-120")
        self.assertEqual(
            self.listed(),
            (
                False,
                [REPORT._replace(message=b"", version=1, last_s=120, next_s=180, offset_s=-3_600)],
            ),
        )

    def test_one_schedule_is_read_with_its_message(self):
        self.fine(encode_schedule(REPORT._replace(name=b"second")))
        self.tick(0, 60)
        for name, rows in (
            (b"report", [REPORT._replace(version=1, next_s=60, offset_s=-3_600)]),
            (b"rep", []),
        ):
            found = self.fine(schedules.encode_schedule_get(b"q", name))
            self.assertEqual(schedules.decode_schedules_result(found), (False, rows))
        self.machine.state_version = 4
        self.assertEqual(
            self.machine.read(schedules.encode_schedule_get(b"q", b"report"))[0], Status.UNKNOWN
        )

    def test_only_a_different_schedule_replaces_it_and_keeps_its_last_tick(self):
        self.tick(0, 60)
        self.assertEqual(self.one(encode_schedule(REPORT))[0], Status.EMPTY)
        self.tick(60, 120)
        self.fine(
            encode_schedule(REPORT._replace(rule=b"every 1s", group=b"g", priority=3, ttl_ms=9))
        )
        version = self.machine.applied_index
        self.assertEqual(
            [
                self.tick(120, 180),
                self.tick(0, 120),
                self.tick(0, 60, version),
                self.tick(0, 61, version),
                self.tick(61, 62, version),
                self.tick(62, 63, version),
            ],
            [Status.EMPTY] * 3 + [Status.OK] * 3,
        )
        self.assertEqual(
            [(each.message, each.expires_ms) for each in self.inspected()],
            [(b"at-61", 9), (b"at-60", 0)],
        )

    def test_a_new_message_keeps_the_plan(self):
        self.tick(0, 60)
        changed = REPORT._replace(message=b"new-{tick}", group=b"g", priority=3, ttl_ms=9)
        self.assert_undone(encode_schedule(changed))
        self.fine(encode_schedule(changed))
        self.assertEqual(
            self.listed(),
            (False, [changed._replace(message=b"", version=1, next_s=60, offset_s=-3_600)]),
        )
        self.assertEqual((self.tick(60, 120), self.take()), (Status.OK, "new-60"))

    def test_a_new_zone_drops_the_plan_and_so_does_any_change_before_state_version_5(self):
        for version, change in ((5, {"zone": b"Asia/Tokyo"}), (4, {"message": b"new"})):
            self.start()
            self.machine.state_version = version
            self.fine(encode_schedule(REPORT))
            self.assertEqual(self.tick(0, 60), Status.OK)
            self.fine(encode_schedule(REPORT._replace(**change)))
            self.assertEqual((self.tick(60, 120), self.listed()[1][0].next_s), (Status.EMPTY, 0))

    def test_a_tick_stays_due_while_a_subscriber_is_full(self):
        self.subscribe(b"a", b"q")
        self.configure(b"a", messages_max=1)
        self.assertEqual(
            [self.tick(0, 60), self.tick(60, 120), self.tick(120, 180)],
            [Status.OK, Status.OK, Status.FULL],
        )
        self.assertEqual(
            (self.take(queue=b"a"), self.tick(120, 180), self.take(queue=b"a")),
            ("at-60", Status.OK, "at-120"),
        )

    def test_clients_cannot_tick(self):
        self.assertEqual(
            self.one(encode_tick(Tick(b"q", b"report", 1, 0, 60, 0)))[0], Status.UNKNOWN
        )

    def test_only_an_empty_rule_removes_it(self):
        self.one(queuecommands.encode_purge(b"q", 1))
        self.one(queuecommands.encode_delete_queue(b"q"))
        remove = encode_schedule(Schedule(b"q", b"report"))
        self.assert_undone(remove, encode_schedule(REPORT._replace(name=b"other")))
        self.assertEqual(
            [self.one(remove)[0], self.one(remove)[0], self.tick(0, 60)],
            [Status.OK, Status.EMPTY, Status.EMPTY],
        )
        self.assertEqual(self.listed(), (False, []))

    def test_limits_and_pages(self):
        self.start(schedules_max=3, schedule_message_bytes_max=9)
        for change in ({"message": b"x" * 10}, {"priority": 8}, {"ttl_ms": 1 << 40}):
            self.assertEqual(self.one(encode_schedule(REPORT._replace(**change)))[0], Status.LIMIT)
        self.assertEqual(
            [
                self.one(encode_schedule(REPORT._replace(queue=queue)))[0]
                for queue in (b"r", b"qq", b"q", b"s")
            ],
            [Status.OK] * 3 + [Status.LIMIT],
        )
        for after, expected in (((b"", b""), (True, b"q")), ((b"q", b"report"), (False, b"qq"))):
            more, (row,) = self.listed(b"q", after, 1)
            self.assertEqual((more, row.queue), expected)
