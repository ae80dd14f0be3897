"""Enqueues that are alike are performed as one, with the same state and replies, bit for bit."""

import random
import unittest
from unittest import mock

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine import bulkenqueue
from raftnet.machine.machine import Machine
from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import alikeenqueues, commands, jobs, queuecommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import STATE_VERSION
from raftnet.wire.queuecommands import (
    Overflow,
    Setting,
    encode_configure,
    encode_enqueue_with,
)
from raftnet.wire.queueresults import decode_enqueue_with_result
from tests.machine.driver import A, B, C, MachineCase, state_of
from tests.machine.test_machine import apply
from tests.thorough import runs

QUEUES = (b"a", b"b", b"a.dead")
SETTINGS = (
    {Setting.TTL_MS: 70},
    {Setting.TTL_MS: 0},
    {Setting.MESSAGES_MAX: 9},
    {Setting.BYTES_MAX: 60},
    {Setting.MESSAGES_MAX: 0, Setting.BYTES_MAX: 0},
    {Setting.OVERFLOW: Overflow.DEAD_LETTER},
    {Setting.OVERFLOW: Overflow.REFUSE},
    {Setting.DEDUP_WINDOW_MS: 0},
    {Setting.DEDUP_WINDOW_MS: 30},
)
DEDUP_IDS = (b"", b"", *[b"id%d" % number for number in range(12)])


def encode_one(queue, message, options, tags, dedup_id=b""):
    """Return a SEND if there are `tags`, which are a group and a keep time, or an ENQUEUE_WITH."""
    if tags:
        return jobs.encode_send(jobs.Send(queue, [message], *options, [dedup_id], *tags))
    return encode_enqueue_with(queue, [message], *options, [dedup_id])


class Streams:
    """Random requests: most are like those of a stream, the others change what these find."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.now_ms = 0

    def stream(self, queue):
        choose = self.random.choice
        messages = [
            b"m" * choose((0, 1, 1, 2, 5, 10) * 5 + (11,)) for _ in range(choose((2, 3, 5, 7, 8)))
        ]
        if self.random.random() < 0.3:
            return [
                commands.encode_enqueue(
                    choose((queue,) * 15 + QUEUES), [message] * choose((1, 1, 2))
                )
                for message in messages
            ]
        options = choose((0, 0, 3, 3, 200)), choose((0, 0, 30)), choose((0, 50))
        tags = choose((None, None, (b"g", 0), (b"hh", 40), (b"", 40)))
        dedup_ids = choose(((b"",), DEDUP_IDS))
        pieces = [
            encode_one(queue, message, options, tags, choose(dedup_ids)) for message in messages
        ]
        if self.random.random() < 0.2:
            pieces[self.random.randrange(len(pieces))] = choose(
                (
                    encode_enqueue_with(queue, [b"m"], *options, [b"id"]),
                    encode_enqueue_with(queue, [b"m", b"n"], *options),
                    encode_enqueue_with(choose(QUEUES), [b"m"], *options),
                    encode_enqueue_with(queue, [b"m"], 1),
                    encode_one(queue, b"m", options, (b"x", 0)),
                    encode_one(queue, b"m", options, (b"", 41)),
                    commands.encode_dequeue(queue),
                )
            )
        return pieces

    def other(self, queue):
        choose = self.random.choice
        return [
            choose(
                (
                    commands.encode_dequeue(queue, 6),
                    commands.encode_dequeue(queue, 3, 200),
                    queuecommands.encode_lease(queue, 40, 2, 200),
                    queuecommands.encode_purge(queue, 100),
                    queuecommands.encode_delete_queue(queue),
                    encode_configure(queue, choose(SETTINGS)),
                    encode_configure(queue, choose(SETTINGS)),
                )
            )
        ]

    def payload(self, machine):
        choose = self.random.choice
        self.now_ms += choose((0, 1, 5, 20))
        session = choose((A, B, C, requests.NO_SESSION))
        first = (machine.last_sequence(session) or 0) + 1
        body = bytearray(
            requests.encode_request(
                session, first, first - 1, choose((self.stream, self.other))(choose(QUEUES))
            )
        )
        if self.random.random() < 0.1:
            body[self.random.randrange(32, len(body))] = choose((0, 1, 2, 255))
        if self.random.random() < 0.03:
            body = body[: self.random.randrange(len(body))] + bytes(choose((0, 3)))
        return commands.encode_batch(self.now_ms, [bytes(body)])


def twins(state_version):
    """A reply has room for seven results, a message for ten bytes, and the state for few keys and
    deduplication ids."""
    wire = WireConfig(message_bytes_max=10, result_bytes_max=100)
    config = MachineConfig(keys_max=25, dedup_ids_max=20)
    one, two = Machine(config, wire), Machine(config, wire)
    one.state_version = two.state_version = state_version
    return one, two


class SameTest(unittest.TestCase):
    def setUp(self):
        self.tries = []  # to join commands: the payload of the result, or None

    def tell(self, one, two, payload):
        """The second machine performs one command after the other."""
        perform = bulkenqueue._perform

        def noted(*arguments):
            self.tries.append(perform(*arguments))
            return self.tries[-1]

        with mock.patch.object(bulkenqueue, "_perform", noted):
            applied = apply(one, payload)
        with mock.patch.object(bulkenqueue, "_perform", lambda *arguments: None):
            self.assertEqual(applied, apply(two, payload), payload)
        self.assertEqual(state_of(one), state_of(two), payload)
        self.assertEqual(one.digest, two.digest, payload)

    def test_random_streams(self):
        seeds = runs(4, 40)
        for seed in range(seeds):
            one, two = twins((STATE_VERSION, 2, STATE_VERSION - 1, 3)[seed % 4])
            streams = Streams(seed)
            for _ in range(300):
                self.tell(one, two, streams.payload(one))
            self.assertEqual(list(encode_state(one)), list(encode_state(two)), seed)
        self.assertGreater(len(self.tries) - self.tries.count(None), 15 * seeds)
        self.assertGreater(self.tries.count(None), 15 * seeds)

    def test_every_cut_and_every_byte_of_a_request(self):
        for tags in (None, (b"g", 40)):
            self.tries.clear()
            lines = (b"ab", b""), (b"", b"id"), (b"c", b"")
            self.damage([encode_one(b"q", line, (1, 0, 0), tags, dedup) for line, dedup in lines])
            self.assertTrue(any(self.tries))

    def damage(self, pieces):
        body = requests.encode_request(requests.NO_SESSION, 1, 0, pieces)
        bodies = [(body + bytes(50))[:size] for size in range(len(body) + 50)]
        bodies += [
            body[:at] + bytes(((body[at] + step) % 256,)) + body[at + 1 :]
            for at in range(len(body))
            for step in (-1, 1)
        ]
        for each in bodies:
            self.tell(*twins(STATE_VERSION), commands.encode_batch(1, [each]))


class JoinedTest(MachineCase):
    def performed(self, pieces):
        """(the reply, how many commands were performed for it)."""
        executor = self.machine.executor
        with mock.patch.object(executor, "perform", wraps=executor.perform) as perform:
            return self.ask(requests.NO_SESSION, 1, *pieces), perform.call_count

    def test_lines_with_options_are_one_command(self):
        encode = alikeenqueues.encoder(queuecommands.encode_enqueue_with(b"q", [b""], 2, 0, 1_000))
        reply, count = self.performed([encode(b"x" * size) for size in range(100)])
        self.assertEqual(count, 1)
        self.assertEqual(
            [decode_enqueue_with_result(payload) for _, payload in reply.results],
            [[(number, False)] for number in range(1, 101)],
        )

    def test_jobs_of_a_group_with_deduplication_ids_are_one_command(self):
        reply, count = self.performed(
            [
                encode_one(b"q", b"x", (0, 0, 0), (b"g", 1_000), dedup_id)
                for dedup_id in (b"a", b"", b"a", b"bb")
            ]
        )
        self.assertEqual(count, 1)
        self.assertEqual(
            [decode_enqueue_with_result(payload) for _, payload in reply.results],
            [[(1, False)], [(2, False)], [(1, True)], [(3, False)]],
        )

    def test_lines_into_a_queue_with_settings_are_one_command(self):
        self.do(encode_configure(b"q", {Setting.TTL_MS: 1_000, Setting.MESSAGES_MAX: 100}))
        reply, count = self.performed([commands.encode_enqueue(b"q", [b"x"])] * 100)
        self.assertEqual((count, reply.first_message_id, reply.count), (1, 1, 100))

    def test_who_waits_is_served_after_the_first_line(self):
        self.assertIsNone(self.ask(A, 1, commands.encode_dequeue(b"q", 5, 1_000)))
        applied = self.apply(
            requests.encode_request(
                B, 1, 0, [encode_enqueue_with(b"q", [message], 1) for message in (b"1", b"2", b"3")]
            )
        )
        self.assertEqual(self.completed(applied), [(A, 1, Status.OK, [b"1"])])

    def test_a_queue_takes_those_that_fit(self):
        self.do(encode_configure(b"q", {Setting.MESSAGES_MAX: 3}))
        results = self.do(*[encode_enqueue_with(b"q", [b"x"], 1)] * 5)
        self.assertEqual([status for status, _ in results], [Status.OK] * 3 + [Status.FULL] * 2)


class EncoderTest(unittest.TestCase):
    def test_the_same_bytes(self):
        for queue in (b"q", b"n" * 255):
            encode = alikeenqueues.encoder(
                queuecommands.encode_enqueue_with(queue, [b""], 9, 2**40, 7)
            )
            for message in (b"", b"\0", bytes(70_000)):
                self.assertEqual(
                    encode(message), encode_enqueue_with(queue, [message], 9, 2**40, 7)
                )
                self.assertEqual(
                    encode(message, b"i" * 255),
                    encode_enqueue_with(queue, [message], 9, 2**40, 7, [b"i" * 255]),
                )
