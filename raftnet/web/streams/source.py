"""Source: one watch, a buffer of its newest events, and the readers of those events.

All readers of the same topic share a source, as long as its buffer still has the events that they
need. The buffer is small. When it is full, the source waits for readers that keep taking events,
and *leaves behind* the readers that do not. A reader that was left behind reconnects, and continues
after the last event that it received.

A *topic* is the key, prefix or queue that is watched. A *place* is a position among its changes: a
log entry, and the number of that entry's changes that lie before the position. `behind(N)` is the
place after all changes of entry N. If the nodes no longer know the changes that a watch needs, it
skips them and sends a *listing* of the current keys instead. The source then has a *gap*.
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

HELD_BYTES = 1024 * 1024  # the size of a source's buffer; one more event may exceed it
STALLS_S = 5.0  # a reader that has taken nothing for this long is not waited for
_PIECE_BYTES = 64 * 1024  # a reader gets about this many bytes of events at once
_LOOK_S = 0.5  # how often a source with a full buffer checks for stalled readers


class Place(NamedTuple):
    """A position in a stream: after the first `change` watched changes of the log entry `entry`.
    Its text is the id of an event."""

    entry: int
    change: int

    def __str__(self) -> str:
        return f"{self.entry}.{self.change}"


def behind(entry: int) -> Place:
    """Return the place after all changes of this log entry."""
    return Place(entry + 1, 0)


FIRST = behind(1)  # before entry 2 no key changes


class Topic(NamedTuple):
    """The key, prefix or queue that is watched."""

    what: int  # a WatchWhat
    name: bytes


class Reader:
    """One reader's position in a source."""

    def __init__(self, number: int, start: Place) -> None:
        self.number = number  # the sequence number of the event that the reader gets next
        self.start = start  # the reader already has the events up to this place
        self.waits = False  # whether it is waiting for the next event
        self.took_at = clock()  # when it last took events
        self.is_left = False  # whether it was left behind, because it reads too slowly


class Source:
    """The events of a topic after the place `start`. For a queue, an event is its new size."""

    def __init__(self, client: AsyncClient, topic: Topic, start: Place) -> None:
        self.topic = topic
        self.is_over = False
        self._is_gapless = True  # False once the watch has had to skip changes
        self._dropped_up_to = start  # the buffer lacks the events up to this place
        self._received_up_to = start  # all events up to this place have arrived
        # The buffer. An event whose place is None goes to every reader, wherever that started.
        self._events: deque[tuple[Place | None, bytes]] = deque()
        self._oldest_number = 0  # the sequence number of the oldest event in the buffer
        self._bytes = 0  # the size of the events in the buffer
        self._readers: set[Reader] = set()
        self._event_added: asyncio.Future[None] | None = None  # readers wait on this
        # Set only while a new event waits for room in the buffer.
        self._room_freed: asyncio.Future[None] | None = None
        # A watch begins after the given entry, and `start` may be within its entry, so go back one.
        self._watch = AsyncWatching(
            client, topic.what, topic.name, start.entry - 1, None, self._say
        )
        self._task = asyncio.create_task(self._run())

    # --- filling the buffer

    async def _run(self) -> None:
        """Copy the watch's events into the buffer as server-sent events, until the watch ends."""
        try:
            async with self._watch as events:
                async for event in events:
                    place = self._place_after(event)
                    data = json_line(watched_object(event))
                    await self._add_event(
                        place, b"id: %b\ndata: %b\n" % (str(place).encode(), data)
                    )
        except RaftnetError as error:
            self._say(str(error))
        finally:
            self.is_over = True
            self._wake_readers()

    def _place_after(self, event: Event) -> Place:
        """Return the place from which a reader continues after this event, and note any gap."""
        watch = self._watch
        if self.topic.what == QUEUE:
            return behind(event.index)
        if watch.place is not None:
            return Place(*watch.place)
        # An event without a place belongs to a listing, so the watch has skipped changes.
        self._is_gapless = False
        if watch.is_listing:  # a reader that stops within a listing needs all of it again
            return FIRST
        return behind(event.index)

    def _say(self, text: str) -> None:
        """Add a comment line, which people can read and programs skip. The comment is dropped if
        the buffer is full, because only events make room."""
        if self._bytes <= HELD_BYTES:
            line = " ".join(text.split()).encode("utf-8", "backslashreplace")
            self._append(None, b": %b\n\n" % line)

    async def _add_event(self, place: Place, data: bytes) -> None:
        """Add an event to the buffer. If it is full, first drop old events or wait for readers."""
        while self._events and self._bytes + len(data) > HELD_BYTES:
            if not self._drop_oldest():
                self._room_freed = asyncio.get_running_loop().create_future()
                # Wake up when a reader takes events, or else to check again for stalled readers.
                await asyncio.wait([self._room_freed], timeout=_LOOK_S)
        self._room_freed = None
        self._received_up_to = place
        if self._is_gapless:
            self._append(place, data)
        else:  # after a gap, every reader needs the event, wherever it started
            self._append(None, data)

    def _drop_oldest(self) -> bool:
        """Drop the oldest event and return True, unless an active reader still needs it. Stalled
        readers that need the event are left behind."""
        # Events are numbered in sequence, and `reader.number` is the one that a reader gets next.
        needing_oldest = [
            reader for reader in self._readers if reader.number <= self._oldest_number
        ]
        for reader in needing_oldest:
            if reader.waits or clock() - reader.took_at <= STALLS_S:
                return False
        for reader in needing_oldest:
            reader.is_left = True  # left behind
            self._readers.discard(reader)
        place, data = self._events.popleft()
        self._oldest_number += 1
        self._bytes -= len(data)
        self._dropped_up_to = place or self._dropped_up_to
        return True

    def _append(self, place: Place | None, data: bytes) -> None:
        self._events.append((place, data))
        self._bytes += len(data)
        self._wake_readers()

    def _wake_readers(self) -> None:
        if self._event_added is not None and not self._event_added.done():
            self._event_added.set_result(None)

    # --- reading from the buffer

    def has(self, start: Place, is_known: bool) -> bool:
        """Return whether this source can deliver all events after `start`. A reader may name a
        place that the log has not reached. So unless the caller knows that it has (`is_known`), the
        source itself must have reached `start`."""
        if self.is_over:
            return False
        if self.topic.what == QUEUE:  # a queue's reader needs only the newest size
            return True
        has_all_since_start = self._is_gapless and self._dropped_up_to <= start
        return has_all_since_start and (is_known or start <= self._reached)

    @property
    def _reached(self) -> Place:
        """The latest place up to which the source has received every watched change. It may be
        later than the newest event."""
        watch = self._watch
        # The watch's own position cannot be used if an event that it has delivered still waits for
        # room, if it has ended, or if it is within a listing.
        if self._room_freed is not None or self._task.done() or watch.is_listing:
            return self._received_up_to
        return max(self._received_up_to, behind(watch.index))

    def enter(self, start: Place) -> Reader:
        """Add and return a reader that wants the events after `start`."""
        number = self._oldest_number
        if self.topic.what == QUEUE:  # only the newest size matters, so start at the last event
            number = max(number, self._oldest_number + len(self._events) - 1)
        reader = Reader(number, start)
        self._readers.add(reader)
        return reader

    def leave(self, reader: Reader) -> None:
        """Remove a reader. The watch ends when the last reader has left."""
        self._readers.discard(reader)
        if not self._readers:
            self.is_over = True
            self._task.cancel()

    async def take(self, reader: Reader, wait_s: float) -> bytes:
        """Return the reader's next events, and wait up to `wait_s` for some. The result is empty if
        none arrived in time, if the source has ended, or if the reader was left behind."""
        data = self._take_buffered(reader)
        if not (data or self.is_over or reader.is_left):
            if self._event_added is None or self._event_added.done():
                self._event_added = asyncio.get_running_loop().create_future()
            reader.waits = True
            await asyncio.wait([self._event_added], timeout=wait_s)
            reader.waits = False
            data = self._take_buffered(reader)
        return data

    def _take_buffered(self, reader: Reader) -> bytes:
        """Return the reader's next events from the buffer, about _PIECE_BYTES at most, and wake an
        event that waits for room."""
        if reader.is_left:
            return b""
        reader.took_at = clock()
        taken = []
        size = 0
        for place, data in islice(self._events, reader.number - self._oldest_number, None):
            reader.number += 1
            # Skip the events that the reader had before it started. The bits of an index above
            # INDEX_BITS name the shard. So if a queue has moved to a shard with a lower number, its
            # events are new although their places are lower.
            if (
                place is None
                or place > reader.start
                or place.entry >> INDEX_BITS < reader.start.entry >> INDEX_BITS
            ):
                taken.append(data)
                size += len(data)
                if size >= _PIECE_BYTES:
                    break
        if self._room_freed is not None and not self._room_freed.done():
            self._room_freed.set_result(None)
        return b"".join(taken)

    def place_of(self, reader: Reader) -> Place:
        """Return the place from which a reader that has taken all events can continue later."""
        if self._is_gapless:  # the reader may have started ahead of the source
            return max(reader.start, self._reached)
        return self._reached
