"""What readers of one watch are given: shared, bounded, and again after a gap."""

import asyncio
import contextlib
import re
import unittest
from collections.abc import AsyncGenerator
from typing import Any, Self
from unittest import mock

from raftnet.client.values.watchevents import GONE, PUT, SIZE, SYNCED, WatchEvent
from raftnet.client.watching import PREFIX, QUEUE
from raftnet.errors import MalformedError
from raftnet.web.streams import source, streams
from raftnet.web.streams.source import Place, Topic
from raftnet.web.streams.streams import Streams, read_place
from raftnet.wire.watches import encode_sizes

KEYS = Topic(PREFIX, b"")


class Watching:
    """In the place of an AsyncWatching: tells what a test lets it."""

    begun: list[Watching]

    def __init__(self, _: object, what: int, name: bytes, from_index: int, *__: object) -> None:
        self.asked = what, name, from_index
        self.index = from_index
        self.place: tuple[int, int] | None = None
        self.is_listing = False
        self._events: asyncio.Queue[tuple[WatchEvent, tuple[int, int] | None, bool]] = (
            asyncio.Queue()
        )
        self.begun.append(self)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        """Nothing to end."""

    def __aiter__(self) -> Watching:
        return self

    async def __anext__(self) -> WatchEvent:
        event, self.place, self.is_listing = await self._events.get()
        self.index = event.index
        return event

    def tell(
        self,
        kind: str,
        index: int,
        place: tuple[int, int] | None = None,
        is_listing: bool = False,
        value: bytes = b"v",
    ) -> None:
        """An event."""
        event = WatchEvent(kind, b"k", index, index, value, kind == PUT and place is None)
        self._events.put_nowait((event, place, is_listing))

    def put(self, entry: int, value: bytes = b"v") -> None:
        """The only change of an entry."""
        self.tell(PUT, entry, (entry, 1), value=value)


class SourcesTest(unittest.IsolatedAsyncioTestCase):
    """Streams of one web process."""

    async def asyncSetUp(self) -> None:
        Watching.begun = []
        self.enterContext(mock.patch.object(source, "AsyncWatching", Watching))
        self.streams = Streams(mock.Mock())
        self.stack = await self.enterAsyncContext(contextlib.AsyncExitStack())

    async def read(self, start: Place, topic: Topic = KEYS) -> AsyncGenerator[bytes]:
        """A reader that has had its first piece."""
        pieces: Any = await self.streams.begin(topic, start)
        await self.stack.enter_async_context(contextlib.aclosing(pieces))
        self.assertIn(f"id: {start}\n".encode(), await anext(pieces))
        return pieces

    async def ids(self, reader: AsyncGenerator[bytes]) -> list[str]:
        """Of its next piece."""
        return re.findall(r"id: (\S+)\ndata", (await anext(reader)).decode())

    async def test_readers_share_a_watch_that_has_what_they_want(self) -> None:
        first = asyncio.create_task(self.ids(await self.read(Place(5, 0))))
        await asyncio.sleep(0)
        (watch,) = Watching.begun
        self.assertEqual(watch.asked, (PREFIX, b"", 4))
        for entry in (5, 6, 7):
            watch.put(entry)
        self.assertEqual(await first, ["5.1", "6.1", "7.1"])
        self.assertEqual(await self.ids(await self.read(Place(6, 1))), ["7.1"])
        self.assertEqual(len(Watching.begun), 1)
        for start in (Place(99, 0), Place(4, 0)):  # never told, perhaps; held no more
            other = await self.read(start)
            waiting = asyncio.create_task(self.ids(other))
            await asyncio.sleep(0)
            Watching.begun[-1].put(100)
            self.assertEqual(await waiting, ["100.1"])
        self.assertEqual(len(Watching.begun), 3)

    async def test_a_gap(self) -> None:
        reader = await self.read(Place(5, 0))
        with mock.patch.object(streams, "HEARTBEAT_S", 0.01):
            self.assertEqual(await anext(reader), b": nothing new\nid: 5.0\n\n")
        (watch,) = Watching.begun
        watch.tell(GONE, 4, is_listing=True)
        watch.tell(PUT, 4, is_listing=True)
        watch.tell(PUT, 9)
        watch.tell(PUT, 10, (10, 2))
        found: list[str] = []
        while len(found) < 4:
            found += await self.ids(reader)
        # Whoever ends within the listing gets it again.
        self.assertEqual(found, ["2.0", "2.0", "10.0", "10.2"])
        late = await self.read(Place(10, 0))
        waiting = asyncio.create_task(self.ids(late))
        await asyncio.sleep(0)
        self.assertEqual(len(Watching.begun), 2, "what the listing had is not told again there")
        waiting.cancel()

    async def test_readers_share_a_watch_after_their_own_listings(self) -> None:
        topic = Topic(PREFIX, b"", current=True)
        waiting = []
        # A new reader, and one that reconnects within its listing.
        for start, from_index in ((None, 0), (Place(2, 0), 1)):
            reader = await self.streams.begin(topic, start)
            await self.stack.enter_async_context(contextlib.aclosing(reader))
            self.assertEqual(await anext(reader), b"retry: 1000\nid: 2.0\n\n")
            listing = asyncio.create_task(self.ids(reader))
            await asyncio.sleep(0)
            own = Watching.begun[-1]
            self.assertEqual(own.asked, (PREFIX, b"", from_index))
            own.tell(PUT, 1, is_listing=True)
            own.tell(SYNCED, 9)
            self.assertEqual(await listing, ["2.0", "10.0"])
            waiting.append(asyncio.create_task(self.ids(reader)))
            await asyncio.sleep(0)
        self.assertEqual([watch.asked[2] for watch in Watching.begun], [0, 9, 1])
        Watching.begun[1].put(10)
        self.assertEqual(await asyncio.gather(*waiting), [["10.1"], ["10.1"]])

    async def test_a_reader_that_reads_nothing_is_left_behind(self) -> None:
        self.enterContext(mock.patch.object(source, "HELD_BYTES", 10_000))
        now = 0.0
        self.enterContext(mock.patch.object(source, "clock", lambda: now))
        self.enterContext(mock.patch.object(source, "_LOOK_S", 0.01))
        stuck, busy = await self.read(Place(5, 0)), await self.read(Place(5, 0))
        waiting = asyncio.create_task(anext(stuck))
        first = asyncio.create_task(self.ids(busy))
        await asyncio.sleep(0)
        for entry in range(5, 105):
            Watching.begun[0].put(entry, b"v" * 1_000)
        found = await first
        await waiting  # and then it takes no more
        now += source.STALLS_S + 1
        while len(found) < 100:
            found += await self.ids(busy)
        self.assertEqual(found, [f"{entry}.1" for entry in range(5, 105)])
        self.assertEqual([piece async for piece in stuck], [], "it ends, and may come back")

    async def test_outages_without_an_event_are_not_held_for_ever(self) -> None:
        its = source.Source(mock.Mock(), KEYS, Place(5, 0))
        self.enterContext(mock.patch.object(source, "HELD_BYTES", 1_000))
        for _ in range(1_000):
            its._say("the connection is lost")
        self.assertLess(its._bytes, 1_100)
        its.leave(its.enter(Place(5, 0)))

    async def test_a_queue_has_one_size(self) -> None:
        queue = Topic(QUEUE, b"k")
        first = asyncio.create_task(self.ids(await self.read(Place(2, 0), queue)))
        await asyncio.sleep(0)
        for index in (7, 8):
            Watching.begun[0].tell(SIZE, index, (index, 1), value=encode_sizes(0, 0, 1))
        await first
        self.assertEqual(await self.ids(await self.read(Place(2, 0), queue)), ["9.0"])

    def test_places(self) -> None:
        self.assertEqual(
            [read_place(text) for text in ("8.1", "8", "0", " 1.5 ")],
            [(8, 1), (9, 0), (2, 0), (2, 0)],
        )
        for text in ("", "x", "1.", "-1", "\u0661", "9" * 19):
            with self.assertRaises(MalformedError):
                read_place(text)


if __name__ == "__main__":
    unittest.main()
