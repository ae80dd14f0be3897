"""Work: what a request counts before it is done, against what it then takes."""

import functools
import sys
import unittest
from collections.abc import Callable
from types import FrameType
from typing import Any

from raftnet.machine import cost
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    listings,
    messagecommands,
    queuecommands,
    receives,
    requests,
    topics,
    transactions,
)
from raftnet.wire.operations import STATE_VERSION, Operation
from raftnet.wire.queuecommands import Overflow, Setting
from tests.machine.driver import MachineCase

SESSION = b"s" * 16
ENOUGH = 1 << 40
# Bytecodes of a request for each byte that it counts: 25 bytes are a microsecond, in which Python
# carries out some fifty; simple ones are quicker.
RATIO_MAX = 6.0


def body_of(*pieces: bytes) -> bytes:
    return requests.encode_request(requests.NO_SESSION, 1, 0, list(pieces))


def count_bytecodes(do: Callable[[], object]) -> int:
    count = 0

    def trace(frame: FrameType, event: str, _: Any) -> Callable:
        nonlocal count
        frame.f_trace_opcodes, frame.f_trace_lines = True, False
        count += event == "opcode"
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        do()
    finally:
        sys.settrace(before)
    return count


class WorkCase(MachineCase):
    """A machine with some of everything."""

    def setUp(self) -> None:
        self.start()
        self.machine.state_version = STATE_VERSION
        self.apply(
            body_of(
                commands.encode_enqueue(b"q", [b"m"] * 3_000),
                queuecommands.encode_configure(b"ttl", {Setting.TTL_MS: 10**6}),
                queuecommands.encode_configure(
                    b"full", {Setting.MESSAGES_MAX: 500, Setting.OVERFLOW: Overflow.DEAD_LETTER}
                ),
                commands.encode_enqueue(b"full", [b"m"] * 500),
                queuecommands.encode_enqueue_with(b"old", [b"m"] * 1_000, ttl_ms=10**6),
            )
        )
        self.apply(
            body_of(*[kvcommands.encode_kv_put(b"%d" % number, b"v") for number in range(1_000)])
        )

    def guess(self, *pieces: bytes) -> int:
        """What a request with these commands counts in a batch, beside its bytes."""
        body = body_of(*pieces)
        return cost.guess(body, self.machine.executor) - len(body)

    def count(self, *pieces: bytes) -> int:
        """What it counts where it is applied."""
        return cost.of_request(body_of(*pieces), self.machine.executor, ENOUGH)


class TestGuess(WorkCase):
    """The first command speaks for all."""

    def test_plain_enqueues_count_their_bytes(self) -> None:
        for command in (
            commands.encode_enqueue(b"q", [b"m"] * 1000),
            commands.encode_enqueue(b"new", [b""]),
        ):
            self.assertEqual(self.guess(command), 0)
            self.assertEqual(self.guess(command, command), 0)

    def test_what_takes_messages_counts_these(self) -> None:
        receipts = [(number, number) for number in range(1000)]
        for command, low in (
            (commands.encode_dequeue(b"q", 1000), 20_000),
            (queuecommands.encode_lease(b"q", 1000, 1000), 100_000),
            (queuecommands.encode_ack(receipts), 50_000),
            (queuecommands.encode_nack(receipts), 100_000),
            (queuecommands.encode_release(receipts), 100_000),
            (queuecommands.encode_reject(receipts), 100_000),
            (queuecommands.encode_extend(receipts, 1000), 50_000),
            (queuecommands.encode_purge(b"q", 1000), 50_000),
            (queuecommands.encode_redrive(b"q", b"", 1000), 100_000),
            (queuecommands.newest_form(queuecommands.encode_lease(b"q", 1000, 1000)), 100_000),
            (queuecommands.encode_purge_with(b"q", 1000, True), 50_000),
            (queuecommands.encode_redrive_with(b"q", b"", 1000), 100_000),
            (commands.encode_enqueue(b"ttl", [b"m"] * 1000), 50_000),
            (queuecommands.encode_enqueue_with(b"q", [b"m"] * 1000, 3), 50_000),
            (kvcommands.encode_kv_list(limit=1000), 20_000),
        ):
            with self.subTest(Operation(command[4])):
                one = self.guess(command)
                self.assertTrue(low <= one <= 500_000, one)
                self.assertEqual(self.guess(command, command, command), 3 * one)
                for listed in (
                    commands.encode_execute([command] * 2),
                    transactions.encode_transact([], [command] * 2),
                ):
                    self.assertTrue(2 * one <= self.guess(listed) <= 2 * one + 1_000)

    def test_no_more_than_there_are(self) -> None:
        for command in (
            commands.encode_dequeue(b"none", 1000),
            queuecommands.encode_lease(b"none", 1000, 1000),
            queuecommands.encode_purge(b"none", 1000),
            queuecommands.encode_redrive(b"none", b"", 1000),
        ):
            self.assertLess(self.guess(command), 1_000)

    def test_what_is_malformed_or_cut_short(self) -> None:
        for command in (
            commands.encode_dequeue(b"q"),
            queuecommands.encode_lease(b"q", 1000),
            queuecommands.encode_enqueue_with(b"q", [b"m"]),
            commands.encode_execute([b"\0\0\0\1x"]),
            b"\0\0\0\0",
            transactions.encode_transact([], [commands.encode_size(b"q")]),
        ):
            body = body_of(command)
            for end in range(len(body)):
                self.assertGreaterEqual(cost.guess(body[:end], self.machine.executor), end)
                cost.of_request(body[:end], self.machine.executor, ENOUGH)

    def test_lists_in_lists_go_no_deeper(self) -> None:
        command = commands.encode_size(b"q")
        for _ in range(5_000):
            command = commands.encode_execute([command])
        self.assertLess(self.guess(command), 1_000)


class TestCount(WorkCase):
    """Nothing takes many times as long as it counts."""

    def assert_counted(self, *pieces: bytes) -> None:
        counted = self.count(*pieces)
        body = body_of(*pieces)
        took = count_bytecodes(lambda: self.apply(body))
        self.assertLess(took / counted, RATIO_MAX, f"{took} bytecodes")

    def test_every_command(self) -> None:
        ids = [b"%d" % number for number in range(100)]
        for what, pieces in {
            "alternating queues": [
                commands.encode_enqueue(b"%d" % (number % 2), [b""]) for number in range(200)
            ],
            "many messages": [commands.encode_enqueue(b"q", [b""] * 1_000)],
            "ttl": [queuecommands.encode_enqueue_with(b"q", [b"m"], ttl_ms=9)] * 100,
            "delay": [queuecommands.encode_enqueue_with(b"q", [b"m"] * 100, delay_ms=9)],
            "ids": [queuecommands.encode_enqueue_with(b"q", [b"m"] * 100, dedup_ids=ids)],
            "a queue's ttl": [commands.encode_enqueue(b"ttl", [b"m"] * 100)],
            "full": [commands.encode_enqueue(b"full", [b"m"] * 100)],
            "puts": [kvcommands.encode_kv_put(name, b"v") for name in ids],
            "a list": [
                commands.encode_execute([kvcommands.encode_kv_put(name, b"w") for name in ids])
            ],
            "lease": [queuecommands.encode_lease(b"q", 10**6, 500)],
            "lease again": [queuecommands.encode_lease(b"old", 10**6, 500)],
            "brought and taken": [
                commands.encode_enqueue(b"new", [b""] * 500),
                queuecommands.encode_lease(b"new", 10**6, 500),
            ],
            "dequeue": [commands.encode_dequeue(b"old", 100)],
            "purge": [queuecommands.encode_purge(b"old", 100)],
            "redrive": [queuecommands.encode_redrive(b"full.dead", b"q", 100)],
            "redrive chosen": [
                queuecommands.encode_redrive_with(b"q", b"r", 100, b"", range(2_000, 2_100))
            ],
            "look for dead letters": [queuecommands.encode_redrive_with(b"old")],
            "lease and tell": [
                queuecommands.newest_form(queuecommands.encode_lease(b"q", 10**6, 500))
            ],
            "purge all": [queuecommands.encode_purge_with(b"q", 400, True)],
            "inspect and tell": [
                queuecommands.newest_form(queuecommands.encode_inspect(b"q", 500))
            ],
            "inspect": [queuecommands.encode_inspect(b"q", 500)],
            "peek": [commands.encode_peek(b"q", 500)],
            "keys": [kvcommands.encode_kv_list(limit=500)],
            "unknown": [b"\0\0\0\1\xff"] * 100,
        }.items():
            with self.subTest(what):
                self.assert_counted(*pieces)

    def test_receipts(self) -> None:
        self.apply(body_of(queuecommands.encode_lease(b"q", 10**6, 900)))
        out = [
            (lease.message.id, delivery)
            for delivery, lease in self.machine.executor.leases.by_delivery.items()
        ]
        self.assert_counted(queuecommands.encode_extend(out[:300], 10**6))
        self.assert_counted(queuecommands.encode_ack(out[:300]))
        self.assert_counted(queuecommands.encode_nack(out[300:600]))
        self.assert_counted(queuecommands.encode_nack(out[600:], 50, b"why"))

    def test_release_and_reject(self) -> None:
        self.apply(body_of(queuecommands.encode_lease(b"q", 10**6, 900)))
        out = [
            (lease.message.id, delivery)
            for delivery, lease in self.machine.executor.leases.by_delivery.items()
        ]
        self.assert_counted(queuecommands.encode_release(out[:300]))
        self.assert_counted(queuecommands.encode_release(out[300:600], 50))
        self.assert_counted(queuecommands.encode_reject(out[600:], b"why"))

    def test_who_waits(self) -> None:
        wait = commands.encode_dequeue(b"w", 1, 1000)
        self.apply(
            *[requests.encode_request(b"%016d" % number, 1, 0, [wait]) for number in range(1, 200)]
        )
        self.assert_counted(commands.encode_enqueue(b"w", [b"m"] * 200))

    def test_groups_and_jobs(self) -> None:
        self.assert_counted(
            *[
                jobs.encode_send(jobs.Send(b"g", [b"m"] * 5, group=b"%d" % number, keep_ms=9))
                for number in range(50)
            ]
        )
        self.assert_counted(queuecommands.encode_lease(b"g", 10**6, 25))
        self.assert_counted(
            queuecommands.encode_ack(
                [
                    (lease.message.id, delivery)
                    for delivery, lease in self.machine.executor.leases.by_delivery.items()
                ]
            )
        )
        self.assert_counted(commands.encode_dequeue(b"g", 150))
        self.assert_counted(queuecommands.encode_purge(b"g", 100))

    def test_leases_with_options(self) -> None:
        self.apply(
            body_of(
                queuecommands.encode_configure(b"g", {queuecommands.Setting.DELIVERY_LIMIT: 2}),
                jobs.encode_send(jobs.Send(b"g", [b"m"] * 200, group=b"g")),
            )
        )
        for name in (b"q", b"g", b"g"):
            self.assert_counted(receives.encode_receive(name, 200, 0, 10**6, b"", 3))
            receipts = [
                (lease.message.id, delivery)
                for delivery, lease in self.machine.executor.leases.by_delivery.items()
                if lease.queue == name
            ]
            for lease_ms in (0, 10**6, 0):
                self.assert_counted(
                    receives.encode_settle(receives.Settle(name, receipts[:200], lease_ms))
                )
        self.assert_counted(receives.encode_receive(b"g", 1, 0, 10**6, b"", 3))  # dead letters
        self.assert_counted(receives.encode_receive(b"g.dead", 1, 0, 10**6, b"", 3))
        self.assert_counted(receives.encode_receive(b"g.dead", 1, 0, 10**6, b"", 3))  # skips

    def test_single_messages(self) -> None:
        first = self.machine.executor.next_message_id
        self.apply(
            body_of(
                jobs.encode_send(jobs.Send(b"g", [b"m"] * 200, 0, 50, 90, group=b"g", keep_ms=9))
            )
        )
        for encode in (messagecommands.encode_promote, messagecommands.encode_cancel_messages):
            self.assert_counted(encode(b"g", range(first, first + 200)))
            self.assert_counted(encode(b"q", range(1, 3_000, 30)))
            self.assert_counted(*[encode(b"q", [number]) for number in range(2_000, 2_020)])
        for query in ({"limit": 100}, {"id": 2_500}, {"find": b"x"}):
            for name in (b"q", b"old"):
                self.assert_counted(listings.encode_list_messages(listings.Query(name, **query)))
        by_id = listings.encode_list_messages(listings.Query(b"q", id=5))
        self.assertLess(self.count(by_id), cost.OF_A_MS / 10)

    def test_a_command_that_is_cut_short_takes_no_work_from_the_others(self) -> None:
        self.assertGreater(self.count(commands.encode_command(Operation.PROMOTE, b"\xff")), 0)

    def test_topics(self) -> None:
        subscribe = [topics.encode_subscribe(b"s%d" % number, b"t") for number in range(20)]
        publish = queuecommands.encode_enqueue_with(b"t", [b""] * 50, ttl_ms=9)
        self.assert_counted(*subscribe, publish)
        self.assert_counted(publish)
        self.assert_counted(commands.encode_enqueue(b"t", [b""]))
        self.apply(body_of(*[topics.encode_subscribe(b"s", b"%d" % n) for n in range(300)]))
        self.assert_counted(topics.encode_subscriptions(b"s", by_queue=True, limit=1))

    def test_a_limit_that_is_lifted(self) -> None:
        self.apply(
            body_of(queuecommands.encode_configure(b"q", {Setting.LEASED_MAX: 1})),
            *[
                requests.encode_request(
                    b"%016d" % number, 1, 0, [queuecommands.encode_lease(b"q", 10**6, 50, 1_000)]
                )
                for number in range(1, 10)
            ],
        )
        self.assert_counted(queuecommands.encode_configure(b"q", {Setting.LEASED_MAX: 0}))

    def test_small_dequeues_that_differ(self) -> None:
        self.assert_counted(*[commands.encode_dequeue(b"q", 1 + n % 2) for n in range(500)])

    def test_like_commands_are_counted_at_once(self) -> None:
        for pieces in (
            [commands.encode_dequeue(b"q", 1)] * 500,
            [queuecommands.encode_ack([(n, n)]) for n in range(500)],
        ):
            self.assertEqual(self.count(*pieces), 500 * self.count(pieces[0]))
            self.assertLess(count_bytecodes(functools.partial(self.count, *pieces)), 1_000)

    def test_a_stream_counts_less_only_if_it_is_executed_as_one_enqueue(self) -> None:
        def stream(name: bytes) -> list[bytes]:
            return [queuecommands.encode_enqueue_with(name, [b"m" * n], 1) for n in range(200)]

        for name in (b"q", b"new", b"ttl"):
            batch = self.count(queuecommands.encode_enqueue_with(name, [b"m"] * 200, 1))
            self.assertTrue(batch < self.count(*stream(name)) < 1.5 * batch, name)
            self.assertEqual(self.guess(*stream(name)), self.count(*stream(name)))
        batch = queuecommands.encode_enqueue_with(b"q", [b"m"] * 100, 1)
        for pieces in (stream(b"full"), [*stream(b"q"), batch], stream(b"q") + stream(b"r")):
            self.assertEqual(self.count(*pieces), sum(map(self.count, pieces)))

    def test_a_stream_is_counted_at_once(self) -> None:
        pieces = [queuecommands.encode_enqueue_with(b"q", [b"m"], 1)] * 200
        self.assertLess(count_bytecodes(functools.partial(self.count, *pieces)), 1_000)

    def test_one_that_only_seems_like_the_others_is_counted(self) -> None:
        for usual, other in (
            (commands.encode_dequeue(b"q", 1), commands.encode_dequeue(b"q", 3_000)),
            (commands.encode_size(b"q" * 9), commands.encode_dequeue(b"q", 3_000)),
            (queuecommands.encode_ack([(1, 1)]), commands.encode_dequeue(b"q" * 11, 1)),
        ):
            self.assertEqual(len(usual), len(other))
            self.assertEqual(
                self.count(*[usual] * 99, other), 99 * self.count(usual) + self.count(other)
            )

    def test_it_ends_where_enough_is_found(self) -> None:
        body = body_of(*[kvcommands.encode_kv_put(b"k", b"v"), commands.encode_size(b"q")] * 5_000)
        executor = self.machine.executor
        few = count_bytecodes(lambda: cost.of_request(body, executor, 10_000))
        self.assertLess(few, 10_000)
        self.assertGreater(cost.of_request(body, executor, 10_000), 10_000)


if __name__ == "__main__":
    unittest.main()
