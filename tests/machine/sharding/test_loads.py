"""A parcel is never larger than SIZES says, and making or installing it needs no more memory."""

import random
import tempfile
import tracemalloc
import unittest

from raftnet.config import KIB, PagingConfig
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.sharding import parcels
from raftnet.shards.moveplans import group_of
from raftnet.wire import (
    commands,
    jobs,
    kvcommands,
    moves,
    queuecommands,
    schedules,
    topics,
)
from raftnet.wire.moves import Reason, Totals
from raftnet.wire.queuecommands import Setting
from raftnet.wire.shards import ALL_SLOTS, set_of
from raftnet.wire.slots import slot_of, slot_session
from tests.machine.driver import contents_of
from tests.machine.sharding.shardcase import (
    EMPTY_PARCEL_BYTES,
    NO_LIMIT,
    apply,
    ask,
    deliver,
    move,
    new_shard,
    pack,
    payload_of,
    reloaded,
    sizes_of,
)
from tests.thorough import runs

HOUR_MS = 3_600_000
ITEM_BYTES_MAX = 600  # by which an estimate may be too high for an item
FIXED_BYTES = 900 * KIB  # of memory, whatever is moved: a scratch machine, and a few pieces


class FileScratch:
    """Pages in a file, so that they take no memory."""

    directory = "scratch"

    def __init__(self, file):
        self._file = file

    def write(self, pieces):
        return [(self._file.seek(0, 2), self._file.write(piece)) for piece in pieces]

    def read(self, extent):
        self._file.seek(extent[0])
        return self._file.read(extent[1])

    def read_part(self, extent, start, size):
        return self.read((extent[0] + start, size))

    def run(self, work):
        work()

    def prefetch(self, extents):
        pass

    def wait(self):
        pass


class Filler:
    """Gives a machine `count` items of one kind, with texts of `text_bytes`."""

    def __init__(self, machine, seed, count, text_bytes):
        self.machine, self.count, self.text_bytes = machine, count, text_bytes
        self.random = random.Random(seed)
        self.body_bytes = self.random.choice((0, 10, 300))
        self.name = self.text()

    def text(self):
        return self.random.randbytes(self.text_bytes // 2).hex().encode()

    def body(self):
        return self.random.randbytes(self.body_bytes)

    def each(self, command):
        for _ in range(self.count):
            payload_of(self.machine, command())

    def send(self, **options):
        return jobs.encode_send(jobs.Send(self.name, [self.body()], **options))

    def lease_all(self):
        payload_of(
            self.machine, queuecommands.encode_lease(self.name, HOUR_MS, self.count, 0, self.text())
        )
        return [
            (lease.message.id, delivery)
            for delivery, lease in self.machine.executor.leases.by_delivery.items()
        ]

    def add_plain_messages(self):
        for _ in range(self.count):
            apply(self.machine, after_ms=1)
            payload_of(self.machine, self.send(priority=self.random.choice((0, 0, 7))))

    def add_queues(self):
        self.each(lambda: commands.encode_enqueue(self.text(), [self.body()]))

    def add_delays(self):
        self.each(lambda: self.send(delay_ms=HOUR_MS))

    def add_expiring_messages(self):
        self.each(lambda: self.send(ttl_ms=HOUR_MS))

    def add_groups(self):
        first = self.text()
        self.each(lambda: self.send(group=self.random.choice((first, self.text()))))

    def add_leases(self):
        self.each(self.send)
        self.lease_all()

    def add_dead_letters(self):
        payload_of(
            self.machine, queuecommands.encode_configure(self.name, {Setting.DELIVERY_LIMIT: 3})
        )
        self.each(self.send)
        for _ in range(3):
            ask(
                self.machine,
                *[
                    queuecommands.encode_nack([receipt], 0, self.text())
                    for receipt in self.lease_all()
                ],
            )

    def add_deduplication_ids(self):
        self.each(lambda: self.send(dedup_ids=[self.text()]))
        payload_of(self.machine, queuecommands.encode_purge(self.name, self.count))
        payload_of(
            self.machine,
            queuecommands.encode_configure(self.name, {Setting.DEDUP_WINDOW_MS: 1_000}),
        )

    def add_settings(self):
        self.each(
            lambda: queuecommands.encode_configure(self.text(), {Setting.DEAD_LETTER: self.name})
        )

    def add_subscriptions(self):
        names = [self.text() for _ in range(self.count // 20)]
        self.each(lambda: topics.encode_subscribe(self.text(), self.random.choice(names)))

    def add_schedules(self):
        self.each(
            lambda: schedules.encode_schedule(
                schedules.Schedule(
                    self.name, self.text(), b"0 3 * * *", b"UTC", self.text(), message=self.body()
                )
            )
        )

    def add_jobs_and_results(self):
        self.name = self.name[:200]
        self.each(lambda: self.send(keep_ms=HOUR_MS))
        for receipt in self.lease_all()[::2]:
            payload_of(self.machine, jobs.encode_ack_with(receipt, self.body()))

    def add_keys(self):
        self.each(lambda: kvcommands.encode_kv_put(self.text(), self.body(), HOUR_MS))

    def in_sessions(self, command):
        for number in range(self.count):
            ask(self.machine, command, session=slot_session(7, b"%010d" % number))

    def add_stored_replies(self):
        payload_of(self.machine, kvcommands.encode_kv_put(self.name, self.body()))
        self.in_sessions(kvcommands.encode_kv_get(self.name))

    def add_closed_sessions(self):
        self.in_sessions(commands.encode_close())

    def add_waits(self):
        self.in_sessions(queuecommands.encode_lease(self.name, HOUR_MS, 1, HOUR_MS))

    def add_replies_with_leases_of_another_slot(self):
        self.each(self.send)
        self.in_sessions(queuecommands.encode_lease(self.name, HOUR_MS))
        return 1 << 7


KINDS = [name for name in vars(Filler) if name.startswith("add_")]


def peak_bytes(work, *arguments):
    tracemalloc.start()
    try:
        work(*arguments)
        return tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def pack_slots(machine, slots, limit=NO_LIMIT, count=0):
    return moves.decode_packed(payload_of(machine, moves.encode_pack(slots, 2, count, limit)))


class LoadsTest(unittest.TestCase):
    def filled(self, kind, seed, count, text_bytes):
        machine = new_shard(1, time_ms=1)
        slots = getattr(Filler(machine, seed, count, text_bytes), kind)() or ALL_SLOTS
        return machine, slots, group_of(slots, 1, sizes_of(machine, slots).slots).load

    def paging(self, machine):
        file = self.enterContext(tempfile.TemporaryFile())
        config = PagingConfig(share_bytes=64 * KIB, page_bytes=16 * KIB, write_bytes=16 * KIB)
        return reloaded(machine, pager=Pager(config, FileScratch(file)))

    def test_a_parcel_is_never_larger_than_its_estimate_nor_far_smaller(self):
        for seed in range(runs(2, 4, longest=200)):
            text_bytes = (250, 8)[seed] if seed < 2 else random.Random(seed).randrange(8, 250)
            for kind in KINDS:
                with self.subTest(kind, seed=seed):
                    machine, slots, load = self.filled(kind, seed, 60, text_bytes)
                    (obstacle,) = pack_slots(machine, slots, load.size - 1).obstacles
                    self.assertEqual((obstacle.reason, obstacle.size), (Reason.SIZE, load.size))
                    size = pack_slots(machine, slots, load.size).size
                    self.assertLessEqual(size, load.data_size + EMPTY_PARCEL_BYTES)
                    self.assertLess(load.size, 1.1 * size + 60 * ITEM_BYTES_MAX)

    def test_the_estimates_cover_the_memory_of_both_shards(self):
        for kind in ["add_keys", "add_dead_letters", *KINDS][: runs(1, 2, longest=len(KINDS) + 2)]:
            with self.subTest(kind):
                source, slots, load = self.filled(kind, 2, runs(500, 2_000, longest=10_000), 8)
                target = new_shard(2)
                self.assertLess(peak_bytes(pack_slots, source, slots), 2 * load.size + FIXED_BYTES)
                self.assertLess(
                    peak_bytes(parcels.install, target, source.shards.parcel, slots),
                    2 * load.size + load.objects + FIXED_BYTES,
                )  # beside the chunks

    def test_a_backlog_is_in_memory_only_as_its_parcel(self):
        source, target = self.paging(new_shard(1)), self.paging(new_shard(2))
        chance = random.Random(1)
        bodies = [chance.randbytes(20_000) for _ in range(400)]
        for body in bodies:
            payload_of(source, commands.encode_enqueue(b"q", [body]))
        self.assertLess(peak_bytes(pack, source, [b"q"], 2), 10_000_000)
        deliver(source, target)
        installed = target.executor.queues.by_name[b"q"].messages
        self.assertEqual(set(map(type, installed)), {PagedBody})
        self.assertEqual(list(map(bytes, installed)), bodies)

    def test_paged_messages_with_a_time_to_live_get_the_clock_of_the_target(self):
        source = new_shard(1, time_ms=1)
        for number in range(300):
            payload_of(
                source,
                jobs.encode_send(jobs.Send(b"q", [b"%1000d" % number], ttl_ms=9_000 - number)),
            )
        plain, paged = new_shard(2, HOUR_MS), self.paging(new_shard(2, HOUR_MS))
        move(reloaded(source), plain, b"q")
        move(source, paged, b"q")
        self.assertLess(len(paged.executor.queues.by_name[b"q"].by_id), 5)
        for machine in (plain, paged):
            apply(machine, after_ms=8_850)
        self.assertEqual(paged.executor.queues.by_name[b"q"].held(), 150)
        self.assertEqual(sizes_of(paged), sizes_of(plain))
        self.assertEqual(contents_of(reloaded(paged)), contents_of(plain))

    def test_state_version_4_keeps_its_estimates(self):
        """The figures are those of the release with that version."""
        found = []
        for kind in KINDS:
            machine, slots, _ = self.filled(kind, 1, 20, 20)
            machine.state_version = 4
            found.append(sum(each.size for each in pack_slots(machine, slots, 0).obstacles))
        self.assertEqual(
            found,
            [
                340,
                2240,
                2100,
                2100,
                2100,
                2100,
                2200,
                900,
                2000,
                100,
                2000,
                2561,
                1200,
                2740,
                0,
                2100,
                2600,
            ],
        )

    def test_a_count_does_not_prefer_empty_slots(self):
        for version, count in ((4, 100), (5, 10)):
            machine = new_shard(1)
            machine.state_version = version
            for name in (
                name for number in range(9_000) if slot_of(name := b"%d" % number) == 1_013
            ):
                payload_of(machine, kvcommands.encode_kv_put(name, b""))
            payload_of(
                machine,
                kvcommands.encode_kv_put(
                    next(
                        name for number in range(9_000) if slot_of(name := b"%d" % number) == 1_020
                    ),
                    bytes(1_900),
                ),
            )
            self.assertEqual(pack_slots(machine, ALL_SLOTS, 2_100, 100).slots.bit_count(), count)

    def test_sizes_reports_links_and_totals(self):
        machine = new_shard(1, keys_max=5)
        ask(
            machine,
            topics.encode_subscribe(b"a", b"t"),
            kvcommands.encode_kv_put(b"k", b""),
            queuecommands.encode_configure(b"a", {Setting.DEAD_LETTER: b"b"}),
        )
        _, left, rows = sizes_of(machine)
        lowest = min(map(slot_of, (b"a", b"b", b"t")))
        self.assertEqual(
            {row.name: (row.group, row.load.totals) for row in rows},
            {
                b"a": (lowest, Totals(settings=1)),
                b"b": (lowest, Totals()),
                b"t": (lowest, Totals(subscriptions=1)),
                b"k": (slot_of(b"k"), Totals(keys=1)),
            },
        )
        self.assertEqual(left.keys, 4)

    def test_an_install_of_some_slots_cuts_their_links_with_the_others(self):
        source, target = new_shard(1), new_shard(2)
        ask(
            source,
            topics.encode_subscribe(b"a", b"t"),
            topics.encode_subscribe(b"b", b"t"),
            commands.encode_enqueue(b"t", [b"m"]),
        )
        pack(source, [b"a", b"b", b"t"], 2)
        slots = set_of(map(slot_of, (b"a", b"t")))
        parcels.install(target, source.shards.parcel, slots)
        self.assertEqual(target.shards.owned, slots)
        self.assertEqual(
            {
                name: (queue.held(), queue.subscribers)
                for name, queue in reloaded(target).executor.queues.by_name.items()
            },
            {b"a": (1, ()), b"t": (0, (b"a",))},
        )


if __name__ == "__main__":
    unittest.main()
