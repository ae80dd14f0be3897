"""The estimates of growth, compared with what tracemalloc sees a machine allocate."""

import random
import tracemalloc
import unittest
from unittest import mock

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.node.capacity.memorygrowth import Growth
from raftnet.node.serving import gateway
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    messagecommands,
    queuecommands,
    requests,
    schedules,
    tokens,
    topics,
)
from raftnet.wire.auth import Role
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.queuecommands import Overflow, Setting
from tests.security.tokennodes import samples
from tests.thorough import runs

HOUR_MS = 3_600_000
QUEUES = [b"queue-%d" % number for number in range(8)]


class Commands:
    """Random commands of each kind, for one machine."""

    COMMON = ("enqueue", "batch", "with_options", "grouped", "job", "publish", "put", "configure")
    OTHERS = (
        "lease",
        "lease",
        "nack",
        "reject",
        "release",
        "ack",
        "result",
        "dequeue",
        "redrive",
        "promote",
        "subscribe",
        "schedule",
        "token",
        "overflow",
        "transaction",
    )

    def __init__(self, seed, machine):
        self._random, self._machine = random.Random(seed), machine

    def _name(self):
        return self._random.randbytes(self._random.randint(4, 20)).hex().encode()

    def _queue(self):
        return self._random.choice(QUEUES)

    def _bodies(self, most=20):
        size = self._random.choice((10, 10, 100, 100, 1_000))
        return [self._random.randbytes(size) for _ in range(self._random.randint(1, most))]

    def _receipts(self):
        leases = self._machine.executor.leases.by_delivery
        return [
            (leases[delivery].message.id, delivery)
            for delivery in sorted(leases)[: self._random.randint(1, 10)]
        ] or [(1, 1)]

    def enqueue(self):
        return commands.encode_enqueue(self._queue(), self._bodies(1))

    def batch(self):
        return commands.encode_enqueue(self._queue(), self._bodies())

    def with_options(self):
        choose, bodies = self._random.choice, self._bodies()
        return queuecommands.encode_enqueue_with(
            self._queue(),
            bodies,
            choose((0, 0, 3)),
            choose((0, HOUR_MS)),
            choose((0, HOUR_MS)),
            choose((None, [self._name() for _ in bodies])),
        )

    def grouped(self):
        return jobs.encode_send(jobs.Send(self._queue(), self._bodies(), group=self._name()))

    def job(self):
        return jobs.encode_send(jobs.Send(self._queue(), self._bodies(), keep_ms=HOUR_MS))

    def publish(self):
        return commands.encode_enqueue(b"topic", self._bodies(5))

    def put(self):
        return kvcommands.encode_kv_put(
            self._name(), self._bodies(1)[0], self._random.choice((0, HOUR_MS))
        )

    def configure(self):
        return queuecommands.encode_configure(self._name(), {Setting.DELIVERY_LIMIT: 3})

    def lease(self):
        return queuecommands.encode_lease(self._queue(), HOUR_MS, self._random.randint(1, 30))

    def nack(self):
        return queuecommands.encode_nack(self._receipts(), HOUR_MS, self._name())

    def reject(self):
        return queuecommands.encode_reject(self._receipts(), self._name())

    def release(self):
        return queuecommands.encode_release(self._receipts(), HOUR_MS)

    def ack(self):
        return queuecommands.encode_ack(self._receipts())

    def result(self):
        return jobs.encode_ack_with(self._receipts()[0], self._bodies(1)[0])

    def dequeue(self):
        return commands.encode_dequeue(self._queue(), 3)

    def redrive(self):
        return queuecommands.encode_redrive(self._queue(), self._name(), 20)

    def promote(self):
        return messagecommands.encode_promote(self._queue(), self._random.sample(range(999), 20))

    def subscribe(self):
        return topics.encode_subscribe(self._queue(), self._name())

    def schedule(self):
        return schedules.encode_schedule(
            schedules.Schedule(
                self._queue(), self._name(), b"every 60s", b"UTC", message=self._bodies(1)[0]
            )
        )

    def token(self):
        return tokens.encode_token_put(self._name().decode(), Role.WRITE, self._name(), 0, 1)

    def overflow(self):
        return commands.encode_enqueue(b"short", self._bodies())

    def transaction(self):
        return commands.encode_execute([self.put(), self.batch(), self.lease()])


class EstimateTest(unittest.TestCase):
    def setUp(self):
        self.machine, self.sequence = Machine(MachineConfig(), WireConfig()), 1
        self.machine.state_version = STATE_VERSION
        self.apply(
            queuecommands.encode_configure(
                b"short", {Setting.MESSAGES_MAX: 30, Setting.OVERFLOW: Overflow.DEAD_LETTER}
            ),
            queuecommands.encode_configure(b"b", {Setting.TTL_MS: HOUR_MS}),
            *[topics.encode_subscribe(name, b"topic") for name in (b"a", b"b", b"c")],
        )

    def estimate(self, *pieces):
        growth = Growth(self.machine.executor)
        body = requests.encode_request(b"s" * 16, self.sequence, self.sequence - 1, list(pieces))
        while not growth.add_request(body):
            pass
        return growth.bytes + growth.others, body

    def apply(self, *pieces):
        """Apply a request, and return its estimate."""
        machine, (estimate, body) = self.machine, self.estimate(*pieces)
        self.sequence += len(pieces)
        machine.apply(
            encode_entry(
                machine.applied_index + 1,
                1,
                EntryKind.BATCH,
                commands.encode_batch(machine.time_ms + 1, [body]),
            )
        )
        return estimate

    def ratio(self, seed, kinds, count=1_000):
        """Return the sum of the estimates of random commands, divided by their real growth."""
        made, chosen = Commands(seed, self.machine), random.Random(seed)
        tracemalloc.start()
        try:
            estimated = sum(self.apply(getattr(made, chosen.choice(kinds))()) for _ in range(count))
            return estimated / tracemalloc.get_traced_memory()[0]
        finally:
            tracemalloc.stop()

    def test_random_commands_grow_no_more_than_estimated(self):
        for seed in range(runs(1, 3, longest=20)):
            self.setUp()
            self.assertGreaterEqual(self.ratio(seed, Commands.COMMON + Commands.OTHERS), 1, seed)

    def test_common_commands_are_estimated_at_most_three_times_too_high(self):
        for kinds in (Commands.COMMON, *zip(Commands.COMMON)):
            self.setUp()
            ratio = self.ratio(1, kinds, 1_000 if kinds[1:] else runs(200, 1_000))
            self.assertTrue(1 <= ratio <= 3, (kinds, ratio))

    def test_commands_that_make_a_backlog_grow(self):
        for kinds in (
            ("lease",),
            ("lease", "nack"),
            ("lease", "reject"),
            ("redrive",),
            ("overflow",),
            ("subscribe",),
            ("schedule",),
            ("token",),
        ):
            self.setUp()
            self.apply(*[commands.encode_enqueue(name, [b"x"] * 1_000) for name in QUEUES])
            self.assertGreaterEqual(self.ratio(1, kinds, runs(100, 300)), 1, kinds)

    def test_a_stream_is_estimated_at_once_like_its_commands_one_by_one(self):
        for sizes in ([9] * 50, range(50)):
            for last in (b"a", b"topic"):
                pieces = [commands.encode_enqueue(b"a", [bytes(size)]) for size in sizes]
                pieces.append(commands.encode_enqueue(last, [bytes(9)]))
                unlike = commands.encode_size(b"a")
                self.assertEqual(
                    self.estimate(*pieces)[0], self.estimate(unlike, *pieces)[0] - len(unlike[4:])
                )

    def test_puts_are_estimated_at_once_like_one_by_one(self):
        def figures(body):
            growth = Growth(self.machine.executor)
            growth.add_request(body)
            return (
                growth.is_exchange(),
                growth.bytes,
                growth.others,
                growth.net_bytes,
                growth.brought,
                growth.taken,
                growth.largest,
            )

        choose = random.Random(1).choice
        equals = kvcommands.Condition(kvcommands.ConditionKind.EQUALS, b"old")
        for _ in range(100):
            condition = choose((kvcommands.NO_CONDITION, equals))
            pieces = [
                kvcommands.encode_kv_put(
                    b"k" * choose(range(1, 40)),
                    bytes(choose((0, 9, 300))),
                    choose((0, HOUR_MS)),
                    condition,
                )
                for _ in range(choose((2, 8)))
            ]
            body = self.estimate(*pieces)[1]
            with mock.patch.object(Growth, "add") as add:
                at_once = figures(body)
            with mock.patch.object(Growth, "_add_puts", return_value=False):
                self.assertEqual((at_once, add.call_count), (figures(body), 0))
            if condition is not equals:
                self.apply(*pieces)

    def test_each_of_several_equal_leases_counts(self):
        self.apply(commands.encode_enqueue(b"a", [b"x"] * 9))
        one, two, three = (
            self.estimate(*[queuecommands.encode_lease(b"a", 9, 2)] * count)[0]
            for count in (1, 2, 3)
        )
        self.assertEqual(three - two, two - one)
        self.assertGreater(two - one, 1_000)
        with mock.patch.object(Growth, "_add_takes", return_value=False):
            self.assertEqual(self.estimate(*[queuecommands.encode_lease(b"a", 9, 2)] * 3)[0], three)

    def test_the_subscribers_are_visited_once_for_all_commands(self):
        pieces = [
            jobs.encode_send(jobs.Send(b"topic", [b"m"], group=b"%d" % number))
            for number in range(100)
        ]
        with mock.patch.object(
            Growth, "_deliver", autospec=True, side_effect=Growth._deliver
        ) as deliver:
            estimate, _ = self.estimate(*pieces)
        self.assertEqual(deliver.call_count, 1)
        self.assertGreater(estimate, 100 * 3 * 500)

    def test_no_request_grows_more_than_the_gateway_assumes_from_its_size(self):
        self.apply(*[topics.encode_subscribe(b"%d" % number, b"t") for number in range(100)])
        estimate, body = self.estimate(
            jobs.encode_send(jobs.Send(b"t", [b""] * 10_000, group=b"g", ttl_ms=HOUR_MS))
        )
        self.assertLess(estimate, len(body) * gateway._GROWTH_FACTOR)

    def test_no_bytes_make_an_estimate_fail(self):
        chosen = random.Random(1)
        for command in samples(b"topic", (1, 1)).values():
            for size in range(4, min(len(command), 80)):
                damaged = command[4:size] + chosen.randbytes(chosen.randint(0, 9))
                piece = len(damaged).to_bytes(4) + damaged
                for pieces in ([piece], [piece] * 2, [command, command[:size]]):
                    self.assertGreaterEqual(self.estimate(*pieces)[0], 0)
