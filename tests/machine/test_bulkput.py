"""A request of puts is executed in one loop, with the same state and replies, bit for bit."""

import random
import struct
import unittest
from unittest import mock

from raftnet.config import MachineConfig, WireConfig
from raftnet.machine.containers import shardeddict
from raftnet.machine.contents.message import U64_MAX
from raftnet.machine.machine import Machine
from raftnet.machine.operations import kvoperations
from raftnet.machine.snapshot import keysections
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.wire import commands, requests
from raftnet.wire.kvcommands import (
    Condition,
    ConditionKind,
    encode_kv_delete,
    encode_kv_list,
    encode_kv_put,
)
from raftnet.wire.operations import STATE_VERSION
from tests.machine.driver import A, B, MachineCase, state_of
from tests.machine.test_machine import apply
from tests.thorough import runs

CONFIG = MachineConfig(keys_max=30, ttl_ms_max=1_000, expiries_per_entry_max=2)
WIRE = WireConfig(message_bytes_max=10, result_bytes_max=100)
KEYS = [b"k%d" % number for number in range(34)] + [b"\0", b"n" * 255]


class History:
    """Random requests: most have only plain puts, some of them for the same key."""

    def __init__(self, seed):
        self.random = random.Random(seed)
        self.now_ms = 0

    def command(self):
        choose = self.random.choice
        key = choose(KEYS[: choose((3, 20, None))])
        if self.random.random() < 0.95:
            return encode_kv_put(key, b"v" * choose((0, 1, 5, 10)), choose((0, 0, 1, 30, 1_000)))
        return choose(
            (
                encode_kv_put(key, b"v" * 11),
                encode_kv_put(key, b"v", 1_001),
                encode_kv_delete(key),
                encode_kv_put(key, b"v", 0, Condition(ConditionKind.ABSENT)),
                encode_kv_list(),
                commands.encode_close(),
            )
        )

    def payload(self, machine):
        choose = self.random.choice
        self.now_ms += choose((0, 0, 1, 5, 40))
        bodies = []
        for session in self.random.sample((A, B, requests.NO_SESSION), choose((1, 2))):
            first = (machine.last_sequence(session) or 0) + 1
            body = bytearray(
                requests.encode_request(
                    session, first, first - 1, [self.command() for _ in range(choose((2, 3, 9)))]
                )
            )
            if self.random.random() < 0.1:
                body[self.random.randrange(32, len(body))] = choose((0, 1, 2, 255))
            bodies.append(bytes(body))
        return commands.encode_batch(self.now_ms, bodies)


def twins(state_version=STATE_VERSION):
    one, two = Machine(CONFIG, WIRE), Machine(CONFIG, WIRE)
    one.state_version = two.state_version = state_version
    return one, two


def keys_of(machine):
    """Return what `state_of` leaves out: the structures that follow from the keys."""
    kv = machine.executor.kv
    return list(kv.plain_names), len(kv.plain_names), len(kv.by_key), list(kv._deadlines)


def reloaded(machine, config=CONFIG):
    loader = StateLoader(config, WIRE)
    for piece in encode_state(machine):
        loader.feed(piece)
    return loader.finish()


class SameTest(unittest.TestCase):
    def setUp(self):
        self.tries = []  # for each request of puts: whether it was executed in one loop

    def tell(self, one, two, payload):
        """The second machine executes one command after the other."""
        put_all = kvoperations.put_all

        def noted(*arguments):
            versions = put_all(*arguments)
            self.tries.append(versions is not None)
            return versions

        with mock.patch.object(kvoperations, "put_all", noted):
            applied = apply(one, payload)
        with mock.patch.object(kvoperations, "put_all", lambda *arguments: None):
            self.assertEqual(applied, apply(two, payload), payload)  # with the changes
        self.assertEqual((state_of(one), keys_of(one)), (state_of(two), keys_of(two)), payload)

    def test_random_histories_in_every_state_version(self):
        self.enterContext(mock.patch.object(shardeddict, "ONE_SHARD_MAX", 8))
        seeds = runs(STATE_VERSION, 6 * STATE_VERSION)
        for seed in range(seeds):
            (one, two), history = twins(1 + seed % STATE_VERSION), History(seed)
            for step in range(150):
                self.tell(one, two, history.payload(one))
                if step % 50 == 25:
                    one = reloaded(one)
            self.assertEqual(list(encode_state(one)), list(encode_state(two)), seed)
        self.assertGreater(min(map(self.tries.count, (True, False))), 25 * seeds)

    def test_every_cut_and_every_byte_of_a_request(self):
        body = requests.encode_request(
            requests.NO_SESSION,
            1,
            0,
            [encode_kv_put(b"a", b"12"), encode_kv_put(b"b", b"", 5), encode_kv_put(b"a", b"3")],
        )
        bodies = [(body + bytes(25))[:size] for size in range(len(body) + 25)]
        bodies += [
            body[:at] + bytes(((body[at] + step) % 256,)) + body[at + 1 :]
            for at in range(len(body))
            for step in (-1, 1)
        ]
        bodies.append(
            requests.encode_request(
                requests.NO_SESSION,
                1,
                0,
                [encode_kv_put(b"a", b""), struct.pack(">IBB13x", 15, body[40], 0)],
            )
        )  # no key
        for each in bodies:
            self.tell(*twins(), commands.encode_batch(1, [each]))
        self.assertIn(True, self.tries)

    def test_at_the_end_of_time_a_key_expires_at_once(self):
        self.tell(
            *twins(),
            commands.encode_batch(
                U64_MAX,
                [
                    requests.encode_request(
                        requests.NO_SESSION, 1, 0, [encode_kv_put(b"a", b"", 1)] * 2
                    )
                ],
            ),
        )


class OneLoopTest(MachineCase):
    def test_keys_with_a_time_to_live_do_not_prevent_it(self):
        self.do(encode_kv_put(b"lock", b"", 1_000))
        with mock.patch.object(self.machine.executor, "perform") as perform:
            self.do(
                encode_kv_put(b"a", b""), encode_kv_put(b"lock", b""), encode_kv_put(b"b", b"", 70)
            )
        self.assertEqual((perform.call_count, self.machine.executor.kv.earliest_ms()), (0, 70))

    def test_many_keys_keep_their_layout_in_a_snapshot_and_are_loaded(self):
        puts = [(b"k%04d" % number, bytes(number % 9), number % 3 * 50) for number in range(700)]
        self.do(*[encode_kv_put(*put) for put in puts])
        self.assertEqual(
            list(keysections.key_items(self.machine)),
            [
                b"\5" + key + struct.pack(">QQI", version, ttl_ms, len(value)) + value
                for version, (key, value, ttl_ms) in enumerate(puts, 1)
            ],
        )
        loaded = reloaded(self.machine, MachineConfig())
        self.assertEqual(
            (state_of(loaded), keys_of(loaded)), (state_of(self.machine), keys_of(self.machine))
        )


if __name__ == "__main__":
    unittest.main()
