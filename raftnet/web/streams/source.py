"""Source: one watch, the newest of what it told, and those who read that.

Rules: all who read the same thing share a source, if it still holds what they want. It holds
little: where that is full, it waits for readers that take what they are given, and leaves those
behind that do not. A reader that was left behind goes on later, behind the event that it had last.
"""

import asyncio
from collections import deque
from itertools import islice
from typing import NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.watching import AsyncWatching
from raftnet.client.core.clocks import clock
from raftnet.client.watching import QUEUE, Event
from raftnet.errors import RaftnetError
from raftnet.report.jsonforms import watched_object
from raftnet.web.http.messages import json_line
from raftnet.wire.slots import INDEX_BITS

HELD_BYTES = 1024 * 1024  # of events, and one more
STALLS_S = 5.0  # a reader that took nothing for so long is not waited for
_PIECE_BYTES = 64 * 1024  # of events that a reader is given at once
_LOOK_S = 0.5


class Place(NamedTuple):
    """Behind the Nth change of an entry of the log, of those that are watched."""

    entry: int
    change: int

    def __str__(self) -> str:
        return f"{self.entry}.{self.change}"


def behind(entry: int) -> Place:
    """All of that entry is known."""
    return Place(entry + 1, 0)


FIRST = behind(1)  # before entry 2 no key changes


class Topic(NamedTuple):
    """What is watched."""

    what: int  # a WatchWhat
    name: bytes


class Reader:
    """How far one is."""

    def __init__(self, number: int, start: Place) -> None:
        self.number = number  # of the event that it is given next
        self.start = start  # what is not behind it is no news
        self.waits = False  # for the next event
        self.took_at = clock()
        self.is_left = False  # it reads too slowly


class Source:
    """Tells what is behind `start`; of a queue its size."""

    def __init__(self, client: AsyncClient, topic: Topic, start: Place) -> None:
        self.topic = topic
        self.is_over = False
        self._is_whole = True  # without a gap so far
        self._dropped = start  # what is not behind it is held no more
        self._told = start  # all up to here has come
        self._events: deque[tuple[Place | None, bytes]] = deque()  # None: for all readers
        self._first = 0  # number of the oldest
        self._bytes = 0
        self._readers: set[Reader] = set()
        self._news: asyncio.Future[None] | None = None  # readers wait
        self._room: asyncio.Future[None] | None = None  # an event waits for readers
        self._watch = AsyncWatching(
            client, topic.what, topic.name, start.entry - 1, None, self._say
        )
        self._task = asyncio.create_task(self._run())

    # --- in

    async def _run(self) -> None:
        try:
            async with self._watch as events:
                async for event in events:
                    place = self._place_behind(event)
                    data = json_line(watched_object(event))
                    await self._add(place, b"id: %b\ndata: %b\n" % (str(place).encode(), data))
        except RaftnetError as error:
            self._say(str(error))
        finally:
            self.is_over = True
            self._wake()

    def _place_behind(self, event: Event) -> Place:
        watch = self._watch
        if self.topic.what == QUEUE:
            return behind(event.index)
        if watch.place is not None:
            return Place(*watch.place)
        self._is_whole = False
        # Whoever ends within a listing needs all of it again.
        return FIRST if watch.is_listing else behind(event.index)

    def _say(self, text: str) -> None:
        """For people who read along; programs pass over it. Only events make room."""
        if self._bytes <= HELD_BYTES:
            line = " ".join(text.split()).encode("utf-8", "backslashreplace")
            self._append(None, b": %b\n\n" % line)

    async def _add(self, place: Place, data: bytes) -> None:
        while self._events and self._bytes + len(data) > HELD_BYTES:
            if not self._drop_oldest():
                self._room = asyncio.get_running_loop().create_future()
                await asyncio.wait([self._room], timeout=_LOOK_S)
        self._room = None
        self._told = place
        self._append(place if self._is_whole else None, data)

    def _drop_oldest(self) -> bool:
        """Unless a reader will take it."""
        waiting = [reader for reader in self._readers if reader.number <= self._first]
        for reader in waiting:
            if reader.waits or clock() - reader.took_at <= STALLS_S:
                return False
        for reader in waiting:
            reader.is_left = True
            self._readers.discard(reader)
        place, data = self._events.popleft()
        self._first += 1
        self._bytes -= len(data)
        self._dropped = place or self._dropped
        return True

    def _append(self, place: Place | None, data: bytes) -> None:
        self._events.append((place, data))
        self._bytes += len(data)
        self._wake()

    def _wake(self) -> None:
        if self._news is not None and not self._news.done():
            self._news.set_result(None)

    # --- out

    def has(self, start: Place, is_known: bool) -> bool:
        """Whether it can tell all behind `start`. `is_known`: the log has surely come that far."""
        if self.is_over or self.topic.what == QUEUE:
            return not self.is_over
        return self._is_whole and self._dropped <= start and (is_known or start <= self._reached)

    @property
    def _reached(self) -> Place:
        """Nothing that is watched happened between the newest event and this."""
        watch = self._watch
        if self._room is not None or self._task.done() or watch.is_listing:
            return self._told
        return max(self._told, behind(watch.index))

    def enter(self, start: Place) -> Reader:
        """Somebody begins to read."""
        number = self._first
        if self.topic.what == QUEUE:  # the newest size is all there is to know
            number = max(number, self._first + len(self._events) - 1)
        reader = Reader(number, start)
        self._readers.add(reader)
        return reader

    def leave(self, reader: Reader) -> None:
        """It reads no more. Without any the watch ends."""
        self._readers.discard(reader)
        if not self._readers:
            self.is_over = True
            self._task.cancel()

    async def take(self, reader: Reader, wait_s: float) -> bytes:
        """What is new for that reader; empty: nothing within that time, or it is over."""
        data = self._next(reader)
        if not (data or self.is_over or reader.is_left):
            if self._news is None or self._news.done():
                self._news = asyncio.get_running_loop().create_future()
            reader.waits = True
            await asyncio.wait([self._news], timeout=wait_s)
            reader.waits = False
            data = self._next(reader)
        return data

    def _next(self, reader: Reader) -> bytes:
        if reader.is_left:
            return b""
        reader.took_at = clock()
        found, size = [], 0
        for place, data in islice(self._events, reader.number - self._first, None):
            reader.number += 1
            if (
                place is None
                or place > reader.start
                or (  # or the queue has moved
                    place.entry >> INDEX_BITS < reader.start.entry >> INDEX_BITS
                )
            ):
                found.append(data)
                size += len(data)
                if size >= _PIECE_BYTES:
                    break
        if self._room is not None and not self._room.done():
            self._room.set_result(None)
        return b"".join(found)

    def place_of(self, reader: Reader) -> Place:
        """Behind which a reader goes on later that has taken all."""
        return max(reader.start, self._reached) if self._is_whole else self._reached
