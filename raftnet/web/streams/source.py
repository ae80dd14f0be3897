"""Source: one watch, a buffer of its newest events, and the readers of those events.

All readers of the same topic share a source, as long as its buffer still has the events that they
need. The buffer is small. When it is full, the source waits for readers that keep taking events,
and *leaves behind* the readers that do not. A reader that was left behind reconnects, and continues
after the last event that it received.

A *topic* is the key, prefix or queue that is watched. A *place* is a position among its changes: a
log entry, and the number of that entry's changes that lie before the position. `behind(N)` is the
place after all changes of entry N. If the nodes no longer know the changes that a watch needs, it
skips them and sends a *listing* of the current keys instead. The source then has a *gap*.

If the topic has `current`, a source that starts at FIRST or before also sends a listing. Such a
topic's source ends after any listing, so that its readers can continue on a shared one.
"""

import asyncio
from collections import deque
from itertools import islice
from typing import NamedTuple

from raftnet.client.aio.client import AsyncClient
from raftnet.client.aio.watching import AsyncWatching
from raftnet.client.core.clocks import clock
from raftnet.client.values.watchevents import SYNCED, WatchEvent
from raftnet.client.watching import QUEUE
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
NO_KEYS = behind(0)  # with `current`: the start of a new reader, which has no keys to discard


class Topic(NamedTuple):
    """The key, prefix or queue that is watched."""

    what: int  # a WatchWhat
    name: bytes
    current: bool = False  # the stream starts with a listing, and each listing ends with SYNCED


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
        self.is_over = False  # the watch has ended, so no further events will arrive
        self.synced_at: Place | None = None  # set if it has ended with the event SYNCED
        # False if the watch starts with a listing, or once it has had to skip changes.
        self._is_gapless = not topic.current or start > FIRST
        self._dropped_up_to = start  # the buffer lacks the events up to this place
        self._received_up_to = start  # all events up to this place have arrived
        # The buffer has server-sent events with their places. Comments, and all events after a gap,
        # have None as their place, which means that no reader skips them.
        self._events: deque[tuple[Place | None, bytes]] = deque()
        self._oldest_number = 0  # the sequence number of the oldest event in the buffer
        self._bytes = 0  # the size of the events in the buffer
        self._readers: set[Reader] = set()
        self._event_added: asyncio.Future[None] | None = None  # readers wait on this
        # None, except while a new event does not fit into the buffer. Readers complete the future.
        self._waiting_for_room: asyncio.Future[None] | None = None
        # A watch begins after the given entry, and `start` may be within its entry, so go back one.
        self._watch = AsyncWatching(
            client,
            topic.what,  # whether the name is a key, a prefix or a queue
            topic.name,
            start.entry - 1,
            None,  # no particular node has to answer
            self._say,  # passes the watch's notices on to the readers, as comments
            topic.current,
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
                    if event.type == SYNCED:
                        self.synced_at = place
                        return
        except RaftnetError as error:
            self._say(str(error))
        finally:
            self.is_over = True
            self._wake_readers()

    def _place_after(self, event: WatchEvent) -> Place:
        """Return the place from which a reader continues after this event, and note any gap."""
        watch = self._watch
        if self.topic.what == QUEUE:
            return behind(event.index)
        if watch.place is not None:  # the place of this event, or None if it is part of a listing
            return Place(*watch.place)
        # The event belongs to a listing, so the watch has skipped changes.
        self._is_gapless = False
        if watch.is_listing:  # more events of the listing follow
            return FIRST  # the earliest place, so a reader that stops here gets it all again
        return behind(event.index)  # the last event of the listing

    def _say(self, text: str) -> None:
        """Add a comment line, which people can read and programs skip. If the buffer is full, the
        comment is dropped: only `_add_event` removes old entries, or waits for readers."""
        if self._bytes <= HELD_BYTES:
            line = " ".join(text.split()).encode("utf-8", "backslashreplace")
            # In server-sent events, a comment starts with a colon. No reader skips it (place None).
            self._append(None, b": %b\n\n" % line)

    async def _add_event(self, place: Place, data: bytes) -> None:
        """Add an event to the buffer. If it is full, first drop old events or wait for readers."""
        while self._events and self._bytes + len(data) > HELD_BYTES:
            if not self._drop_oldest():
                self._waiting_for_room = asyncio.get_running_loop().create_future()
                # Wake up when a reader takes events, or after _LOOK_S to check for stalled readers.
                await asyncio.wait([self._waiting_for_room], timeout=_LOOK_S)
        self._waiting_for_room = None
        self._received_up_to = place
        if self._is_gapless:
            self._append(place, data)
        else:
            # After a gap, places no longer show which events a reader already has. So store the
            # event without a place, and no reader skips it.
            self._append(None, data)

    def _drop_oldest(self) -> bool:
        """Drop the oldest event and return True, unless an active reader still needs it. Stalled
        readers that need the event are left behind."""
        # Events are numbered in sequence, and `reader.number` is the one that a reader gets next.
        needing_oldest = [
            reader for reader in self._readers if reader.number <= self._oldest_number
        ]
        for reader in needing_oldest:
            # A reader is active if it is waiting in `take` for new events, or took some recently.
            if reader.waits or clock() - reader.took_at <= STALLS_S:
                return False
        for reader in needing_oldest:
            reader.is_left = True
            self._readers.discard(reader)
        place, data = self._events.popleft()
        self._oldest_number += 1
        self._bytes -= len(data)
        self._dropped_up_to = place or self._dropped_up_to  # a comment, for example, has no place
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
        """Return whether this source can deliver all events after `start`, the place at which a new
        reader wants to begin.

        A reader may name a place that the log has not reached yet. `is_known` means that the log
        has certainly reached `start`. Without it, the source itself must have reached that
        place."""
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
        # The watch's own position cannot be used in three cases: its last event is not in the
        # buffer yet, the watch has ended, or the watch is within a listing.
        if self._waiting_for_room is not None or self._task.done() or watch.is_listing:
            return self._received_up_to
        return max(self._received_up_to, behind(watch.index))

    def enter(self, start: Place) -> Reader:
        """Add and return a reader that wants the events after `start`. The reader begins at the
        oldest event in the buffer, and `take` skips the events up to `start`."""
        sequence_number = self._oldest_number  # the events are numbered as they enter the buffer
        if self.topic.what == QUEUE:  # for a queue only the newest size matters, so start there
            sequence_number = max(sequence_number, self._oldest_number + len(self._events) - 1)
        reader = Reader(sequence_number, start)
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
        none arrived in time, if the source has ended, or if the reader was left behind
        (`reader.is_left`)."""
        data = self._take_buffered(reader)
        if not (data or self.is_over or reader.is_left):
            if self._event_added is None or self._event_added.done():
                self._event_added = asyncio.get_running_loop().create_future()
            reader.waits = True  # keeps the source from taking it for a stalled reader
            await asyncio.wait([self._event_added], timeout=wait_s)
            reader.waits = False
            data = self._take_buffered(reader)
        return data

    def _take_buffered(self, reader: Reader) -> bytes:
        """Return the reader's next events from the buffer, about _PIECE_BYTES at most. If the
        source is waiting for room in the buffer, wake it."""
        if reader.is_left:  # it was left behind
            return b""
        reader.took_at = clock()
        taken = []
        size = 0
        next_position = reader.number - self._oldest_number  # `number` is that of its next event
        for place, data in islice(self._events, next_position, None):
            reader.number += 1
            # Take only the events that are new to the reader.
            if (
                place is None  # a comment, or an event after a gap
                or place > reader.start
                # The high bits of an entry's number name its shard. If a queue has moved to a shard
                # with a lower number, its events are new although their places are lower.
                or place.entry >> INDEX_BITS < reader.start.entry >> INDEX_BITS
            ):
                taken.append(data)
                size += len(data)
                if size >= _PIECE_BYTES:
                    break
        if self._waiting_for_room is not None and not self._waiting_for_room.done():
            self._waiting_for_room.set_result(None)
        return b"".join(taken)

    def place_of(self, reader: Reader) -> Place:
        """Return the place from which a reader that has taken all events can continue later."""
        if self._is_gapless:  # the reader may have started ahead of the source
            return max(reader.start, self._reached)
        return self._reached
