"""What paging keeps in memory, writes, reads and frees. See also test_paging_histories.py."""

import gc
import unittest
import weakref
from collections import deque
from unittest import mock

from raftnet.config import KIB, PagingConfig
from raftnet.errors import DiskFullError, MalformedError, StorageError
from raftnet.machine.dismantle import dismantle
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.state import encode_state
from raftnet.wire import commands, listings, messagecommands, queuecommands, requests
from raftnet.wire.queuecommands import Expired
from tests.machine.jobcase import JobCase
from tests.machine.snapshot.test_state import copy_of, load
from tests.thorough import only_thorough
from tools.simulation.observations import held_by

BODY_BYTES = 256
PAGE_BODIES = 4
PAGE_BYTES = PAGE_BODIES * BODY_BYTES
SHARE_BYTES = 8 * KIB


def bodies(count, first=0):
    return [b"%*d" % (BODY_BYTES, number) for number in range(first, first + count)]


def held_bodies(machine):
    return [one.message.body for one in held_by(machine, 0)]


def bytes_in_memory(machine):
    """Return the size of the bodies that are not paged, and of the pages that are in memory."""
    held = held_bodies(machine)
    pages = {body.page for body in held if isinstance(body, PagedBody)}
    return sum(len(body) for body in held if isinstance(body, bytes)) + sum(
        len(page.data or b"") for page in pages
    )


class Extent:
    def __init__(self, number, data):
        self.number, self.data, self.size = number, data, len(data)


class Scratch:
    """Scratch files in memory that record what happens. Pages are numbered in order of writing."""

    directory = "scratch"

    def __init__(self):
        self.live = weakref.WeakSet()  # the extents that are not freed
        self.written = []  # the pieces
        self.events = []  # ("read", "part" or "prefetch", number)
        self.is_full = self.is_slow = False  # a slow one works only if somebody waits for it
        self._work = deque()

    def write(self, pieces):
        if self.is_full:
            raise DiskFullError("scratch: no space left")
        extents = [
            Extent(number, bytes(piece)) for number, piece in enumerate(pieces, len(self.written))
        ]
        self.written += [extent.data for extent in extents]
        self.live.update(extents)
        return extents

    def read(self, extent):
        self.events.append(("read", extent.number))
        return extent.data

    def read_part(self, extent, start, size):
        self.events.append(("part", extent.number))
        return extent.data[start : start + size]

    def prefetch(self, extents):
        self.events += [("prefetch", extent.number) for extent in extents]

    def run(self, work):
        self._work.append(work)
        if not self.is_slow:
            self.wait()

    def wait(self):
        while self._work:
            self._work.popleft()()

    def reads(self):
        return [number for kind, number in self.events if kind == "read"]


def new_pager(scratch, must_write=False, **changes):
    settings = {
        "share_bytes": SHARE_BYTES,
        "page_bytes": PAGE_BYTES - 1,
        "write_bytes": 1,
        "check_bytes": 0,
        "read_ahead_pages": 8,
    } | changes
    return Pager(PagingConfig(**settings), scratch, must_write)


class PagingCase(JobCase):
    def setUp(self):
        self.begin()

    def begin(self, **changes):
        self.scratch = Scratch()
        self.pager = new_pager(self.scratch, **changes)
        self.start(pager=self.pager)

    def fill_share(self, share_bytes=SHARE_BYTES):
        """Use up the share for unpaged bodies in another queue, so that all others are paged."""
        self.enqueue(b"filler", bytes(share_bytes + 1))
        self.check_budget()

    def check_budget(self):
        self.pager.check(self.machine.executor.queues.by_name.values())

    def dequeue(self, count, queue=b"q"):
        return self.texts(self.fine(commands.encode_dequeue(queue, count)))


class ReplySizeTest(PagingCase):
    def test_paged_and_unpaged_replicas_fit_as_many_messages_into_a_reply(self):
        def dequeued(room, pager):
            self.start(result_bytes_max=room, pager=pager)
            self.pager = pager
            self.enqueue(b"filler", *bodies(SHARE_BYTES // BODY_BYTES + 1))
            if pager:
                self.check_budget()
            self.enqueue(b"q", *bodies(3 * PAGE_BODIES))
            first = self.machine.executor.queues.by_name[b"q"].messages[0]
            self.assertIsInstance(first, PagedBody if pager else bytes)
            return self.dequeue(3 * PAGE_BODIES)

        counts = set()
        for room in range(PAGE_BYTES, 3 * PAGE_BYTES, 23):
            unpaged = dequeued(room, None)
            self.assertEqual(dequeued(room, new_pager(Scratch())), unpaged, room)
            counts.add(len(unpaged))
        self.assertEqual(counts, set(range(PAGE_BODIES - 1, 3 * PAGE_BODIES)))


class BudgetTest(PagingCase):
    def test_a_short_queue_is_not_paged(self):
        for number in range(100):
            self.enqueue(b"q", *bodies(8, number))
            self.assertEqual(self.dequeue(8), bodies(8, number))
        self.assertEqual((self.pager.has_pages, self.scratch.written), (False, []))

    def test_one_budget_covers_1000_queues(self):
        """No single queue reaches the share, and most of them get no open page of their own."""
        share_bytes = 256 * KIB
        self.begin(share_bytes=share_bytes, page_bytes=16 * KIB, open_pages_max=100)
        names = [b"%d" % number for number in range(1_000)]
        for turn in range(2):
            for first in range(0, len(names), 50):
                self.do_plain(
                    [
                        commands.encode_enqueue(name, [(name + b"%d" % turn).ljust(2 * KIB)])
                        for name in names[first : first + 50]
                    ]
                )
            self.assertLess(bytes_in_memory(self.machine), 3 * share_bytes)
        self.assertGreater(sum(map(len, self.scratch.written)), 12 * share_bytes)
        for turn in range(2):
            results = self.do(*(commands.encode_dequeue(name) for name in names))
            self.assertEqual(
                [self.texts(payload)[0].rstrip() for _, payload in results],
                [name + b"%d" % turn for name in names],
            )
            self.assertLess(bytes_in_memory(self.machine), 4 * share_bytes)

    def do_plain(self, pieces):
        self.assertIsNotNone(self.ask(requests.NO_SESSION, 1, *pieces).first_message_id)

    def test_each_kind_of_enqueue_is_paged(self):
        self.fill_share()
        self.configure(b"limited", messages_max=100)
        self.configure(b"expiring", ttl_ms=9_000)
        for name in (b"q", b"limited", b"expiring"):
            self.enqueue(name, *bodies(2))
        self.put(*bodies(2), priority=3)
        self.put(*bodies(2), ttl_ms=500)
        self.do(commands.encode_execute([commands.encode_enqueue(b"q", bodies(2))]))
        for sequence in (1, 2):  # a session's second request takes a shorter path
            self.ask(b"S" * 16, sequence, commands.encode_enqueue(b"q", bodies(1)))
        self.assertEqual(
            [type(body) for body in held_bodies(self.machine) if len(body) == BODY_BYTES],
            [PagedBody] * 14,
        )

    def test_a_search_keeps_at_most_a_share_of_pages_in_memory(self):
        self.fill_share()
        self.enqueue(b"q", *bodies(200))
        before = bytes_in_memory(self.machine)
        _, payload = self.machine.read(
            listings.encode_list_messages(listings.Query(b"q", find=b" 199"))
        )
        self.assertEqual([one.id for one in listings.decode_page(payload).messages], [201])
        self.assertEqual(self.scratch.reads(), list(range(50)))
        self.assertLessEqual(bytes_in_memory(self.machine) - before, SHARE_BYTES)

    def test_enqueues_wait_for_a_slow_disk(self):
        self.fill_share()
        self.scratch.is_slow = True
        before = bytes_in_memory(self.machine)
        self.enqueue(b"q", *bodies(8))
        self.assertEqual(self.scratch.written, [])
        for number in range(8, 200, 8):
            self.enqueue(b"q", *bodies(8, number))
            self.assertLessEqual(bytes_in_memory(self.machine) - before, SHARE_BYTES + PAGE_BYTES)
        self.assertEqual(self.dequeue(200), bodies(200))

    def test_a_snapshot_is_paged_while_it_is_loaded(self):
        for options in ({}, {"priority": 3}, {"ttl_ms": 9_000}):
            with self.subTest(options):
                self.start()
                self.put(*bodies(2_000), **options)
                self.machine = copy_of(self.machine, new_pager(Scratch()))
                self.assertLess(bytes_in_memory(self.machine), 2_000 * BODY_BYTES // 4)
                self.assertEqual(self.dequeue(2_000), bodies(2_000))


class DamagedSnapshotTest(PagingCase):
    def outcome(self, pieces, pager):
        try:
            return list(encode_state(load(pieces, self.machine, pager)))
        except MalformedError:
            return None

    @only_thorough
    def test_a_paged_loader_refuses_the_same_snapshots(self):
        """It has its own code for messages that have only a time to live."""
        for priority in (0, 1):
            self.enqueue(b"q", b"plain")
            self.put(b"a", b"b", priority=priority, ttl_ms=9_000)
            self.put(b"late", delay_ms=50)
            self.put(b"c", priority=priority, ttl_ms=5_000)
        self.lease()
        pieces = list(encode_state(self.machine))
        at = max(range(len(pieces)), key=lambda number: len(pieces[number]))
        refused = 0
        for position in range(len(pieces[at])):
            for bits in (1, 6):
                piece = bytearray(pieces[at])
                piece[position] ^= bits
                damaged = [*pieces[:at], bytes(piece), *pieces[at + 1 :]]
                expected = self.outcome(damaged, None)
                refused += expected is None
                pager = new_pager(Scratch(), share_bytes=0, body_bytes_min=1, page_bytes=2)
                self.assertEqual(self.outcome(damaged, pager), expected, (position, bits))
        self.assertGreater(refused, len(pieces[at]))


class TopicTest(PagingCase):
    def test_copies_are_written_once_and_stay_shared_through_a_snapshot(self):
        names = (b"a", b"b", b"c")
        for options in ({}, {"priority": 3}, {"ttl_ms": 9_000}):
            with self.subTest(options):
                self.begin()
                self.fill_share()
                for name in names:
                    self.subscribe(name)
                self.put(*bodies(400), queue=b"t", **options)
                self.assertEqual(b"".join(self.scratch.written), b"".join(bodies(400)))
                for _ in range(2):
                    self.assertEqual(
                        b"".join(encode_state(self.machine)).count(bodies(1, 390)[0]), 1
                    )
                    scratch = Scratch()
                    self.machine = copy_of(self.machine, new_pager(scratch))
                    self.assertEqual(b"".join(scratch.written).count(bodies(1, 390)[0]), 1)
                for name in names:
                    self.assertEqual(self.dequeue(400, name), bodies(400))

    def test_small_copies_are_written_once_but_have_their_own_references(self):
        self.begin(body_bytes_min=128)
        self.fill_share()
        self.subscribe(b"a")
        self.subscribe(b"b")
        messages = [
            b"%*d" % (size, 1_000 * size + number)
            for number in range(50)
            for size in (127, 128, 255)
        ]
        self.put(*messages, queue=b"t")
        self.assertEqual(b"".join(self.scratch.written).count(messages[1]), 1)
        queues = self.machine.executor.queues.by_name
        held = [body for name in (b"a", b"b") for body in queues[name].messages]
        self.assertEqual(len(set(map(id, held))), 2 * len(messages))
        self.assertEqual([self.dequeue(150, name) for name in (b"a", b"b")], [messages] * 2)


class ReadTest(PagingCase):
    def setUp(self):
        self.begin(share_bytes=64 * KIB)
        self.fill_share(64 * KIB)

    def test_purge_cancel_expiry_and_redrive_read_no_page(self):
        self.configure(b"expiring", expired=Expired.DROP)
        self.put(*bodies(20), queue=b"expiring", ttl_ms=50)
        ids = [number for number, _ in self.put(*bodies(20)) + self.put(*bodies(20), ttl_ms=9_000)]
        self.assertEqual(len(self.scratch.live), 15)
        self.assertEqual(
            self.outcomes(messagecommands.encode_cancel_messages(b"q", ids[5::3])),
            [messagecommands.IdOutcome.DONE] * 12,
        )
        self.fine(queuecommands.encode_redrive(b"q", b"other", 10))
        self.fine(queuecommands.encode_purge(b"q", 100))
        self.fine(queuecommands.encode_purge(b"other", 100))
        self.clock(100)
        self.assertEqual((len(held_bodies(self.machine)), self.scratch.events), (1, []))
        self.assertEqual(len(self.scratch.live), 0)

    def test_finding_a_message_by_id_reads_one_page(self):
        for number, options in enumerate(({}, {"ttl_ms": 9_000})):
            wanted, _ = self.put(*bodies(100), **options)[61]
            _, payload = self.machine.read(
                listings.encode_list_messages(listings.Query(b"q", id=wanted))
            )
            self.assertEqual(
                [one.message for one in listings.decode_page(payload).messages], bodies(1, 61)
            )
            self.assertEqual(self.scratch.reads()[number:], [25 * number + 15])

    def test_pages_are_prefetched_once_before_they_are_read_and_not_far_ahead(self):
        self.enqueue(b"q", *bodies(200))
        self.assertEqual([self.dequeue(1)[0] for _ in range(200)], bodies(200))
        self.assertEqual(self.scratch.reads(), list(range(50)))
        prefetched, reading = [], 0
        for kind, number in self.scratch.events:
            if kind == "read":
                self.assertIn(min(number + 3, 49), prefetched)
                reading = number + 1
            else:
                self.assertLessEqual(number, reading + 8)
                prefetched.append(number)
        self.assertEqual(prefetched, list(range(1, 50)))

    def test_prefetching_continues_after_all_open_pages_were_closed(self):
        self.enqueue(b"q", *bodies(600))  # more than two shares
        self.dequeue(600)
        self.assertEqual(
            [number for kind, number in self.scratch.events if kind == "prefetch"],
            list(range(1, 150)),
        )

    def test_prefetching_follows_the_queue_and_not_the_file(self):
        for number in range(10):
            self.enqueue(b"q", *bodies(PAGE_BODIES, number))
            self.enqueue(b"other", *bodies(PAGE_BODIES))
        self.dequeue(1)
        self.assertEqual(
            self.scratch.events,
            [("prefetch", number) for number in range(2, 18, 2)] + [("read", 0)],
        )

    def test_a_damaged_page_is_never_delivered(self):
        self.enqueue(b"q", *bodies(PAGE_BODIES))
        self.scratch.read = mock.Mock(side_effect=StorageError("damaged"))
        with self.assertRaisesRegex(StorageError, "damaged"):
            self.dequeue(1)
        self.start()


class FreeingTest(PagingCase):
    """Nodes run without the cyclic collector."""

    def setUp(self):
        gc.disable()
        self.addCleanup(gc.enable)
        super().setUp()
        self.fill_share()

    def test_a_drain_frees_each_page_after_its_last_message(self):
        for options in ({}, {"priority": 3}, {"ttl_ms": 9_000}):
            self.put(*bodies(10 * PAGE_BODIES), **options)
            for left in range(10, 0, -2):
                self.assertEqual(len(self.scratch.live), left)
                self.dequeue(PAGE_BODIES)
                self.ack(*self.lease(PAGE_BODIES))
            self.assertEqual(len(self.scratch.live), 0)

    def test_a_dead_letter_does_not_keep_its_old_page(self):
        self.enqueue(b"q", *bodies(10 * PAGE_BODIES))
        for _ in range(10):
            first, *others = self.lease(PAGE_BODIES)
            self.fine(queuecommands.encode_reject([first[:2]], b"bad"))
            self.ack(*others)
        self.assertLessEqual(sum(len(extent.data) for extent in self.scratch.live), 10 * BODY_BYTES)
        self.assertLessEqual(bytes_in_memory(self.machine), SHARE_BYTES + 1 + PAGE_BYTES)
        self.assertEqual(self.dequeue(99, b"q.dead"), bodies(10 * PAGE_BODIES)[::PAGE_BODIES])

    def test_dismantling_frees_all_pages_in_steps(self):
        for options in ({}, {"priority": 3}, {"ttl_ms": 9_000}, {"priority": 3, "ttl_ms": 9_000}):
            self.put(*bodies(400), **options)
        self.lease(9)
        counts = [len(self.scratch.live)]
        counts += [len(self.scratch.live) for _ in dismantle(self.machine, 8)]
        self.assertEqual((counts[0], len(self.scratch.live)), (400, 0))
        self.assertLessEqual(max(map(int.__sub__, counts, [*counts[1:], 0])), 40)
        self.start()

    def test_a_page_that_is_consumed_before_its_write_is_not_written(self):
        self.scratch.is_slow = True
        self.enqueue(b"q", *bodies(3 * PAGE_BODIES))
        self.assertEqual(self.dequeue(2 * PAGE_BODIES), bodies(2 * PAGE_BODIES))
        self.scratch.wait()
        self.assertEqual(self.scratch.written, [b"".join(bodies(PAGE_BODIES, 2 * PAGE_BODIES))])

    def test_a_failed_write_does_not_keep_consumed_pages(self):
        self.scratch.is_full = True
        self.enqueue(b"q", *bodies(PAGE_BODIES))
        page = weakref.ref(self.contents()[0].page)
        self.dequeue(PAGE_BODIES)
        self.assertIsNone(page())


class FailedWriteTest(PagingCase):
    def test_pages_stay_in_memory_and_are_written_later(self):
        self.fill_share()
        before = bytes_in_memory(self.machine)
        self.scratch.is_full = True
        self.enqueue(b"q", *bodies(1_200))  # more pages than one write takes
        self.assertIsInstance(self.pager.store.failure, DiskFullError)
        self.assertEqual(self.dequeue(40), bodies(40))
        self.scratch.is_full = False
        self.check_budget()
        self.assertIsNone(self.pager.store.failure)
        self.assertEqual(b"".join(self.scratch.written), b"".join(bodies(1_160, 40)))
        self.assertEqual(bytes_in_memory(self.machine), before)
        self.assertEqual(self.dequeue(2_000), bodies(1_160, 40))

    def test_a_pager_that_must_write_raises(self):
        self.begin(must_write=True)
        self.fill_share()
        self.enqueue(b"q", *bodies(1_000))
        full = Scratch()
        full.is_full = self.scratch.is_full = True
        with self.assertRaisesRegex(DiskFullError, "no space left"):
            copy_of(self.machine, new_pager(full, must_write=True))
        self.enqueue(b"q", *bodies(8))
        with self.assertRaisesRegex(DiskFullError, "no space left"):
            self.enqueue(b"q", *bodies(8))


if __name__ == "__main__":
    unittest.main()
