"""A shard's leader reports the room of all voters, and limits any PACK to what they can make."""

from raftnet.wire import commands, moves, requests, shards
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.moves import Reason
from raftnet.wire.shards import ALL_SLOTS
from tests.machine.sharding.shardcase import NO_LIMIT, THREE_SHARDS
from tests.node.capacity.test_memory import LARGE, MemoryCase

MB = 1_000_000


class MovesTest(MemoryCase):
    limit = 10 * MB

    def setUp(self):
        super().setUp()
        self.execute(shards.encode_map_command(1, THREE_SHARDS))
        self.execute(commands.encode_enqueue(b"large", [bytes(MB)]))
        self.execute(commands.encode_enqueue(b"small", [bytes(MB // 5)]))

    def room(self):
        self.look()
        _, body = self.nodes.answer_to(
            self.leader, Kind.READ, requests.encode_read(False, moves.encode_sizes(0))
        )
        return moves.decode_sizes_result(requests.decode_read_reply(body)[2]).room

    def pack(self, count=0):
        ((_, payload),) = self.execute(moves.encode_pack(ALL_SLOTS, 2, count, NO_LIMIT))
        return moves.decode_packed(payload)

    def test_the_room_is_that_of_the_fullest_voter(self):
        self.use(20)
        self.use(60, self.others[0])
        self.assertEqual(self.room()[:2], (3 * MB // 2, MB))
        self.nodes.kill(self.others[0].begin.address)
        self.assertEqual(self.room()[:2], (3 * MB // 2, MB))

    def test_a_parcel_that_a_follower_cannot_make_is_not_packed(self):
        self.use(20)
        self.use(70, self.others[0])
        packed = self.pack()
        self.assertEqual(
            (packed.slots, [each[:2] for each in packed.obstacles]), (0, [(Reason.SIZE, b"large")])
        )
        self.use(60, self.others[0])
        self.assertEqual(self.pack().slots, ALL_SLOTS)
        self.look()
        self.assertEqual(len({node.state.machine.digest for node in self.founded}), 1)

    def test_a_full_shard_gives_away_what_fits_its_reserve(self):
        self.use(105)
        self.assert_full(commands.encode_enqueue(b"small", [LARGE]))
        self.assertEqual(self.pack(1_024).slots.bit_count(), 1_023)
        self.assertEqual(list(self.leader.state.machine.executor.queues.by_name), [b"large"])

    def test_a_command_beside_a_pack_is_not_changed(self):
        self.use(70)
        body = b"\xff" * 8
        results = self.execute(
            moves.encode_pack(ALL_SLOTS, 2, 0, NO_LIMIT), commands.encode_enqueue(b"q", [body])
        )
        self.assertEqual([status for status, _ in results], [Status.LIMIT, Status.OK])
        self.assertEqual(
            list(self.leader.state.machine.executor.queues.by_name[b"q"].messages), [body]
        )

    def test_the_room_on_a_disk_ends_before_its_warning(self):
        self.nodes.config.snapshot.small_state_bytes = 0
        for node in self.founded:
            node.state.disk_free_bytes = 1_000 * MB
        self.others[0].state.disk_free_bytes = 12 * MB
        room = self.room().disk
        self.assertGreater(room, MB // 2)
        self.execute(commands.encode_enqueue(b"q", [bytes(room - 1_000)]))
        for copies, is_warned in ((3, False), (6, True)):
            self.others[0].state.disk_free_bytes = 12 * MB - copies * room
            self.assertLess(self.room().disk, 2_000)
            self.assertEqual(bool(self.leader.state.disk_note), is_warned)
