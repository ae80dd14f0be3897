"""Paging of bodies that leave out of order (groups, delays, retries), and compaction of pages."""

import gc
import random
import unittest
import weakref

from raftnet.config import KIB, WireConfig
from raftnet.errors import StorageError
from raftnet.machine.dismantle import dismantle
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.snapshot.state import StateLoader, encode_state
from raftnet.raft.entry import EntryKind, encode_entry
from raftnet.wire import commands, messagecommands, queuecommands, requests
from tests.machine.jobcase import send_command
from tests.machine.paging.test_paging import (
    BODY_BYTES,
    PAGE_BODIES,
    SHARE_BYTES,
    PagingCase,
    Scratch,
    bodies,
    bytes_in_memory,
    held_bodies,
    new_pager,
)
from tests.machine.snapshot.test_state import copy_of

HOUR_MS = 3_600_000
SMALL_PAGE_BODIES = 8
LARGE_PAGE_BYTES = 9 * SMALL_PAGE_BODIES * BODY_BYTES
FILLER_BYTES = SHARE_BYTES + 1


class HeldBackCase(PagingCase):
    def setUp(self):
        gc.disable()  # as on a node
        self.addCleanup(gc.enable)
        self.begin()

    def begin(self, **changes):
        super().begin(**{"page_bytes": LARGE_PAGE_BYTES - 1} | changes)
        self.fill_share()

    def drain(self, queue=b"q"):
        found = []
        while self.ready_count(queue):
            found += self.dequeue(100, queue)
        return found

    def ready_count(self, name):
        queue = self.machine.executor.queues.by_name.get(name)
        return queue and queue.ready()


class ReadTest(HeldBackCase):
    def fill_groups(self):
        """Fill 40 groups one after the other. Returns the bodies in the order of delivery."""
        for group in range(40):
            self.send(*bodies(16, 16 * group), group=b"%d" % group)
        return [bodies(1, 16 * group + turn)[0] for turn in range(16) for group in range(40)]

    def fill_delays(self):
        delays = random.Random(1).sample(range(1, 9_000), 640)
        self.do(
            *(
                send_command(body, delay_ms=delay_ms)
                for body, delay_ms in zip(bodies(640), delays, strict=True)
            )
        )
        return [body for _, body in sorted(zip(delays, bodies(640), strict=True))]

    def fill_retries(self):
        self.enqueue(b"q", *bodies(640))
        leased = self.lease(640)
        random.Random(1).shuffle(leased)
        self.do(
            *(
                queuecommands.encode_nack([one[:2]], delay_ms)
                for delay_ms, one in enumerate(leased, 1)
            )
        )
        return [one.message for one in leased]

    def test_bodies_stay_out_of_memory_and_each_page_is_loaded_at_most_twice(self):
        for fill in (self.fill_groups, self.fill_delays, self.fill_retries):
            with self.subTest(fill.__name__):
                self.begin()
                expected = fill()
                self.assertLess(bytes_in_memory(self.machine), FILLER_BYTES + 2 * LARGE_PAGE_BYTES)
                self.clock(9_000)
                self.assertEqual(self.drain(), expected)
                reads = self.scratch.reads()
                self.assertEqual(max(map(reads.count, reads)), 2)

    def test_groups_and_delays_get_small_pages_also_through_a_topic(self):
        self.subscribe(b"q")
        for options in ({"group": b"g"}, {"delay_ms": 5}):
            for name in (b"q", b"t"):
                self.scratch.written.clear()
                self.send(*bodies(2 * SMALL_PAGE_BODIES), queue=name, **options)
                self.assertEqual(
                    self.scratch.written,
                    [
                        b"".join(bodies(SMALL_PAGE_BODIES, first))
                        for first in (0, SMALL_PAGE_BODIES)
                    ],
                )

    def test_a_snapshot_with_groups_is_paged_while_it_is_loaded(self):
        self.start()
        self.send(*bodies(2_000), group=b"g")
        self.machine = copy_of(self.machine, new_pager(Scratch()))
        self.assertLess(bytes_in_memory(self.machine), 2_000 * BODY_BYTES // 4)
        self.assertEqual([bytes(body) for body in held_bodies(self.machine)], bodies(2_000))

    def test_a_body_that_is_read_alone_is_verified(self):
        self.fill_groups()
        held = [body for body in held_bodies(self.machine) if isinstance(body, PagedBody)]
        for body in held * 2:
            bytes(body)
        body, expected = held[0], bytes(held[0])
        self.assertEqual(self.scratch.events[-1][0], "part")

        def fail(_):
            raise StorageError("damaged")

        for part in (b"", expected[:-1], b"x" + expected[1:]):
            self.scratch.read_part = lambda *_, part=part: part
            self.scratch.read = lambda extent: extent.data
            self.assertEqual(bytes(body), expected)
            body.page.data, self.scratch.read = None, fail
            with self.assertRaisesRegex(StorageError, "damaged"):
                bytes(body)
        self.start()


class ShortQueueTest(PagingCase):
    def setUp(self):
        self.begin(share_bytes=64 * KIB, write_bytes=4 * KIB)
        self.fill_share(64 * KIB)

    def test_a_queue_that_is_consumed_at_once_writes_nothing_beside_a_backlog(self):
        for number in range(100):
            self.enqueue(b"q", *bodies(30, number))
            self.machine.compactor.look()
            self.assertEqual(self.dequeue(30), bodies(30, number))
        self.assertEqual((self.pager.is_paging, self.scratch.written), (True, []))

    def test_the_waiting_pages_of_all_queues_are_bounded(self):
        before = bytes_in_memory(self.machine)
        for number in range(200):
            self.enqueue(b"%d" % number, *bodies(PAGE_BODIES))
        self.assertLessEqual(bytes_in_memory(self.machine) - before, 5 * 4 * KIB)

    def test_an_idle_node_writes_the_waiting_pages(self):
        self.enqueue(b"q", *bodies(PAGE_BODIES))
        self.machine.compactor.look()
        self.machine.compactor.look()
        self.assertEqual(self.scratch.written, [b"".join(bodies(PAGE_BODIES))])


class CompactionTest(HeldBackCase):
    """Each `leave_` method sends eight bodies, of which only the first stays."""

    def leave_group(self, eight):
        self.send(eight[0], group=b"stuck")
        self.cancel(self.send(*eight[1:], group=b"other"))

    def leave_delay(self, eight):
        self.send(eight[0], delay_ms=HOUR_MS)
        self.cancel(self.send(*eight[1:], delay_ms=1))

    def leave_lease(self, eight):
        self.enqueue(b"q", *eight)
        first, *others = self.lease(8, lease_ms=HOUR_MS)
        self.ack(*others)
        return first

    def leave_retry(self, eight):
        self.nack(self.leave_lease(eight), HOUR_MS)

    def leave_priority(self, eight, **options):
        self.put(eight[0], **options)
        self.put(*eight[1:], priority=2)
        self.dequeue(7)

    def leave_middle_priority(self, eight):
        self.leave_priority(eight, priority=1)

    def leave_time_to_live(self, eight):
        self.leave_priority(eight, ttl_ms=HOUR_MS)

    def cancel(self, ids, queue=b"q"):
        self.do(
            *(
                messagecommands.encode_cancel_messages(queue, ids[start : start + 500])
                for start in range(0, len(ids), 500)
            )
        )

    def page_bytes(self):
        return sum(len(extent.data) for extent in self.scratch.live)

    def remaining(self):
        return sorted(bytes(body) for body in held_bodies(self.machine) if len(body) == BODY_BYTES)

    def make_sparse(self, count=1_600):
        """Leave an eighth of the bodies, with too little input for a sweep. Returns those."""
        ids = self.send(*bodies(count), group=b"g")
        self.cancel([number for at, number in enumerate(ids) if at % 8])
        return bodies(count)[::8]

    def test_the_space_of_pages_follows_the_remaining_bodies_and_not_the_traffic(self):
        for name in [name for name in dir(self) if name.startswith("leave_")]:
            with self.subTest(name):
                self.begin()
                for number in range(200):
                    getattr(self, name)(bodies(8, 8 * number))
                    self.assertLess(self.page_bytes(), 3 * number * BODY_BYTES + 10 * SHARE_BYTES)
                self.assertLess(sum(map(len, self.scratch.written)), 1.3 * 1_600 * BODY_BYTES)
                self.assertEqual(self.remaining(), bodies(1_600)[::8])

    def test_an_idle_node_compacts_and_then_rests(self):
        expected = self.make_sparse()
        self.machine.compactor.look()
        self.assertLessEqual(self.page_bytes(), 200 * BODY_BYTES)
        self.scratch.events.clear()
        self.machine.compactor.check()
        self.assertEqual((self.machine.compactor.sweep, self.scratch.events), (None, []))
        self.assertEqual(self.drain(), expected)

    def test_full_pages_are_not_moved(self):
        self.enqueue(b"full", *bodies(144))
        pages = [body.page for body in self.contents(b"full")]
        self.make_sparse()
        self.machine.compactor.look()
        self.assertEqual([body.page for body in self.contents(b"full")], pages)

    def test_an_entry_does_work_in_proportion_to_its_size(self):
        self.make_sparse()
        for _ in range(200):
            self.scratch.events.clear()
            self.fine(
                commands.encode_execute(
                    [commands.encode_enqueue(b"x", [bytes(1_000)]), commands.encode_dequeue(b"x")]
                )
            )
            self.assertLessEqual(len(self.scratch.reads()), 3)
        self.assertEqual(self.page_bytes(), 200 * BODY_BYTES)

    def test_an_entry_that_is_applied_in_the_background_compacts_there(self):
        self.make_sparse()
        request = requests.encode_request(
            requests.NO_SESSION, 1, 0, [commands.encode_enqueue(b"x", [bytes(90_000)])]
        )
        entry = encode_entry(
            self.machine.applied_index + 1, 1, EntryKind.BATCH, commands.encode_batch(0, [request])
        )
        self.scratch.events.clear()
        self.assertEqual((self.machine.apply(entry, 0), self.scratch.reads()), (None, []))
        self.machine.go_on()
        self.assertTrue(self.scratch.reads())
        self.machine.apply(entry, 0)

    def test_a_long_queue_is_walked_in_slices_while_it_changes(self):
        self.begin(body_bytes_min=1, page_bytes=1_000)
        ids = [number for number, _ in self.put(*[b"%20d" % number for number in range(12_000)])]
        for start in range(0, 12_000, 4_000):
            self.cancel([number for number in ids[start : start + 4_000] if number % 4 != 2])
        self.machine.compactor.check()
        taken = []
        while self.machine.compactor.sweep is not None:
            self.machine.compactor.advance(20 * KIB)
            taken += self.dequeue(1)
        self.assertLess(self.page_bytes(), 3_100 * 20)
        self.assertEqual(taken + self.drain(), [b"%20d" % n for n in range(0, 12_000, 4)])

    def test_the_copies_of_a_topic_are_moved_once(self):
        for size in (BODY_BYTES, BODY_BYTES - 1):  # one object, and one for each copy
            self.begin()
            self.subscribe(b"a")
            self.subscribe(b"b")
            sent = [body[-size:] for body in bodies(1_600)]
            self.send(*sent, queue=b"t", delay_ms=50)
            for name in (b"a", b"b"):
                delayed = self.machine.executor.queues.by_name[name].delayed
                self.cancel([item[1] for at, item in enumerate(delayed) if at % 8], name)
            for _ in range(3):
                self.machine.compactor.look()
            self.assertLessEqual(self.page_bytes(), 200 * size)
            self.clock(50)
            self.assertEqual([self.drain(name) for name in (b"a", b"b")], [sent[::8]] * 2)

    def test_the_pages_of_a_snapshot_are_compacted_too(self):
        expected, extents = self.make_sparse(), []
        pieces = list(encode_state(self.machine, extents=extents))
        loader = StateLoader(self.machine.executor.config, WireConfig(), new_pager(self.scratch))
        for piece in pieces:
            loader.feed(piece)
        loader.adopt(extents)
        list(dismantle(self.machine, 100))
        self.machine = loader.finish()
        del loader, extents
        self.machine.compactor.look()
        self.assertLessEqual(self.page_bytes(), 200 * BODY_BYTES)
        self.assertEqual(self.drain(), expected)

    def test_nothing_is_moved_while_pages_cannot_be_written(self):
        self.make_sparse()
        self.scratch.is_full = True
        self.enqueue(b"other", *bodies(80))
        self.machine.compactor.look()
        self.assertEqual(self.scratch.reads(), [])
        self.scratch.is_full = False
        self.machine.compactor.look()
        self.assertLess(self.page_bytes(), 300 * BODY_BYTES)

    def test_a_dropped_machine_is_freed_during_a_sweep(self):
        self.make_sparse()
        self.machine.compactor.check()
        self.machine.compactor.advance(20 * KIB)
        sweep = weakref.ref(self.machine.compactor.sweep)
        list(dismantle(self.machine, 100))
        self.begin()
        self.assertIsNone(sweep())


if __name__ == "__main__":
    unittest.main()
