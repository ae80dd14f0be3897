"""What a reader of changes is sent, as browsers know it: text/event-stream.

    id: 8.1                                     behind the first change of entry 8
    data: {"index": 8, "type": "put", ...}      as `mqclient watch --json` prints it

Rules: whoever comes back with the id that it had last is told all that followed, once, by any web
process and after any change of leader. Where that is not known any more, an event `gone` says so,
and all that is there now follows, as `listed`. A reader is told the present id at the beginning and
whenever nothing happened for a while: without it a quiet one would have an id that is too old.
"""

import re
from collections.abc import AsyncIterator

from raftnet.client.aio.client import AsyncClient
from raftnet.client.watching import KEY, PUT, QUEUE, Event
from raftnet.errors import MalformedError
from raftnet.report.jsonforms import watched_object
from raftnet.web.http.messages import json_line
from raftnet.web.streams.source import FIRST, Place, Source, Topic, behind

HEARTBEAT_S = 15.0
_RETRY_MS = 1_000  # a browser comes back after so long
_ID = re.compile(r"(\d{1,18})(?:\.(\d{1,18}))?", re.ASCII)


def read_place(text: str) -> Place:
    """An id, or the index of an entry after which all is wanted. Raises MalformedError."""
    found = _ID.fullmatch(text.strip())
    if found is None:
        raise MalformedError(f"expected an event id such as 8.1 or a log index, got {text[:50]!r}")
    entry = int(found[1])
    return max(FIRST, behind(entry) if found[2] is None else Place(entry, int(found[2])))


class Streams:
    """Of one web process."""

    def __init__(self, client: AsyncClient) -> None:
        self._client = client
        self._sources: dict[Topic, list[Source]] = {}

    async def begin(self, topic: Topic, start: Place | None) -> AsyncIterator[bytes]:
        """What is behind `start`, or from now on: then first a key as it is."""
        if start is not None or topic.what == QUEUE:
            return self._pieces(topic, start or FIRST, start is None, b"")
        # Of a prefix only the index counts, which any read gives.
        item = await self._client.kv_get(topic.name or b"-")
        index = self._client.read_index or 0
        first = b""
        if topic.what == KEY and item is not None:
            event = Event(PUT, topic.name, item.version, index, item.value)
            first = b"data: %b\n" % json_line(watched_object(event))
        return self._pieces(topic, behind(index), True, first)

    async def _pieces(
        self, topic: Topic, start: Place, is_known: bool, first: bytes
    ) -> AsyncIterator[bytes]:
        yield b"retry: %d\nid: %b\n%b\n" % (_RETRY_MS, str(start).encode(), first)
        source = self._source(topic, start, is_known)
        reader = source.enter(start)
        try:
            while True:
                data = await source.take(reader, HEARTBEAT_S)
                if data:
                    yield data
                elif reader.is_left or source.is_over:
                    return
                else:
                    yield b": nothing new\nid: %b\n\n" % str(source.place_of(reader)).encode()
        finally:
            source.leave(reader)
            if source.is_over:
                self._forget(source)

    def _source(self, topic: Topic, start: Place, is_known: bool) -> Source:
        sources = self._sources.setdefault(topic, [])
        for source in sources:
            if source.has(start, is_known):
                return source
        sources.append(Source(self._client, topic, start))
        return sources[-1]

    def _forget(self, source: Source) -> None:
        sources = self._sources.get(source.topic, [])
        if source in sources:
            sources.remove(source)
        if not sources:
            self._sources.pop(source.topic, None)
