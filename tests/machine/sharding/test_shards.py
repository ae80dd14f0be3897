"""MAP, PACK, CHUNK and DROP, and the requests that meet a move."""

import random
import unittest
from unittest import mock
from zlib import crc32

from raftnet.errors import ErrorCode
from raftnet.machine.sharding.table import Parcel
from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import (
    commands,
    kvcommands,
    listings,
    moves,
    queuecommands,
    queueresults,
    shards,
    tokens,
    topics,
)
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.moves import INSTALLED, Reason
from raftnet.wire.shards import CHUNK_BYTES
from raftnet.wire.slots import slot_of, slot_session
from tests.machine.driver import contents_of
from tests.machine.sharding.shardcase import (
    THREE_SHARDS,
    ask,
    deliver,
    do,
    join,
    move,
    new_shard,
    pack,
    payload_of,
    reloaded,
    send_chunk,
)
from tests.thorough import runs

SESSION = b"s" * 16


def enqueue(machine, queue, *bodies):
    return commands.decode_enqueue_result(
        payload_of(machine, commands.encode_enqueue(queue, list(bodies)))
    )


def lease(machine, queue):
    return queueresults.decode_lease_result(
        payload_of(machine, queuecommands.encode_lease(queue, 60_000))
    )[0]


def bodies_of(machine, queue):
    return [
        body
        for _, body in commands.decode_messages(
            payload_of(machine, commands.encode_peek(queue, 99))
        )
    ]


class WaitingTest(unittest.TestCase):
    def test_a_waiting_message_is_still_waiting_after_a_move(self):
        source, target = new_shard(1), new_shard(2, time_ms=9_000)
        enqueue(source, b"q", b"a")
        payload_of(source, queuecommands.encode_release([lease(source, b"q")[:2]], 5_000))
        move(source, target, b"q")
        page = listings.decode_page(
            payload_of(
                target, listings.encode_list_messages(listings.Query(b"q", listings.State.WAITING))
            )
        )
        self.assertEqual((len(page.messages), page.waiting), (1, 1))


class ShardsCase(unittest.TestCase):
    def setUp(self):
        self.one, self.two, self.three = (new_shard(number, 1_000) for number in (1, 2, 3))


class MapTest(ShardsCase):
    def test_a_cluster_with_names_can_only_become_shard_1(self):
        machine = new_shard(0)
        enqueue(machine, b"q", b"m")
        self.assertEqual(do(machine, shards.encode_map_command(2, THREE_SHARDS))[0], Status.IN_USE)
        join(machine, 1)
        self.assertEqual(bodies_of(machine, b"q"), [b"m"])

    def test_a_map_neither_gives_nor_takes_a_slot(self):
        rows = THREE_SHARDS.with_rows([(5, 2, 9), (6, 3, 9)])
        for machine in (self.one, self.two):
            owned = machine.shards.owned
            payload_of(machine, shards.encode_map_command(machine.shards.number, rows))
            self.assertEqual(machine.shards.owned, owned)
        self.assertEqual(self.two.shards.map.owners[5:7], b"\1\3")

    def test_a_map_for_another_shard_or_store_is_refused(self):
        for number, given in ((3, THREE_SHARDS), (2, THREE_SHARDS._replace(store_id=bytes(16)))):
            status, _ = do(self.two, shards.encode_map_command(number, given))
            self.assertEqual(status, Status.LIMIT)

    def test_a_copy_of_the_role_send_needs_state_version_7(self):
        copy = tokens.encode_token_copy(1, [], [tokens.TokenRow("a", 1 << 32, Role.SEND, b"", 0)])
        for version, status, names in ((6, Status.MALFORMED, []), (7, Status.OK, ["a"])):
            self.two.state_version = version
            self.assertEqual(do(self.two, copy), (status, b""))
            self.assertEqual(list(self.two.executor.tokens.by_name), names)

    def test_a_revoked_token_never_returns(self):
        row = tokens.TokenRow("shop", 1 << 32, 2, b"", 0)
        for revoked, rows, names in (([], [row], ["shop"]), ([row.id], [], []), ([], [row], [])):
            payload_of(self.two, tokens.encode_token_copy(1, revoked, rows))
            self.assertEqual(list(self.two.executor.tokens.by_name), names)


class PackTest(ShardsCase):
    def reasons(self, machine, names, **options):
        before = contents_of(machine)
        packed = pack(machine, names, 2, **options)
        self.assertEqual((packed.slots, contents_of(machine)), (0, before))
        return [obstacle[:3] for obstacle in packed.obstacles]

    def test_obstacles(self):
        payload_of(self.one, topics.encode_subscribe(b"q", b"t"))
        self.assertEqual(self.reasons(self.one, [b"q"]), [(Reason.LINK, b"q", b"t")])
        for key in (b"k/small", b"k.dead"):
            payload_of(self.one, kvcommands.encode_kv_put(key, bytes(20 - len(key)) * 50))
        self.assertEqual(
            self.reasons(self.one, [b"k"], limit=1_000), [(Reason.SIZE, b"k.dead", b"")]
        )
        self.assertEqual(
            pack(self.one, [b"q", b"t", b"k", b"x"], 2, count=4, limit=1_000).slots,
            1 << slot_of(b"x"),
        )
        self.assertEqual(self.reasons(self.one, [b"y"]), [(Reason.PARCEL, b"", b"")])

    def test_a_lease_from_before_the_sharding_stays_on_shard_1(self):
        machine = new_shard(0)
        enqueue(machine, b"q", b"m")
        leased = lease(machine, b"q")
        join(machine, 1)
        self.assertEqual(self.reasons(machine, [b"q"]), [(Reason.OLD_LEASE, b"q", b"")])
        payload_of(machine, queuecommands.encode_ack([leased[:2]]))
        move(machine, self.two, b"q")


class ChunkTest(ShardsCase):
    def test_chunks_of_two_sources_in_any_order_and_through_snapshots(self):
        move(self.one, self.two, b"b")
        big = [bytes((number,)) * (CHUNK_BYTES // 2) for number in range(5)]
        for source, name in ((self.one, b"a"), (self.two, b"b")):
            enqueue(source, name, *big)
            pack(source, [name], 3)
        parcels = [reloaded(source).shards.parcel for source in (self.one, self.two)]
        for number, following in (
            (1, 0),
            (0, 1),
            (0, 1),
            (2, 1),
            (1, 2),
            (2, INSTALLED),
            (0, INSTALLED),
        ):
            for parcel in parcels:
                self.assertEqual(send_chunk(parcel, self.three, number), following)
                self.three = reloaded(self.three)
        self.assertEqual([bodies_of(self.three, name) for name in (b"a", b"b")], [big, big])

    def test_late_steps_of_an_earlier_move_do_nothing(self):
        enqueue(self.one, b"q", b"m")
        old = move(self.one, self.two, b"q")
        move(self.two, self.one, b"q")
        pack(self.one, [b"q"], 2)
        self.assertEqual(send_chunk(old, self.two), INSTALLED)
        self.assertFalse(self.two.shards.owns(b"q"))
        self.assertEqual(do(self.one, moves.encode_drop(old.label))[0], Status.EMPTY)
        deliver(self.one, self.two)
        self.assertEqual(bodies_of(self.two, b"q"), [b"m"])

    def test_an_install_may_exceed_the_totals(self):
        one, two = (new_shard(number, keys_max=2) for number in (1, 2))
        for name in (b"a", b"b"):
            for key in (name, name + b"/x"):
                payload_of(one, kvcommands.encode_kv_put(key, b"v"))
            move(one, two, name)
        self.assertEqual(len(reloaded(two).executor.kv.by_key), 4)

    def test_a_damaged_parcel_is_refused_or_gives_a_valid_state(self):
        enqueue(self.one, b"q", b"1", b"2")
        lease(self.one, b"q")
        payload_of(self.one, kvcommands.encode_kv_put(b"q/k", b"v", 500))
        ask(
            self.one,
            queuecommands.encode_lease(b"q", 9),
            session=slot_session(slot_of(b"q"), bytes(10)),
        )
        pack(self.one, [b"q"], 2)
        (label, (data,)), chance, refused = self.one.shards.parcel, random.Random(1), 0
        for _ in range(count := runs(100, 3_000)):
            at, target = chance.randrange(len(data)), new_shard(2, 50)
            changed = data[:at] + bytes((data[at] ^ 1 << chance.randrange(8),)) + data[at + 1 :]
            status, _ = do(
                target, moves.encode_chunk(label._replace(checksum=crc32(changed)), 0, changed)
            )
            refused += status == Status.LIMIT
            self.assertEqual(target.shards.owns(b"q"), status == Status.OK)
            self.assertEqual(list(encode_state(reloaded(target))), list(encode_state(target)))
        self.assertGreater(refused, count // 4)
        with self.assertRaisesRegex(AssertionError, "damaged"):
            send_chunk(Parcel(label, [data[:-1] + b"x"]), self.two)

    def test_messages_with_the_same_id_meet_in_one_dead_letter_queue(self):
        move(self.one, self.two, b"b")
        self.assertEqual(
            [enqueue(self.one, b"a", b"of a"), enqueue(self.two, b"b", b"of b")], [1, 1]
        )
        move(self.two, self.one, b"b")
        for name in (b"a", b"b"):
            payload_of(
                self.one,
                queuecommands.encode_configure(
                    name, {queuecommands.Setting.DEAD_LETTER: b"failed"}
                ),
            )
            payload_of(self.one, queuecommands.encode_reject([lease(self.one, name)[:2]]))
        found = commands.decode_messages(
            payload_of(reloaded(self.one), commands.encode_peek(b"failed", 9))
        )
        self.assertEqual(found, [(1, b"of a"), (mock.ANY, b"of b")])
        self.assertNotEqual(found[1][0], 1)


class SessionsTest(ShardsCase):
    def test_a_shard_session_keeps_its_replies_and_its_refusals(self):
        command = commands.encode_enqueue(b"q", [b"m"])
        done = ask(self.one, command, session=SESSION)
        move(self.one, self.two, b"q")
        self.assertEqual(ask(self.one, command, session=SESSION), done)
        status, text = do(self.one, command, session=SESSION, first=2)
        self.assertEqual(status, Status.MOVED)
        self.assertIn(b"shard 2 (host2:5001)", text)
        move(self.two, self.one, b"q")
        self.assertEqual(do(self.one, command, session=SESSION, first=2), (status, text))
        self.assertEqual(bodies_of(self.one, b"q"), [b"m"])

    def test_a_slot_session_moves(self):
        command, session = (
            commands.encode_enqueue(b"q", [b"m"]),
            slot_session(slot_of(b"q"), bytes(10)),
        )
        done = ask(self.one, command, session=session)
        move(self.one, self.two, b"q")
        for first in (1, 2):
            self.assertEqual(
                ask(self.one, command, session=session, first=first).refusal[0], ErrorCode.MOVED
            )
        self.assertEqual(ask(self.two, command, session=session), done)
        ask(self.two, command, session=session, first=2)
        self.assertEqual(bodies_of(self.two, b"q"), [b"m", b"m"])

    def test_nothing_of_a_request_with_a_foreign_name_is_done(self):
        move(self.one, self.two, b"there")
        reply = ask(
            self.one, *(commands.encode_enqueue(name, [b"m"]) for name in (b"here", b"there"))
        )
        self.assertEqual([status for status, _ in reply.results], [Status.MOVED] * 2)
        self.assertEqual(self.one.executor.queues.by_name, {})


if __name__ == "__main__":
    unittest.main()
