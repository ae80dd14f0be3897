"""The route for the cluster's log, in the format of `mqclient log`.

The log is read and sent in pieces, so it may have any length. An entry with very many commands is
formatted in a thread, off the event loop.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Any

from raftnet.raft.entry import Entry, EntryKind
from raftnet.report.entries import entry_commands
from raftnet.web.api import answers, nodes
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import positive
from raftnet.web.api.routes import Answer, Parameter, Route
from raftnet.web.api.schemas import LINES, as_json, listed
from raftnet.web.http.messages import JSON, TEXT, Response

_LARGE_BYTES = 20_000  # formatting a larger entry may take more than a few milliseconds
_PIECE_BYTES = 100_000
_INDEX_MAX = 10**18 - 1
_NUMBER = {"type": "integer", "minimum": 1, "maximum": _INDEX_MAX}
_positive = positive(_INDEX_MAX)


async def read_log(call: Call) -> Response:
    """Return committed entries."""
    node = await nodes.chosen(call)
    entries = call.client.log(call.given.get("from", 1), call.given.get("limit"), node)
    if call.wants_json:
        return await answers.pieces(answers.json_list(_objects(entries)), JSON)
    return await answers.pieces(_lines(entries), TEXT)


async def _pages(entries: AsyncIterator[Entry]) -> AsyncIterator[list[tuple[Entry, list[str]]]]:
    """Yield pages of entries, each entry with the text of its commands."""
    page, size = [], 0
    async for entry in entries:
        is_large = len(entry.payload) > _LARGE_BYTES
        page.append(
            (
                entry,
                await asyncio.to_thread(entry_commands, entry)
                if is_large
                else entry_commands(entry),
            )
        )
        size += len(entry.payload)
        if size > _PIECE_BYTES:
            yield page
            page, size = [], 0
    yield page


async def _lines(entries: AsyncIterator[Entry]) -> AsyncGenerator[bytes, None]:
    async for page in _pages(entries):
        yield "".join(
            [
                f"{entry.index}.{offset} {entry.term} {text}\n"
                for entry, texts in page
                for offset, text in enumerate(texts)
            ]
        ).encode()


async def _objects(entries: AsyncIterator[Entry]) -> AsyncIterator[list[dict[str, Any]]]:
    async for page in _pages(entries):
        yield [
            {
                "index": entry.index,
                "offset": offset,
                "term": entry.term,
                "kind": EntryKind(entry.kind).name.lower(),
                "command": text,
            }
            for entry, texts in page
            for offset, text in enumerate(texts)
        ]


ROUTES = (
    Route(
        "GET",
        "/log",
        read_log,
        "read the committed commands in the replicated log",
        {
            200: Answer(
                "one line per command: INDEX.N TERM COMMAND, where N is the command's "
                "zero-based position in its log entry",
                LINES | as_json(listed("LoggedCommand")),
            )
        },
        (
            Parameter("from", _positive, "index of the first log entry to return", _NUMBER),
            Parameter("limit", _positive, "maximum number of log entries", _NUMBER),
            nodes.NODE,
        ),
    ),
)
