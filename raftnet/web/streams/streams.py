"""Streams of changes as server-sent events (text/event-stream), which browsers can read.

    id: 8.1                                     after the first change of log entry 8
    data: {"index": 8, "type": "put", ...}      as `mqclient watch --json` prints it

A reader that reconnects with its last id gets every later change exactly once, from any web process
and after any change of leader. If those changes are no longer known, an event `gone` says so, and
the current contents follow, marked as `listed`. A reader gets the current id at the start, and
whenever nothing has happened for a while. Otherwise the id of a quiet stream would become too old.

With `current`, a stream starts with such a listing, but without `gone`, and each listing ends with
an event `synced`. Until then the id is FIRST, so a reader that reconnects gets `gone` and a whole
listing.

A *topic* is the key, prefix or queue that is watched. A *place* is the position that an id names,
and `behind(N)` is the place after all changes of log entry N. FIRST is the earliest place. A
*source* is one watch of a topic with a buffer of its events, which several readers share.
"""

import re
from collections.abc import AsyncIterator

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.watchevents import PUT, WatchEvent
from raftnet.client.watching import KEY, QUEUE
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import watched_object
from raftnet.web.http.messages import json_line
from raftnet.web.streams.source import FIRST, NO_KEYS, Place, Reader, Source, Topic, behind

HEARTBEAT_S = 15.0
_RETRY_MS = 1_000  # a browser reconnects after this time
_ID = re.compile(r"(\d{1,18})(?:\.(\d{1,18}))?", re.ASCII)


def read_place(text: str) -> Place:
    """Parse an event id, or the index of the log entry after which a stream is to start. Raises
    MalformedError."""
    match = _ID.fullmatch(text.strip())
    if match is None:
        raise MalformedError(f"expected an event id such as 8.1 or a log index, got {text[:50]!r}")
    entry, change = match.groups()
    if change is None:
        place = behind(int(entry))
    else:
        place = Place(int(entry), int(change))
    return max(FIRST, place)


async def _next_piece(source: Source, reader: Reader) -> bytes:
    """Return the reader's next events, or else a heartbeat. The result is empty if the source has
    ended, or has dropped the reader as too slow."""
    data = await source.take(reader, HEARTBEAT_S)
    if data or reader.is_left or source.is_over:
        return data
    return b": nothing new\nid: %b\n\n" % str(max(source.place_of(reader), FIRST)).encode()


class Streams:
    """The streams of one web process, and the sources (source.py) that they share."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._sources: dict[Topic, list[Source]] = {}

    async def begin(self, topic: Topic, start: Place | None) -> AsyncIterator[bytes]:
        """Return a stream of the changes after `start`. With None, the stream starts at the
        present, and a stream of one key begins with that key's current value."""
        if start is None and topic.current:
            return self._pieces(topic, NO_KEYS, is_start_reached=False, initial_data=b"")
        # A queue's stream sends only its newest size, so it can start at FIRST without a read.
        if start is not None or topic.what == QUEUE:
            # The log has always reached FIRST, but a caller's `start` may lie in the future.
            is_start_reached = start is None
            return self._pieces(topic, start or FIRST, is_start_reached, initial_data=b"")
        # Read the key, which also gives the current log index. For a prefix only that index is
        # needed, so any key will do; "-" stands in for the empty prefix.
        item = await self._client.kv_get(topic.name or b"-")
        index = self._client.read_index or 0
        initial_data = b""
        if topic.what == KEY and item is not None:
            event = WatchEvent(PUT, topic.name, item.version, index, item.value)
            initial_data = b"data: %b\n" % json_line(watched_object(event))
        return self._pieces(topic, behind(index), is_start_reached=True, initial_data=initial_data)

    async def _pieces(
        self, topic: Topic, start: Place, is_start_reached: bool, initial_data: bytes
    ) -> AsyncIterator[bytes]:
        """Yield the bytes of a stream. `is_start_reached` means that the log has certainly reached
        `start`. `initial_data` is the data line of an initial event, or empty."""
        yield b"retry: %d\nid: %b\n%b\n" % (
            _RETRY_MS,
            str(max(start, FIRST)).encode(),
            initial_data,
        )
        while True:
            source = self._source(topic, start, is_start_reached)
            reader = source.enter(start)
            try:
                while data := await _next_piece(source, reader):
                    yield data
            finally:
                source.leave(reader)
                if source.is_over:
                    self._forget(source)
            if reader.is_left or source.synced_at is None:
                return
            start, is_start_reached = source.synced_at, True

    def _source(self, topic: Topic, start: Place, is_start_reached: bool) -> Source:
        """Return a source that has all events after `start`. Start a new one if there is none.
        Unless the log has certainly reached `start` (`is_start_reached`), only a source that has
        reached it fits."""
        sources = self._sources.setdefault(topic, [])
        for source in sources:
            if source.has(start, is_start_reached):
                return source
        sources.append(Source(self._client, topic, start))
        return sources[-1]

    def _forget(self, source: Source) -> None:
        sources = self._sources.get(source.topic, [])
        if source in sources:
            sources.remove(source)
        if not sources:
            self._sources.pop(source.topic, None)
