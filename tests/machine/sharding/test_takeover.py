"""A shard whose map lists another one as lost, and TAKE_OVER."""

from raftnet.wire import commands, kvcommands, moves, shards, tokens, topics
from raftnet.wire.auth import Role
from raftnet.wire.commands import Status
from raftnet.wire.shards import CHUNK_BYTES, LOST_ID, Takeover
from raftnet.wire.slots import COUNTER_MASK, slot_of
from tests.machine.driver import contents_of
from tests.machine.sharding.shardcase import (
    THREE_SHARDS,
    deliver,
    do,
    move,
    pack,
    payload_of,
    reloaded,
    send_chunk,
)
from tests.machine.sharding.test_shards import ShardsCase, bodies_of, enqueue, lease

JUMP = 10**13


def without(*numbers, shard_map=THREE_SHARDS):
    """Return the next version of a map, in which these shards are lost."""
    return shard_map._replace(
        version=shard_map.version + 1,
        shards=tuple(
            shard._replace(cluster_id=LOST_ID, is_removed=True) if number in numbers else shard
            for number, shard in enumerate(shard_map.shards, 1)
        ),
    )


def tell(machine, shard_map):
    return do(machine, shards.encode_map_command(machine.shards.number, shard_map))[0]


def take_over(machine, *names, counter=JUMP, epoch=9):
    """Return the command for the machine as it is now."""
    table = machine.shards
    return shards.encode_take_over(
        Takeover(
            counter,
            table.parcel.label.entry if table.parcel else 0,
            table.map,
            tuple((slot, epoch) for slot in sorted(map(slot_of, names))),
        )
    )


class FenceTest(ShardsCase):
    def test_the_rest_of_a_lost_shards_parcel_is_refused(self):
        enqueue(self.one, b"q", bytes(CHUNK_BYTES))
        pack(self.one, [b"q"], 2)
        parcel = self.one.shards.parcel
        self.assertEqual(send_chunk(parcel, self.two), 1)
        tell(self.two, without(1))
        self.assertEqual(self.two.shards.incoming, {})
        for machine in (self.two, reloaded(self.two)):
            for number, chunk in enumerate(parcel.chunks):
                self.assertEqual(
                    do(machine, moves.encode_chunk(parcel.label, number, chunk))[0], Status.LIMIT
                )
            self.assertEqual(machine.shards.owned, 0)

    def test_a_map_that_lacks_the_loss_is_refused_whatever_its_version(self):
        tell(self.two, without(1))
        before = self.two.shards.map
        for other in (THREE_SHARDS, without(3)):
            self.assertEqual(
                tell(self.two, other._replace(version=99).with_rows([(5, 1, 7)])), Status.LIMIT
            )
        self.assertEqual(self.two.shards.map, before)

    def test_state_version_4_refuses_neither(self):
        self.two.state_version = self.one.state_version = 4
        tell(self.two, without(3, 1))
        enqueue(self.one, b"q", b"m")
        move(self.one, self.two, b"q")
        self.assertEqual(tell(self.two, THREE_SHARDS), Status.OK)

    def test_only_the_lowest_survivor_takes_over_the_tokens(self):
        for machine in (self.two, self.three):
            tell(machine, without(1))
        create = tokens.encode_token_put("new", Role.READ, b"", 0, 1)
        machines = reloaded(self.two), self.two, self.three
        self.assertEqual(
            [do(each, create)[0] for each in machines], [Status.OK, Status.OK, Status.MOVED]
        )

    def test_a_client_forgets_what_a_lost_shard_has_told_it(self):
        def view(number, shard_map):
            return shards.View(0, number, 0, 0, False, False, shard_map, None)

        stray, survivor = THREE_SHARDS.with_rows([(5, 3, 8)]), without(3).with_rows([(5, 2, 2)])
        self.assertEqual(stray.learned(view(1, survivor)), survivor)
        self.assertEqual(survivor.learned(view(3, stray)), survivor)
        moved = THREE_SHARDS.with_rows([(6, 2, 1)])  # by a shard that has not been told yet
        self.assertEqual(survivor.learned(view(1, moved)), survivor.with_rows([(6, 2, 1)]))


class TakeOverTest(ShardsCase):
    def test_a_slot_starts_empty_with_higher_numbers(self):
        tell(self.two, without(1))
        self.assertEqual(
            shards.decode_take_over_result(payload_of(self.two, take_over(self.two, b"q"))), JUMP
        )
        for machine in (reloaded(self.two), self.two):
            self.assertEqual(enqueue(machine, b"q", b"m"), JUMP)
            self.assertEqual(lease(machine, b"q").delivery & COUNTER_MASK, JUMP)
            self.assertEqual(
                int.from_bytes(payload_of(machine, kvcommands.encode_kv_put(b"q", b"v"))), JUMP
            )

    def test_counters_never_fall(self):
        tell(self.two, without(1))
        payload_of(self.two, take_over(self.two, b"q"))
        self.assertEqual(
            shards.decode_take_over_result(payload_of(self.two, take_over(self.two, counter=5))),
            JUMP,
        )
        self.assertEqual(enqueue(self.two, b"q", b"m"), JUMP)

    def test_a_late_copy_does_not_take_a_slot_that_has_moved_on(self):
        for machine in (self.two, self.three):
            tell(machine, without(1))
        late = take_over(self.two, b"q", epoch=99)
        payload_of(self.two, take_over(self.two, b"q"))
        move(self.two, self.three, b"q")
        self.assertEqual(do(self.two, late)[0], Status.EMPTY)
        self.assertEqual((self.two.shards.owns(b"q"), self.three.shards.owns(b"q")), (False, True))

    def test_what_is_refused_changes_nothing(self):
        self.assertEqual(do(self.two, take_over(self.two, b"q"))[0], Status.LIMIT)  # none is lost
        tell(self.one, without(3))
        pack(self.one, [b"q"], 2)
        before = self.one.shards.map
        for command in (
            take_over(self.one, b"q"),  # the parcel's target is not lost
            shards.encode_take_over(Takeover(COUNTER_MASK, 0, before)),
            shards.encode_take_over(Takeover(JUMP, 0, before, ((slot_of(b"q"), 1),))),
            shards.encode_take_over(Takeover(JUMP, 0, before, ((slot_of(b"r"), 9),))),
        ):
            self.assertEqual(do(self.one, command)[0], Status.LIMIT)
        self.assertEqual((self.one.shards.map, enqueue(self.one, b"r", b"m")), (before, 1))

    def test_the_source_takes_back_its_parcel(self):
        enqueue(self.one, b"q", b"leased", b"waiting")
        leased = lease(self.one, b"q")
        pack(self.one, [b"q"], 3)
        tell(self.one, without(3))
        payload_of(self.one, take_over(self.one, b"q"))
        self.assertIsNone(self.one.shards.parcel)
        self.assertEqual(bodies_of(self.one, b"q"), [b"waiting"])
        self.assertIn(leased.delivery, self.one.executor.leases.by_delivery)
        self.assertEqual(contents_of(reloaded(self.one)), contents_of(self.one))

    def test_it_leaves_out_the_slots_that_came_back_by_a_move(self):
        payload_of(self.one, topics.encode_subscribe(b"q", b"topic", True))
        enqueue(self.one, b"topic", b"old")
        pack(self.one, [b"q", b"topic"], 3)
        send_chunk(self.one.shards.parcel, self.three)  # and the DROP never comes
        payload_of(self.three, topics.encode_subscribe(b"q", b"topic", False))
        payload_of(self.three, commands.encode_dequeue(b"q"))
        enqueue(self.three, b"q", b"new")
        move(self.three, self.one, b"q")
        tell(self.one, without(3))
        payload_of(self.one, take_over(self.one, b"topic"))
        enqueue(self.one, b"topic", b"unsubscribed")
        self.assertEqual(
            (bodies_of(self.one, b"q"), bodies_of(self.one, b"topic")),
            ([b"new"], [b"unsubscribed"]),
        )
        self.assertEqual(contents_of(reloaded(self.one)), contents_of(self.one))

    def test_a_parcel_that_was_dropped_meanwhile_is_not_taken_back(self):
        pack(self.one, [b"q"], 3)
        tell(self.one, without(3))
        late = take_over(self.one, b"q")
        deliver(self.one, self.three)
        self.assertEqual((do(self.one, late)[0], self.one.shards.owns(b"q")), (Status.EMPTY, False))
