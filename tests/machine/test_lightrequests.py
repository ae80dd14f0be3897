"""The short paths for consumers give the same replies and state as the general path."""

import random
import unittest
from collections import Counter
from unittest import mock

from raftnet.config import WireConfig
from raftnet.machine import cost, lightrequests
from raftnet.machine.operations import queueoperations
from raftnet.machine.operations.deliveries import Deliveries
from raftnet.machine.snapshot.state import encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    queuecommands,
    requests,
    tokens,
    topics,
    transactions,
)
from raftnet.wire.operations import STATE_VERSION, Operation
from raftnet.wire.queuecommands import Setting
from raftnet.wire.throttle import Allowance, encode_throttle
from tests.machine.driver import state_of
from tests.machine.sharding import shardcase
from tests.machine.test_machine import apply
from tests.machine.test_single import general
from tests.thorough import runs

QUEUES = (b"a/jobs", b"b/jobs", b"c/topic")
SESSIONS = [bytes([number]) * 16 for number in range(1, 9)]
SETTINGS = {
    Setting.LEASED_MAX: (0, 0, 1, 3),
    Setting.RATE_PER_DAY: (0, 0, 5_000_000),
    Setting.PAUSED: (0, 0, 1),
    Setting.TTL_MS: (0, 0, 60),
    Setting.MESSAGES_MAX: (0, 0, 3),
    Setting.OVERFLOW: (0, 1),
    Setting.DELIVERY_LIMIT: (0, 2),
}
TIGHT_LIMITS = {"leases_max": 5, "waiters_max": 2, "keys_max": 6, "kept_reply_bytes_max": 4_000}


class Traffic:
    """Random entries of consumers and producers, with some damaged and repeated requests."""

    def __init__(self, seed, machine):
        self.random = random.Random(seed)
        self.machine = machine

    def receipt(self):
        leases = sorted(self.machine.executor.leases.by_delivery.items())
        if not leases:
            return 1, 1
        delivery, lease = self.random.choice(leases)
        return lease.message.id + (self.random.random() < 0.05), delivery

    def ack(self):
        if self.random.random() < 0.8:
            return queuecommands.encode_ack([self.receipt()])
        return jobs.encode_ack_with(self.receipt(), b"r" * self.random.choice((0, 5, 500)))

    def lease(self, wait_ms=0):
        choose = self.random.choice
        lease_ms, count = choose((30, 300, 300, 300, 0)), choose((1, 1, 1, 2, 10, 65, 0))
        command = queuecommands.encode_lease(choose(QUEUES), lease_ms, count, wait_ms, b"name")
        return choose((command, queuecommands.newest_form(command)))

    def enqueue(self):
        choose = self.random.choice
        queue = choose(QUEUES)
        messages = [b"m" * choose((0, 1, 1, 1, 390, 401))] * choose((1, 1, 1, 3))
        if self.random.random() < 0.5:
            return commands.encode_enqueue(queue, messages)
        if self.random.random() < 0.2:
            return queuecommands.encode_enqueue_with(queue, messages, ttl_ms=choose((0, 30)))
        send = jobs.Send(
            queue,
            messages,
            priority=choose((0, 0, 0, 1)),
            delay_ms=choose((0, 0, 0, 20)),
            group=choose((b"", b"", b"g")),
            keep_ms=choose((0, 50, 50)),
        )
        return jobs.encode_send(send)

    def transaction(self):
        choose = self.random.choice
        key = choose(QUEUES) + choose((b"/steps/1", b"/steps/2"))
        put = kvcommands.encode_kv_put(key, b"v" * choose((1, 1, 401)), choose((0, 30)))
        parts = (put, put, kvcommands.encode_kv_delete(key), self.ack(), self.lease())
        conditions = [transactions.LeasedCondition(*self.receipt())] * choose((0, 1, 1, 5))
        chosen = self.random.choices(parts, k=choose((0, 1, 1, 2, 5)))
        return transactions.encode_transact(conditions, chosen)

    def other(self):
        choose = self.random.choice
        setting = choose(list(SETTINGS))
        return choose(
            (
                queuecommands.encode_configure(QUEUES[1], {setting: choose(SETTINGS[setting])}),
                topics.encode_subscribe(QUEUES[0], QUEUES[2], choose((True, False))),
                queuecommands.encode_nack([self.receipt()]),
                queuecommands.encode_ack([self.receipt(), self.receipt()]),
                commands.encode_dequeue(choose(QUEUES), 1, choose((0, 50))),
                commands.encode_execute([self.lease(), self.ack()]),
                commands.encode_close(),
                tokens.encode_token_delete("name"),
            )
        )

    def commands(self):
        choose, kind = self.random.choice, self.random.random()
        if kind < 0.08:
            return [self.transaction()]
        if kind < 0.33:
            return [self.enqueue()]
        if kind < 0.45:
            return [self.ack()]
        if kind < 0.6:
            return [self.lease(choose((0, 100, 100)))]
        if kind < 0.8:
            acks = [self.ack() for _ in range(choose((1, 1, 2)))]
            return [*acks, self.lease(choose((0, 0, 0, 0, 100)))]
        if kind < 0.9:
            return [self.other()]
        return [choose((self.ack, self.lease, self.enqueue, self.other))() for _ in range(2)]

    def request(self, session):
        choose = self.random.choice
        if self.random.random() < 0.01:
            allowance = Allowance(choose((0, 2)), 1, 1, choose((2_000, 1 << 30)))
            command = encode_throttle(choose((allowance, Allowance(0, 0, 0, 0))))
            return requests.encode_request(requests.INTERNAL_SESSION, 1, 0, [command])
        last = self.machine.last_sequence(session) or 0
        first = max(1, last + choose((1,) * 20 + (0, -1, 2)))
        acknowledged = max(0, last - choose((0, 0, 0, 1, 3)))
        body = bytearray(requests.encode_request(session, first, acknowledged, self.commands()))
        if self.random.random() < 0.05:
            body[self.random.randrange(35, len(body))] = choose((0, 1, 2, 255))
        if self.random.random() < 0.03:
            body = body[: -self.random.randrange(1, 12)] + bytes(choose((0, 4, 11)))
        return bytes(body)

    def payload(self):
        sessions = self.random.sample(SESSIONS, self.random.randint(1, 4))
        time_ms = self.machine.time_ms + self.random.choice((0, 1, 20))
        return commands.encode_batch(time_ms, list(map(self.request, sessions)))


class BatchTraffic(Traffic):
    """Traffic in which consumers acknowledge several messages at once."""

    def ack_of_several(self):
        name = self.random.choice((*QUEUES[:2], None))  # None stands for all queues
        leases = sorted(self.machine.executor.leases.by_delivery.items())
        receipts = [
            (lease.message.id, number) for number, lease in leases if name in (lease.queue, None)
        ]
        some = self.random.sample(receipts, min(len(receipts), self.random.choice((2, 3, 99))))
        if len(some) < 2 or self.random.random() < 0.2:
            some.append(self.receipt())  # it may be stale, or a repetition
        return queuecommands.encode_ack(some)

    def commands(self):
        name, kind = self.random.choice(QUEUES[:2]), self.random.random()
        if kind < 0.15:
            return [commands.encode_enqueue(name, [b"m"] * 3)]
        if kind < 0.3:
            return [queuecommands.encode_lease(name, 300, 3, self.random.choice((0, 100)), b"name")]
        if kind < 0.45:
            return [self.ack_of_several()]
        if kind < 0.5:  # a stale receipt at its end undoes the transaction
            return [commands.encode_execute([self.ack_of_several(), self.ack()])]
        return super().commands()


def new_machine(version=STATE_VERSION, is_shard=False, **limits):
    wire = WireConfig(message_bytes_max=400, result_bytes_max=1_200)
    machine = shardcase.new_shard(int(is_shard), wire=wire, served_per_entry_max=1, **limits)
    if is_shard:  # one of the queues is on another shard
        shardcase.move(machine, shardcase.new_shard(2, wire=wire), QUEUES[1])
    machine.state_version = version
    return machine


class SameResults(unittest.TestCase):
    def setUp(self):
        self.taken = Counter()  # how often each short path was taken
        perform, ack_and_lease = lightrequests.perform, lightrequests.ack_and_lease
        acknowledge = Deliveries.acknowledge_simple

        def counted_perform(state, body):
            done = perform(state, body)
            if done:
                pieces = commands.split_commands(body, requests.REQUEST_HEAD_BYTES)
                self.taken[Operation(pieces[-1][0]), len(pieces) > 1] += 1
                self.taken["wait"] += done[0] == lightrequests.WAITS
            return done

        def counted_ack_and_lease(state, body):
            done = ack_and_lease(state, body)
            self.taken["ack and lease"] += done is not None
            return done

        def counted_acknowledge(*arguments):
            is_done = acknowledge(*arguments)
            self.taken["simple ack"] += is_done
            return is_done

        self.enterContext(mock.patch.object(lightrequests, "perform", counted_perform))
        self.enterContext(mock.patch.object(lightrequests, "ack_and_lease", counted_ack_and_lease))
        self.enterContext(mock.patch.object(Deliveries, "acknowledge_simple", counted_acknowledge))

    def compare(self, **options):
        for seed in range(runs(2, 30)):
            short, usual = new_machine(**options), general(new_machine(**options))
            traffic = Traffic(seed, short)
            for _ in range(250):
                payload = traffic.payload()
                self.assertEqual(apply(short, payload), apply(usual, payload))
                self.assertEqual(state_of(short), state_of(usual))
            self.assertEqual(list(encode_state(short)), list(encode_state(usual)))

    def test_default_limits(self):
        self.compare()
        alone = (Operation.ENQUEUE, Operation.SEND, Operation.ACK, Operation.ACK_WITH)
        paths = ["wait", "simple ack", "ack and lease"]
        paths += [(operation, False) for operation in (*alone, Operation.TRANSACT)]
        for lease in (Operation.LEASE, Operation.LEASE_WITH):
            paths += [(lease, False), (lease, True)]
        for path in paths:
            self.assertGreater(self.taken[path], 10, path)

    def test_tight_limits(self):
        self.compare(**TIGHT_LIMITS)

    def test_shard(self):
        self.compare(is_shard=True)
        self.assertGreater(self.taken[Operation.LEASE, True], 10)

    def test_older_state_versions(self):
        for version in (2, 3, STATE_VERSION - 1):
            with self.subTest(version):
                self.compare(version=version)


def completed_by_queue(machine):
    return {name: queue.done for name, queue in machine.executor.queues.by_name.items()}


class ManyReceipts(unittest.TestCase):
    def test_receipts_that_are_acknowledged_together_have_their_usual_effect(self):
        self.enterContext(mock.patch.object(queueoperations, "_TOGETHER_MIN", 2))
        outcomes = Counter()
        acknowledge = Deliveries.acknowledge_together

        def only_on_the_short_path(deliveries, receipts):
            if deliveries is not short.executor.deliveries:
                return False
            is_done = acknowledge(deliveries, receipts)
            outcomes[is_done] += 1
            return is_done

        self.enterContext(
            mock.patch.object(Deliveries, "acknowledge_together", only_on_the_short_path)
        )
        for seed in range(runs(4, 60)):
            short, usual = (new_machine(is_shard=seed % 4 == 3) for _ in range(2))
            traffic = BatchTraffic(seed, short)
            for _ in range(250):
                payload = traffic.payload()
                self.assertEqual(apply(short, payload), apply(usual, payload))
                self.assertEqual(state_of(short), state_of(usual))
                self.assertEqual(completed_by_queue(short), completed_by_queue(usual))
            self.assertEqual(list(encode_state(short)), list(encode_state(usual)))
        self.assertGreater(min(outcomes[True], outcomes[False]), 30)


class Work(unittest.TestCase):
    def test_an_entry_of_many_light_requests_is_finished_outside_the_loop(self):
        machine = shardcase.new_shard(0)
        shardcase.do(machine, commands.encode_enqueue(b"q", [b"m"] * 1_000))
        shardcase.do(machine, commands.encode_size(b"q"), session=SESSIONS[0])
        lease = queuecommands.encode_lease(b"q", 1_000, 10)
        bodies = [requests.encode_request(SESSIONS[0], n + 1, n, [lease]) for n in range(1, 101)]
        payload = commands.encode_batch(0, bodies)
        entry = encode_entry(machine.applied_index + 1, 1, EntryKind.BATCH, payload)

        self.assertIsNone(machine.apply(entry, 20_000))
        self.assertEqual(len(machine.executor.leases.by_delivery), 70)
        machine.go_on()
        self.assertEqual(len(machine.apply(entry, 20_000).replies), 100)
        self.assertEqual(len(machine.executor.leases.by_delivery), 1_000)

    def test_the_leader_counts_a_lease_that_follows_an_ack(self):
        machine = shardcase.new_shard(0)
        shardcase.do(machine, commands.encode_enqueue(b"q", [b"m"] * 1_000))
        pieces = [queuecommands.encode_ack([(1, 1)]), queuecommands.encode_lease(b"q", 1, 1_000)]
        body = requests.encode_request(SESSIONS[0], 1, 0, pieces)
        self.assertGreater(cost.guess(body, machine.executor), 100_000)

    def test_only_a_whole_lease_after_an_ack_is_recognized(self):
        ack, lease = queuecommands.encode_ack([(1, 1)]), queuecommands.encode_lease(b"q", 1)

        def is_recognized(*pieces):
            return cost.is_ack_and_lease(requests.encode_request(SESSIONS[0], 1, 0, list(pieces)))

        self.assertTrue(is_recognized(ack, lease))
        configure = queuecommands.encode_configure(b"q", {Setting.TTL_MS: 1})
        self.assertFalse(is_recognized(ack, configure))
        self.assertFalse(is_recognized(ack, lease + configure))
        for size in range(7):  # it ends before the end of its count
            self.assertFalse(is_recognized(ack, size.to_bytes(4) + lease[4 : 4 + size]))


if __name__ == "__main__":
    unittest.main()
