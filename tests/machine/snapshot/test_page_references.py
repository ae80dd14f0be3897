"""Snapshots that refer to pages. Random histories are in paging/test_paging_histories.py."""

import random
import struct
import unittest
from types import SimpleNamespace

from raftnet.config import WireConfig
from raftnet.errors import DiskFullError, MalformedError
from raftnet.machine.paging.page import PagedBody
from raftnet.machine.paging.pager import Pager
from raftnet.machine.snapshot.pieces import PieceLoader
from raftnet.machine.snapshot.sectionitems import PIECE_BYTES, ROWS_MAX
from raftnet.machine.snapshot.sections import SECTIONS, SectionNumber
from raftnet.machine.snapshot.state import PAGES_SINCE, StateLoader, encode_state
from raftnet.wire import queuecommands
from tests.machine.paging.test_paging import (
    PAGE_BYTES,
    PagingCase,
    Scratch,
    bodies,
    held_bodies,
    new_pager,
)
from tests.machine.snapshot.test_state import copy_of
from tests.machine.test_machine import small_machine
from tests.thorough import runs

HOUR_MS = 3_600_000


def encode_with_pages(machine):
    """Return the pieces of a state that refers to pages, and the bytes of each page."""
    extents = []
    pieces = list(encode_state(machine, extents=extents))
    by_extent = {
        id(body.page.extent): body.page
        for body in held_bodies(machine)
        if isinstance(body, PagedBody)
    }
    pages = [by_extent.pop(id(extent)) for extent in extents]
    return pieces, [bytes(page.data or page.load(page)) for page in pages]


def extents_of(pages):
    return [
        SimpleNamespace(number=number, data=page, size=len(page))
        for number, page in enumerate(pages)
    ]


def loader_after(pieces, like, pager=None):
    wire = WireConfig(
        message_bytes_max=like.executor.message_bytes_max,
        result_bytes_max=like.executor.result_bytes_max,
    )
    loader = StateLoader(like._config, wire, pager)
    for piece in pieces:
        loader.feed(piece)
    return loader


def copy_with_pages(machine, pager, adopts=False):
    """Return a copy and its number of pages. If it `adopts` them, its page files are in memory."""
    pieces, pages = encode_with_pages(machine)
    if not adopts:
        pieces += [page + b"\0" for page in pages]
        return loader_after(pieces, machine, pager).finish(), len(pages)
    loader = loader_after(pieces, machine, Pager(pager._config, Scratch()))
    loader.adopt(extents_of(pages))
    return loader.finish(), len(pages)


class ReferencesCase(PagingCase):
    def begin(self, **changes):
        """Page every new body."""
        super().begin(**changes)
        self.fill_share()

    def mixed_backlog(self):
        self.send(*bodies(6), b"small", *bodies(3, 6))
        self.send(*bodies(5, 10), priority=2)
        self.send(*bodies(6, 20), b"small", ttl_ms=HOUR_MS)
        self.send(*bodies(2, 30), delay_ms=HOUR_MS)
        self.send(*bodies(6, 40), ttl_ms=HOUR_MS, priority=3)
        self.fine(queuecommands.encode_lease(b"q", HOUR_MS, 2))

    def copies(self):
        """Return a copy for each way of getting the pages, after checking its state."""
        copies = [
            copy_with_pages(self.machine, pager, adopts)[0]
            for pager, adopts in (
                (new_pager(Scratch()), True),
                (new_pager(Scratch()), False),
                (None, False),
            )
        ]
        for copy in copies:
            self.assertEqual(
                list(encode_state(copy_of(copy))), list(encode_state(copy_of(self.machine)))
            )
        return copies


class RoundTripTest(ReferencesCase):
    def test_no_page_is_read_or_written_to_encode_and_adopt(self):
        self.mixed_backlog()
        self.scratch.events.clear()
        extents, files = [], Scratch()
        pieces = list(encode_state(self.machine, extents=extents))
        self.assertEqual(self.scratch.events, [])
        self.assertCountEqual(extents, self.scratch.live)
        loader = loader_after(pieces, self.machine, Pager(None, files))
        loader.adopt(extents_of([extent.data for extent in extents]))
        self.assertTrue(loader.finish().executor.pager.has_pages)
        self.assertEqual((files.events, files.written), ([], []))
        self.copies()

    def test_messages_with_a_ttl_from_before_paging_stay_first(self):
        PagingCase.begin(self)
        self.send(*bodies(10), ttl_ms=HOUR_MS)
        self.fill_share()
        self.send(*bodies(50, 10), ttl_ms=HOUR_MS)
        self.machine, count = copy_with_pages(self.machine, new_pager(Scratch()))
        self.assertGreater(count, 0)
        self.assertEqual(self.dequeue(60), bodies(60))

    def test_unwritten_pages_are_contained(self):
        self.scratch.is_full = True
        self.mixed_backlog()
        self.assertEqual(encode_with_pages(self.machine)[1], [])
        self.copies()

    def test_older_states_parcels_and_unpaged_machines_have_no_references(self):
        self.mixed_backlog()
        unpaged, extents = copy_of(self.machine), []
        self.assertEqual(list(encode_state(unpaged, extents=extents)), list(encode_state(unpaged)))
        self.assertEqual(
            list(encode_state(self.machine, True, extents)), list(encode_state(self.machine, True))
        )
        self.machine.state_version = PAGES_SINCE - 1
        self.assertEqual(
            list(encode_state(self.machine, extents=extents)), list(encode_state(self.machine))
        )
        self.assertEqual(extents, [])

    def test_fed_pages_are_written_as_they_are_and_a_failed_write_raises(self):
        self.send(*bodies(12))
        files = Scratch()
        copy_with_pages(self.machine, new_pager(files))
        self.assertEqual(files.written, self.scratch.written)
        files.is_full = True
        with self.assertRaises(DiskFullError):
            copy_with_pages(self.machine, new_pager(files, must_write=True))

    def test_loaded_pages_are_read_ahead(self):
        for options in ({}, {"ttl_ms": HOUR_MS}):
            self.begin()
            self.send(*bodies(40), **options)
            files = Scratch()
            self.machine, _ = copy_with_pages(self.machine, new_pager(files))
            self.assertEqual(self.dequeue(1), bodies(1))
            self.assertEqual(files.events, [*(("prefetch", n) for n in range(1, 9)), ("read", 0)])

    def test_the_copies_of_a_topic_share_their_bodies(self):
        for name in (b"a", b"b"):
            self.subscribe(name)
        self.send(*bodies(8), queue=b"t")
        for copy in self.copies():
            for machine in (copy, copy_of(copy)):
                queues = machine.executor.queues.by_name
                self.assertEqual(
                    list(map(id, queues[b"a"].messages)), list(map(id, queues[b"b"].messages))
                )

    def test_a_backlog_takes_few_bytes_and_a_piece_has_few_messages(self):
        count = 2 * ROWS_MAX + 100
        for options in ({}, {"priority": 1}, {"ttl_ms": HOUR_MS}):
            for small in ([], [b""]):
                with self.subTest(options, small=small):
                    self.begin(page_bytes=8 * PAGE_BYTES)
                    before = sum(map(len, encode_state(self.machine)))
                    for first in range(0, count, 100):
                        self.send(
                            *[
                                each
                                for body in bodies(100 // (1 + len(small)), first)
                                for each in (body, *small)
                            ],
                            **options,
                        )
                    pieces, _ = encode_with_pages(self.machine)
                    self.assertLess(sum(map(len, pieces)) - before, 12 * count)
                    self.assertGreaterEqual(sum(len(piece) > ROWS_MAX for piece in pieces), 3)
                    copy, _ = copy_with_pages(self.machine, self.pager, adopts=True)
                    self.assertEqual(list(encode_state(copy)), list(encode_state(self.machine)))

    def test_contained_bodies_are_spread_over_pieces(self):
        self.scratch.is_full = True
        for first in range(0, 600, 100):
            self.send(*bodies(100, first))
            self.send(*bodies(100, 1_000 + first), ttl_ms=HOUR_MS)
        self.assertLess(max(map(len, encode_with_pages(self.machine)[0])), PIECE_BYTES + 300)
        self.copies()


def numbers(*values):
    """Return a packed column, as files.md describes it."""
    planes = list(zip(*(value.to_bytes(8) for value in values), strict=True))
    mask = sum(128 >> at for at, plane in enumerate(planes) if len(set(plane)) > 1)
    return bytes((mask,)) + b"".join(
        bytes(plane if len(set(plane)) > 1 else plane[:1]) for plane in planes
    )


def page(*ends):
    return struct.pack(f">B{len(ends)}I", len(ends) - 1, *ends)


def packed(*columns, rest=None):
    """Return the rows of a packed item. By default, they refer to a new page of 2 bodies."""
    return (
        (2**31 + len(columns[0])).to_bytes(4)
        + b"".join(numbers(*each) for each in columns)
        + (page(2, 5) if rest is None else rest)
    )


def compact(places=(5, 6), expires=(70, 80), sent=(9, 9), priority=0, rest=None):
    return b"\1q\0" + bytes((priority,)) + packed(places, expires, sent, (256, 257), rest=rest)


def delayed(place, message_id, reference=256, rest=b""):
    return (
        b"\1q"
        + struct.pack(">BQQBIQQQQ3xIQ", 2, place, message_id, 0, 0, 0, 90, 0, 0, 2**30, reference)
        + rest
        + bytes(9)
    )


def state(plain=(), messages=(), version=PAGES_SINCE):
    """Return the pieces of a state with these items in QUEUES and MESSAGES."""
    sections = {
        SectionNumber.QUEUES: [b"\1q" + each for each in plain],
        SectionNumber.COUNTERS: [struct.pack(">QQ", 1, 0)],
        SectionNumber.MESSAGES: messages,
    }
    totals = [
        struct.pack(">BQ", each.number, len(sections.get(each.number, ())))
        for each in SECTIONS
        if each.since <= version
    ]
    return [
        struct.pack(">BIHQIQHQQ", 1, 1, 1, 7, 0, 10, version, 1_000, 1),
        *(
            struct.pack(">BI", number, len(items)) + b"".join(items)
            for number, items in sections.items()
            if items
        ),
        struct.pack(">BI", 255, len(totals)) + b"".join(totals),
    ]


PLAIN = packed((5, 6), (256, 257))
PAGE = b"abcde\0"


class LayoutTest(unittest.TestCase):
    """States that are written by hand, after files.md."""

    def loader(self, pieces):
        return loader_after(pieces, small_machine(), Pager(None, Scratch()))

    def assert_refused(self, text, pieces):
        with self.subTest(text), self.assertRaisesRegex(MalformedError, text):
            self.loader(pieces).finish()

    def test_the_layout(self):
        pieces = state(
            [packed((1, 2, 300), (257, 0, 512), rest=numbers(1) + b"x" + page(2, 5) + page(1))],
            [compact(rest=b""), delayed(8, 7, 768, page(3))],
        )
        loader = self.loader(pieces)
        extents = extents_of([b"abcde", b"y", b"zzz"])
        loader.adopt(extents)
        machine, found = loader.finish(), []
        self.assertCountEqual(
            map(bytes, held_bodies(machine)), [b"cde", b"x", b"y", b"ab", b"cde", b"zzz"]
        )
        queue = machine.executor.queues.by_name[b"q"]
        self.assertEqual(
            (list(queue.ids), queue.size_bytes, queue.first_expiry()), ([1, 2, 300], 10, (70, 5))
        )
        self.assertEqual((list(encode_state(machine, extents=found)), found), (pieces, extents))

    def test_invalid_references(self):
        for text, item in (
            ("unknown page", packed((5, 6), (512, 513))),
            ("unknown page", packed((5, 6), (256, 1))),
            ("unknown body", packed((5, 6), (256, 258))),
            ("page are out of order", packed((5,), (256,), rest=page(5, 2))),
            ("page are out of order", packed((5,), (256,), rest=page(0))),
            ("messages are out of order", packed((6, 5), (256, 257))),
            ("too many messages, or none", (2**31).to_bytes(4)),
            ("too many messages, or none", packed(range(1, ROWS_MAX + 2), (256,))),
        ):
            self.assert_refused(text, state([item]))
        self.assert_refused("unknown page", state(messages=[delayed(5, 5, 0)]))

    def test_invalid_compact_messages(self):
        for changes in (
            {"places": (6, 6)},
            {"places": (0, 6), "priority": 1},
            {"places": (5, 1_000)},
            {"expires": (70, 0)},
            {"sent": (11, 9)},
            {"priority": 200},
        ):
            self.assert_refused("invalid fields", state(messages=[compact(**changes)]))
        for text, plain, messages in (
            ("out of order", [], [compact(), compact((6, 7), rest=b"")]),
            ("out of order", [], [delayed(1, 1, rest=page(2, 5)), compact(rest=b"")]),
            ("same position", [PLAIN], [compact((4, 6), rest=b"")]),
            ("same position", [], [compact(), delayed(6, 1)]),
            ("same id", [], [compact(), delayed(8, 6)]),
        ):
            self.assert_refused(text, state(plain, messages))

    def test_truncated_items(self):
        for whole in (compact(), delayed(5, 5, rest=page(2))):
            for size in range(1, len(whole)):
                self.assert_refused("", state(messages=[whole[:size]]))

    def test_older_states_and_parcels_must_not_refer_to_pages(self):
        for items in (
            {"plain": [PLAIN]},
            {"messages": [compact()]},
            {"messages": [delayed(5, 5, rest=page(2))]},
        ):
            self.assert_refused("older state", state(**items, version=PAGES_SINCE - 1))
            loader = PieceLoader(small_machine())  # as for a parcel
            with self.assertRaisesRegex(MalformedError, "a parcel"):
                for piece in state(**items):
                    loader.feed(piece)

    def test_the_pages_must_match(self):
        pieces = state([PLAIN])
        self.loader([*pieces, PAGE]).finish()
        for text, pages in (
            ("refers to 1 pages", []),
            ("4 bytes instead of 5", [PAGE[1:]]),
            ("instead of 5", [b""]),
            ("zero byte", [b"abcdef"]),
            ("after the end", [PAGE, PAGE]),
        ):
            self.assert_refused(text, pieces + pages)
        for text, fed, pages in (
            ("refers to 1 pages", pieces, []),
            ("refers to 1 pages", pieces, [b"abcde"] * 2),
            ("6 bytes instead of 5", pieces, [PAGE]),
            ("end section is missing", pieces[:-1], [b"abcde"]),
        ):
            with self.assertRaisesRegex(MalformedError, text):
                self.loader(fed).adopt(extents_of(pages))


class DamageTest(ReferencesCase):
    def test_a_changed_bit_is_refused_or_gives_a_valid_state(self):
        self.mixed_backlog()
        self.dequeue(1, b"filler")
        (pieces, pages), chance, refused = encode_with_pages(self.machine), random.Random(1), 0
        with_bodies = [
            at
            for at, piece in enumerate(pieces)
            if piece[0] in (SectionNumber.QUEUES, SectionNumber.LEVELS, SectionNumber.MESSAGES)
        ]
        for _ in range(count := runs(300, 2_000, longest=50_000)):
            changed, which = pieces.copy(), chance.choice(with_bodies)
            piece = bytearray(pieces[which])
            piece[chance.randrange(len(piece))] ^= 1 << chance.randrange(8)
            changed[which] = bytes(piece)
            try:
                loader = loader_after(changed + [each + b"\0" for each in pages], self.machine)
                machine = loader.finish()
            except MalformedError:
                refused += 1
            else:
                copy_of(machine)
        self.assertGreater(refused, count // 10)


if __name__ == "__main__":
    unittest.main()
