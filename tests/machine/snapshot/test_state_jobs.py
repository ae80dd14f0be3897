"""Snapshots of state version 4: groups, limits, jobs, topics, schedules, and shared bodies."""

import random
import struct
import unittest

from raftnet.errors import MalformedError
from raftnet.machine.snapshot.bodies import REFERENCE
from raftnet.machine.snapshot.sectionitems import column
from raftnet.machine.snapshot.sections import SectionNumber as S
from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import commands, jobs, queuecommands, schedules, topics
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import encode_tags
from raftnet.wire.requests import NO_SESSION, encode_request
from raftnet.wire.schedules import Schedule, Tick
from tests.machine.driver import A, B, MachineCase, behind_of, ready_of, state_of
from tests.machine.snapshot import test_state_strict as strict
from tests.machine.snapshot.test_state import copy_of, load
from tests.machine.snapshot.test_state_strict import name
from tests.thorough import runs

LARGE = b"L" * 256
SCHEDULE = Schedule(b"q", b"s", b"0 3 * * *", b"America/Santiago", b"g", 2, 90, b"{tick}")


def send(queue: bytes, *messages: bytes, **options) -> bytes:
    return jobs.encode_send(jobs.Send(queue, list(messages), **options))


class JobsCase(MachineCase):
    def fill(self):
        """Create everything that version 4 adds, with a message in each state."""
        self.do(
            queuecommands.encode_configure(b"q", {Setting.GROUP_LIMIT: 2}),
            send(b"q", b"1", b"2", b"3", b"4", b"5", group=b"g", keep_ms=500, ttl_ms=70),
            send(b"q", b"6", group=b"h", delay_ms=20),
            send(b"q", b"7", keep_ms=9),
            queuecommands.encode_lease(b"q", 50, 2),
            queuecommands.encode_release([(1, 1)], 30),
            queuecommands.encode_reject([(2, 2)]),
            queuecommands.encode_lease(b"q", 50),
            queuecommands.encode_configure(
                b"r", {Setting.RATE_PER_DAY: 172_800, Setting.LEASED_MAX: 3}
            ),
            topics.encode_subscribe(b"r", b"t"),
            topics.encode_subscribe(b"u", b"t"),
            commands.encode_enqueue(b"t", [LARGE, b"8", b"9"]),
            commands.encode_dequeue(b"r"),
            schedules.encode_schedule(SCHEDULE),
            schedules.encode_schedule(SCHEDULE._replace(name=b"unplanned")),
        )
        self.internal(schedules.encode_tick(Tick(b"q", b"s", 1, 0, 60, -10_800)))
        self.assertIsNone(self.ask(A, 1, commands.encode_dequeue(b"r", 1, 5_000)))


class RoundTripTest(JobsCase):
    def assert_same_answers(self, *pieces: bytes, at: int | None = None):
        """A loaded copy is equal to the machine, and executes the next entry like it."""
        original, results = self.machine, []
        for self.machine in (copy_of(original), original):
            before = state_of(self.machine), list(encode_state(self.machine))
            self.check_invariants()
            applied = self.apply(
                *[encode_request(NO_SESSION, 1, 0, [each]) for each in pieces], at=at
            )
            results.append((before, applied.replies, applied.completions, state_of(self.machine)))
        self.assertEqual(*results)

    def test_a_loaded_machine_continues_like_the_original(self):
        self.fill()
        self.assertEqual(self.machine.executor.queues.by_name[b"q"].behind(), 2)
        self.assert_same_answers(commands.encode_dequeue(b"q", 2))
        for at in (20, 30, 50, 70, 399, 400):
            self.assertTrue(self.machine.is_waiting(A, 1))
            self.assert_same_answers(send(b"q", b"later", group=b"g", ttl_ms=25), at=at)
        self.assertFalse(self.machine.is_waiting(A, 1))
        self.assert_same_answers(queuecommands.encode_redrive(b"q.dead"))
        self.assert_same_answers(commands.encode_dequeue(b"q", 9), send(b"t", b"m", group=b"g"))

    def test_waiters_that_one_entry_did_not_reach(self):
        self.start(served_per_entry_max=1)
        for session in (A, B):
            self.ask(session, 1, commands.encode_dequeue(b"q", 1, 5_000))
        self.do(send(b"q", b"1", b"2", group=b"g"))
        self.assertTrue(self.machine.is_waiting(B, 1))
        self.assert_same_answers()
        self.assertFalse(self.machine.is_waiting(B, 1))

    def test_a_rate_at_the_end_of_time(self):
        self.apply(at=2**64 - 2)
        self.do(
            queuecommands.encode_configure(b"q", {Setting.RATE_PER_DAY: 1}),
            send(b"q", b"1", b"2"),
            commands.encode_dequeue(b"q"),
        )
        self.assertGreater(self.machine.executor.queues.by_name[b"q"].free_ns, 2**64)
        self.assert_same_answers(commands.encode_dequeue(b"q"))

    def test_flipped_bits_are_refused_or_load_a_machine_that_works(self):
        self.fill()
        original, source, refused = self.machine, random.Random(5), 0
        pieces = list(encode_state(original))
        for _ in range(runs(150, 2_000, longest=6_000)):
            at = source.randrange(1, len(pieces))
            data = bytearray(pieces[at])
            data[source.randrange(len(data))] ^= 1 << source.randrange(8)
            try:
                self.machine = load([*pieces[:at], bytes(data), *pieces[at + 1 :]], original)
            except MalformedError:
                refused += 1
                continue
            for delay_ms in (25, 50, 5_000):
                self.check_invariants()
                self.apply(at=self.machine.time_ms + delay_ms)
                self.do(commands.encode_dequeue(b"q"))
        self.assertGreater(refused, 50)


class SharedBodiesTest(MachineCase):
    def size(self) -> int:
        return sum(map(len, encode_state(self.machine)))

    def test_equal_bodies_are_stored_once_and_shared_in_every_state(self):
        self.do(
            send(b"a", LARGE),
            queuecommands.encode_lease(b"a", 50),
            send(b"a", LARGE),
            send(b"b", LARGE, LARGE),
            send(b"b", LARGE, priority=1),
            send(b"b", LARGE, delay_ms=9),
            send(b"b", LARGE, LARGE, group=b"g"),
        )
        self.assertEqual(b"".join(encode_state(self.machine)).count(LARGE), 1)
        loaded = copy_of(self.machine)
        self.assertEqual(state_of(loaded), state_of(self.machine))
        self.assertEqual(list(encode_state(loaded)), list(encode_state(self.machine)))
        a, b = (loaded.executor.queues.by_name[queue] for queue in (b"a", b"b"))
        bodies = [fields[2] for fields in ready_of(a) + ready_of(b)] + [
            next(a.leases(loaded.executor.leases)).message.body,
            b.delayed.first()[2].body,
            behind_of(b)[0].body,
        ]
        self.assertEqual((len(bodies), len(set(map(id, bodies)))), (8, 1))

    def test_references_reach_across_pieces(self):
        bodies = [b"%300d" % number for number in range(500)]
        self.enqueue(b"a", *bodies)
        alone = self.size()
        self.enqueue(b"b", b"short", *reversed(bodies))
        self.assertLess(self.size() - alone, 13 * len(bodies))
        self.assertEqual(state_of(copy_of(self.machine)), state_of(self.machine))

    def test_short_bodies_and_older_versions_share_nothing(self):
        for version, body in ((4, LARGE[1:]), (3, LARGE)):
            self.start()
            self.machine.state_version = version
            self.enqueue(b"q", body, body)
            self.assertEqual(b"".join(encode_state(self.machine)).count(body), 2)


def message(group=b"g", keep_ms=0, **fields) -> bytes:
    tags = encode_tags(group, keep_ms)
    return strict.message(**fields) + bytes(8) + bytes((bool(tags),)) + tags


def behind(place=11, **fields) -> bytes:
    return message(**{"where": 4, "place": place, "deliveries": 0} | fields)


class StrictTest(unittest.TestCase):
    """Items that no machine can have written are refused."""

    version = 4
    load, refuse = strict.StrictTest.load, strict.StrictTest.refuse

    def test_tags(self):
        year = 365 * 86_400_000
        self.load({S.MESSAGES: [message(keep_ms=year)]})
        untagged = message(b"")[:-1]
        self.refuse(
            S.MESSAGES,
            [message(keep_ms=year + 1)],
            [message()[:-1]],
            [untagged],
            [untagged + b"\2"],
            [untagged + b"\1" + bytes(9)],
        )

    def test_messages_behind(self):
        retry = message(where=2, until=1_200)
        for inside in (message(), retry, message(where=1, delivery=1, until=1_100)):
            loaded = self.load({S.MESSAGES: [inside, behind(11), behind(12, expires=7)]})
            self.assertEqual(loaded.next_deadline_ms(), 7)
        self.refuse(
            S.MESSAGES,
            [behind()],
            [message(b"h"), behind()],
            [message(origin=b"o"), behind()],
            [message(where=2, until=1_200, id=10, deliveries=0), behind()],
            [message(), behind(12), behind(11)],
            [message(), behind(), message(place=12)],
            *[
                [message(), behind(**wrong)]
                for wrong in (
                    {"place": 10},
                    {"group": b""},
                    {"origin": b"o"},
                    {"deliveries": 1},
                    {"until": 1},
                    {"where": 5},
                )
            ],
        )

    def test_limits(self):
        def settings(rate, free_ns):
            return strict.settings() + struct.pack(">4Q", 0, 2, 3, rate) + free_ns.to_bytes(16)

        self.load({S.SETTINGS: [settings(1, 86_401_100 * 10**6)]})
        self.refuse(S.SETTINGS, [settings(0, 1)], [settings(1, 2**60)], [settings(1, 1)[:-1]])

    def test_subscriptions(self):
        fine = [name(b"t") + name(b"a"), name(b"t") + name(b"t"), name(b"u") + name(b"a")]
        self.load({S.SUBSCRIPTIONS: fine}, subscribers_max=2, subscriptions_max=3)
        self.refuse(S.SUBSCRIPTIONS, fine, subscribers_max=1)
        self.refuse(S.SUBSCRIPTIONS, fine, subscriptions_max=2)
        self.refuse(
            S.SUBSCRIPTIONS, fine[::-1], fine[:1] * 2, [name(b"t") + name(b"")], [fine[0][:-1]]
        )

    def test_schedules(self):
        def row(**fields):
            return schedules.encode_row(SCHEDULE._replace(**{"version": strict.INDEX} | fields))

        fine = [row(last_s=5), row(name=b"t", last_s=5, next_s=6, offset_s=-1)]
        self.load({S.SCHEDULES: fine}, schedules_max=2)
        self.refuse(S.SCHEDULES, fine, schedules_max=1)
        self.refuse(
            S.SCHEDULES,
            fine[::-1],
            fine[:1] * 2,
            [fine[0][:-1]],
            *[
                [row(**wrong)]
                for wrong in (
                    {"rule": b""},
                    {"priority": 8},
                    {"version": 0},
                    {"version": strict.INDEX + 1},
                    {"last_s": 5, "next_s": 5},
                    {"offset_s": 1},
                    {"message": bytes(65_537)},
                )
            ],
        )

    def test_references_to_bodies(self):
        def queue(first: bytes, number: int) -> list[bytes]:
            return [column(name(b"q"), [1, 2], [first, b""], [len(first), REFERENCE + number])]

        self.load({S.QUEUES: queue(LARGE, 0)})
        self.refuse(S.QUEUES, queue(LARGE, 1), queue(LARGE[1:], 0), [queue(LARGE, 0)[0][:-1]])
        self.version = 3
        self.refuse(S.QUEUES, queue(LARGE, 0))
