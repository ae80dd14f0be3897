"""The CPU time for applying the largest request of each kind, during which other requests wait.

    python3 -m unittest tests.node.long_slow_requests       prints each time; takes a few minutes

A test fails if a request takes more than a second and its kind has no row in "Slow requests" of
benchmarks.md. The requests are as large as protocol.md allows, with the machine's default limits.
"""

import gc
import re
import time
import unittest
from collections.abc import Callable, Iterable
from itertools import count
from pathlib import Path
from typing import Any

from raftnet.config import MIB, MachineConfig, WireConfig
from raftnet.machine.machine import Machine
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    listings,
    messagecommands,
    moves,
    queuecommands,
    requests,
    schedules,
    shards,
    tokens,
    topics,
)
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import Condition, ConditionKind
from raftnet.wire.queuecommands import Setting
from raftnet.wire.slots import SLOTS
from tests.machine.sharding import shardcase
from tests.support import timelimits
from tools.processes import ROOT

LIMIT_S = 1.0
PAGE = Path(ROOT, "raftnet/docs/internals/benchmarks.md")
SECTION = PAGE.read_text("utf-8").partition("## Slow requests\n")[2]
FIRST_COLUMN = re.findall(r"(?m)^\| (.+?) \|", SECTION.partition("\n## ")[0])
LISTED = FIRST_COLUMN[1:]  # without its heading
LIMITS = MachineConfig()
ROOM = WireConfig().request_bytes_max - requests.REQUEST_HEAD_BYTES
MOVE_BYTES = 16 * MIB  # the default of --max-size
HOUR_MS = 3_600_000
MOST = 10_000  # messages, receipts or rows of one command
OPTIONS: dict[str, dict[str, Any]] = {
    "a priority": {"priority": 1},
    "a time to live": {"ttl_ms": HOUR_MS},
    "a delay": {"delay_ms": HOUR_MS},
    "a group": {"group": b"g"},
    "a group and a time to live": {"group": b"g", "ttl_ms": HOUR_MS},
}
JOB: dict[str, Any] = {"group": b"g", "ttl_ms": HOUR_MS, "keep_ms": HOUR_MS}
FAILING = kvcommands.encode_kv_put(b"absent", b"", 0, Condition(ConditionKind.PRESENT))


def name(number: int) -> bytes:
    return number.to_bytes(3)


def send(number: int, queue: bytes = b"q", **options: Any) -> bytes:
    """Return a SEND of so many empty messages."""
    return jobs.encode_send(jobs.Send(queue, [b""] * number, **options))


def with_ids(first: int, number: int, **options: Any) -> bytes:
    return send(number, dedup_ids=[name(first + at) for at in range(number)], **options)


def largest(command: Callable[[int], bytes]) -> bytes:
    """Return the command for the highest number of items that fits into a request, or a list."""
    each = len(command(2)) - len(command(1))
    return command((ROOM - 100 - len(command(1))) // each)


def repeated(command: Callable[[int], bytes]) -> list[bytes]:
    """Return the commands for 0, 1, 2 and so on, as many as fit into a request."""
    return [command(number) for number in range(ROOM // len(command(0)))]


def undone(*pieces: bytes) -> bytes:
    """Return a transaction whose last command fails."""
    return commands.encode_execute([*pieces, FAILING])


class SlowRequestsTest(unittest.TestCase):
    machine: Machine

    def setUp(self) -> None:
        gc.disable()  # as in a node
        self.addCleanup(gc.enable)
        self.addCleanup(delattr, self, "machine")
        self.machine = shardcase.new_shard(0)

    def start(self, pieces: Iterable[bytes] = (), shard: int = 0) -> None:
        """Replace the machine by one that has executed these commands."""
        self.machine.executor.release()
        self.machine = shardcase.new_shard(shard)
        self.fill(pieces)

    def fill(self, pieces: Iterable[bytes]) -> None:
        for piece in pieces:
            shardcase.payload_of(self.machine, piece)

    def measure(
        self, kind: str, detail: str, pieces: list[bytes], status: Status = Status.OK
    ) -> None:
        """Apply one request, whose first command must have this status, and judge its time."""
        body = requests.encode_request(requests.NO_SESSION, 1, 0, pieces)
        self.assertLessEqual(len(body), WireConfig().request_bytes_max)
        began = time.process_time()
        applied = shardcase.apply(self.machine, body)
        seconds = time.process_time() - began
        print(f"{seconds:6.2f} s  {kind}: {detail}", flush=True)
        with self.subTest(f"{kind}: {detail}"):
            reply = requests.decode_reply(applied.replies[0])
            if reply.first_message_id is None:
                self.assertEqual(Status(reply.results[0][0]), status, reply.results[0][1][:99])
            if kind not in LISTED:
                timelimits.at_most(f"{kind}: {detail}", seconds, LIMIT_S, "s")
                self.assertLessEqual(seconds, LIMIT_S, "benchmarks.md does not list this request")

    def test_enqueues(self) -> None:
        self.measure(
            "plain enqueue",
            "empty messages",
            [largest(lambda number: commands.encode_enqueue(b"q", [b""] * number))],
        )
        for detail, options in (OPTIONS | {"a result": {"keep_ms": HOUR_MS}, "all": JOB}).items():
            self.start()
            self.measure(
                "enqueue with options",
                detail,
                [largest(lambda number, how=options: send(number, **how))],
            )
        for detail, options in (("ids", {}), ("ids and all options", JOB)):
            self.start()
            self.measure(
                "enqueue with options",
                detail,
                [largest(lambda number, how=options: with_ids(0, number, **how))],
            )
        plain = largest(lambda number: commands.encode_enqueue(b"q", [b""] * number))
        self.start([queuecommands.encode_configure(b"q", {Setting.TTL_MS: HOUR_MS})])
        self.measure("enqueue with options", "the queue's time to live", [plain])
        self.start(
            [
                queuecommands.encode_configure(
                    b"q", {Setting.MESSAGES_MAX: ROOM // 4, Setting.OVERFLOW: 1}
                ),
                plain,
            ]
        )
        self.measure("enqueue with options", "a full queue that makes dead letters", [plain])

    def test_topics(self) -> None:
        subscribers = [name(number) for number in range(LIMITS.subscribers_max)]
        subscribe = [topics.encode_subscribe(each, b"q") for each in subscribers]
        most = LIMITS.copies_per_request_max // len(subscribers)
        plain = commands.encode_enqueue(b"q", [b""] * most)
        self.start(subscribe)
        self.measure("plain enqueue", "a topic", [plain])
        for detail, options in OPTIONS.items():
            self.start(subscribe)
            self.measure("enqueue to a topic", detail, [send(most, **options)])
        self.start(subscribe)
        self.measure(
            "enqueue to a topic",
            "a group for each message",
            [send(1, group=name(number), ttl_ms=HOUR_MS) for number in range(most)],
        )
        self.start(
            [
                *subscribe,
                plain,
                *(
                    queuecommands.encode_configure(
                        each, {Setting.MESSAGES_MAX: most, Setting.OVERFLOW: 1}
                    )
                    for each in subscribers
                ),
            ]
        )
        self.measure("enqueue to a topic", "full subscribers that make dead letters", [plain])
        self.start(subscribe)
        self.measure(
            "transaction",
            "undone copies with a group and a time to live",
            [undone(send(most, group=b"g", ttl_ms=HOUR_MS))],
            Status.ABORTED,
        )

    def test_transactions(self) -> None:
        all_jobs = largest(lambda number: send(number, **JOB))
        self.measure("transaction", "undone jobs", [undone(all_jobs)], Status.ABORTED)
        self.measure("transaction", "jobs", [commands.encode_execute([all_jobs])])
        self.measure(
            "transaction",
            "undone leases",
            repeated(lambda _: undone(queuecommands.encode_lease(b"q", HOUR_MS, MOST))),
            Status.ABORTED,
        )
        self.start([send(MOST, keep_ms=HOUR_MS)])
        self.measure(
            "transaction",
            "undone dequeues",
            repeated(lambda _: undone(commands.encode_dequeue(b"q", MOST))),
            Status.ABORTED,
        )
        most = LIMITS.execute_operations_max - 1
        puts = [kvcommands.encode_kv_put(name(number), b"", HOUR_MS) for number in range(most)]
        self.measure(
            "transaction", "undone puts", repeated(lambda _: undone(*puts)), Status.ABORTED
        )

    def test_small_writes(self) -> None:
        for detail, command in {
            "enqueues to new queues": lambda n: commands.encode_enqueue(name(n), [b""]),
            "jobs in new queues": lambda n: send(1, name(n), **JOB),
            "configures": lambda n: queuecommands.encode_configure(
                name(n), {Setting.TTL_MS: HOUR_MS}
            ),
            "subscriptions": lambda n: topics.encode_subscribe(b"+" + name(n), name(n // 100)),
            "schedules": lambda n: schedules.encode_schedule(
                schedules.Schedule(b"q", name(n), b"every 60s", b"UTC")
            ),
            "puts": lambda n: kvcommands.encode_kv_put(name(n), b"", HOUR_MS),
        }.items():
            self.start()
            self.measure("many commands", detail, repeated(command))
        self.measure(
            "many commands",
            "deletes of keys",
            repeated(lambda number: kvcommands.encode_kv_delete(name(number))),
        )

    def lease(self) -> list[tuple[int, int]]:
        """Lease as many jobs as one request has receipts, each with another job behind it."""
        most = ROOM // 16 // MOST * MOST
        self.start(send(2, **JOB | {"group": name(number)}) for number in range(most))
        leases = self.machine.executor.leases.by_delivery
        while len(leases) < most:
            self.fill([queuecommands.encode_lease(b"q", HOUR_MS, min(MOST, most - len(leases)))])
        return [(lease.message.id, lease.delivery) for lease in leases.values()]

    def test_receipts(self) -> None:
        for detail, command in {
            "ack": queuecommands.encode_ack,
            "release": queuecommands.encode_release,
            "nack": lambda some: queuecommands.encode_nack(some, None, b"failed"),
            "reject": lambda some: queuecommands.encode_reject(some, b"failed"),
        }.items():
            receipts = self.lease()
            parts = [receipts[at : at + MOST] for at in range(0, len(receipts), MOST)]
            if detail == "ack":
                self.measure(
                    "receipts",
                    "extend",
                    [queuecommands.encode_extend(some, HOUR_MS) for some in parts],
                )
                self.measure(
                    "transaction", "undone acks", [undone(*map(command, parts))], Status.ABORTED
                )
            self.measure("receipts", detail, list(map(command, parts)))
        redrive = queuecommands.encode_redrive_with(b"q.dead", limit=LIMITS.redrive_count_max)
        purge = queuecommands.encode_purge_with(b"q", MOST, True)
        for detail, piece in (("redrive", redrive), ("purge", purge)):
            self.measure("purge or redrive", detail, [piece])
            self.measure("many commands", detail, [piece] * (ROOM // len(piece)))
        receipts = self.lease()
        self.measure(
            "receipts",
            "acks with results",
            repeated(lambda number: jobs.encode_ack_with(receipts[number], b"")),
        )

    def test_taking_messages(self) -> None:
        all_jobs = largest(lambda number: send(number, ttl_ms=HOUR_MS, keep_ms=HOUR_MS))
        for detail, command in {
            "dequeue": commands.encode_dequeue(b"q", MOST),
            "single dequeues": commands.encode_dequeue(b"q"),
            "lease": queuecommands.encode_lease(b"q", HOUR_MS, MOST),
        }.items():
            self.start([all_jobs])
            self.measure("dequeue or lease", detail, [command] * (ROOM // len(command)))

    def test_waiting_consumers(self) -> None:
        most = LIMITS.waiters_max
        wait = queuecommands.encode_lease(b"q", HOUR_MS, 1, HOUR_MS)
        for number in range(most):
            self.assertIsNone(shardcase.ask(self.machine, wait, session=name(number).rjust(16)))
        self.measure(
            "enqueue to waiting consumers",
            "plain messages",
            [commands.encode_enqueue(b"q", [b""] * most)],
        )
        self.assertFalse(self.machine.executor.waits.pending)

    def test_messages_by_id(self) -> None:
        most = LIMITS.ids_per_command_max
        for detail, command in (
            ("promote", messagecommands.encode_promote),
            ("cancel", messagecommands.encode_cancel_messages),
        ):
            self.start([largest(lambda number: send(number, delay_ms=HOUR_MS, **JOB))])
            self.measure(
                "cancel or promote",
                detail,
                repeated(
                    lambda at, encode=command: encode(
                        b"q", range(1 + at * most, 1 + (at + 1) * most)
                    )
                ),
            )
        self.start([commands.encode_enqueue(b"q", [b""] * 500_000)] * 2)
        self.measure(
            "cancel or promote",
            "single plain messages",
            repeated(lambda at: messagecommands.encode_cancel_messages(b"q", [500_000 + at])),
        )

    def test_listings(self) -> None:
        self.start(
            [
                send(100_000, keep_ms=HOUR_MS),
                queuecommands.encode_lease(b"q", HOUR_MS, MOST),
                *(commands.encode_enqueue(name(n), [b""]) for n in range(100_000)),
                *(
                    topics.encode_subscribe(name(n), b"t" + name(n))
                    for n in range(LIMITS.subscriptions_max)
                ),
                *(
                    schedules.encode_schedule(
                        schedules.Schedule(b"q", name(n), b"every 60s", b"UTC")
                    )
                    for n in range(MOST)
                ),
                *(tokens.encode_token_put(f"t{n}", 1, b"", 0, n) for n in range(MOST)),
            ]
        )
        shown = LIMITS.shown_count_max
        for detail, command in {
            "queues": commands.encode_queues(limit=MOST),
            "keys": kvcommands.encode_kv_list(limit=MOST),
            "peek": commands.encode_peek(b"q", MOST),
            "inspect": queuecommands.encode_inspect(b"q", shown),
            "leases": queuecommands.encode_leases(b"q", shown),
            "describe": queuecommands.encode_describe(b"q"),
            "search": listings.encode_list_messages(listings.Query(b"q", find=b"x")),
            "subscriptions": topics.encode_subscriptions(),
            "subscriptions of a prefix": topics.encode_subscriptions(b"t"),
            "schedules": schedules.encode_schedules(),
            "tokens": tokens.encode_tokens(),
        }.items():
            self.measure("one listing", detail, [command])
            self.measure("many commands", detail, [command] * (ROOM // len(command)))

    def test_a_queue_with_all_deduplication_ids(self) -> None:
        step = 100_000
        self.start(with_ids(first, step) for first in range(0, LIMITS.dedup_ids_max, step))
        self.measure(
            "configure",
            "a shorter deduplication window",
            [queuecommands.encode_configure(b"q", {Setting.DEDUP_WINDOW_MS: 60_000})],
        )
        while self.machine.executor.queues.by_name[b"q"].held():
            self.fill([queuecommands.encode_purge(b"q", MOST)])
        self.machine.executor.give_back = (kept := []).append  # a node frees them in a thread
        self.measure("delete", "a queue", [queuecommands.encode_delete_queue(b"q")])
        self.assertTrue(kept)

    def test_moves(self) -> None:
        everything = shards.set_of(range(SLOTS))
        # A move estimates about 24 bytes for a plain message, 90 for a key, and 100 for others.
        for detail, pieces in {
            "plain messages": [commands.encode_enqueue(b"q", [b""] * (MOVE_BYTES // 100))] * 4,
            "grouped messages": [send(MOVE_BYTES // 112, group=b"g", ttl_ms=HOUR_MS)],
            "queues": (commands.encode_enqueue(name(n), [b""]) for n in range(MOVE_BYTES // 220)),
            "keys": (
                kvcommands.encode_kv_put(name(n), b"", HOUR_MS) for n in range(MOVE_BYTES // 98)
            ),
        }.items():
            self.start(pieces, shard=1)
            self.measure(
                "shard move", f"PACK of {detail}", [moves.encode_pack(everything, 2, 0, MOVE_BYTES)]
            )
            parcel = self.machine.shards.parcel
            assert parcel is not None
            *first, last = map(
                moves.encode_chunk, [parcel.label] * len(parcel.chunks), count(), parcel.chunks
            )
            self.start(first, shard=2)
            self.measure("shard move", f"last CHUNK of {detail}", [last])

    def test_a_small_move_among_many_keys(self) -> None:
        self.start(
            (
                commands.encode_execute(
                    [kvcommands.encode_kv_put(name(first + n), b"") for n in range(1_000)]
                )
                for first in range(0, 1_000_000, 1_000)
            ),
            shard=1,
        )
        self.measure(
            "shard move",
            "PACK of one slot, among 1,000,000 keys",
            [moves.encode_pack(shards.set_of(range(SLOTS)), 2, 1, MOVE_BYTES)],
        )


if __name__ == "__main__":
    unittest.main()
