"""The route for the cluster's log, in the format of `mqclient log`.

Each entry of the Raft log holds one or more commands. The log is read and sent in pages, so it may
have any length. An entry with very many commands is formatted in a thread, off the event loop.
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
_PAGE_BYTES = 100_000
_INDEX_MAX = 10**18 - 1
_NUMBER = {"type": "integer", "minimum": 1, "maximum": _INDEX_MAX}
_read_positive = positive(_INDEX_MAX)


async def read_log(call: Call) -> Response:
    """Return the commands of the committed entries that `?from=` and `?limit=` select."""
    node = await nodes.chosen(call)  # the address in `?node=`, or None for the leader
    entries = call.client.log(call.given.get("from", 1), call.given.get("limit"), node)
    if call.wants_json:
        return await answers.pieces(answers.json_list(_object_pages(entries)), JSON)
    return await answers.pieces(_text_pieces(entries), TEXT)


async def _pages(entries: AsyncIterator[Entry]) -> AsyncIterator[list[tuple[Entry, list[str]]]]:
    """Yield pages of entries, each entry with the text of its commands."""
    page = []
    page_bytes = 0
    async for entry in entries:
        if len(entry.payload) > _LARGE_BYTES:
            page.append((entry, await asyncio.to_thread(entry_commands, entry)))
        else:
            page.append((entry, entry_commands(entry)))
        page_bytes += len(entry.payload)
        if page_bytes > _PAGE_BYTES:
            yield page
            page = []
            page_bytes = 0
    yield page


async def _text_pieces(entries: AsyncIterator[Entry]) -> AsyncGenerator[bytes]:
    async for page in _pages(entries):
        yield _page_text(page).encode()


def _page_text(page: list[tuple[Entry, list[str]]]) -> str:
    """Return a line for each command in a page of entries."""
    lines = []
    for entry, commands in page:
        for offset, command in enumerate(commands):
            lines.append(f"{entry.index}.{offset} {entry.term} {command}\n")
    return "".join(lines)


async def _object_pages(entries: AsyncIterator[Entry]) -> AsyncIterator[list[dict[str, Any]]]:
    async for page in _pages(entries):
        yield _page_objects(page)


def _page_objects(page: list[tuple[Entry, list[str]]]) -> list[dict[str, Any]]:
    """Return a JSON object for each command in a page of entries."""
    objects = []
    for entry, commands in page:
        for offset, command in enumerate(commands):
            objects.append(
                {
                    "index": entry.index,
                    "offset": offset,
                    "term": entry.term,
                    "kind": EntryKind(entry.kind).name.lower(),
                    "command": command,
                }
            )
    return objects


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
            Parameter("from", _read_positive, "index of the first log entry to return", _NUMBER),
            Parameter("limit", _read_positive, "maximum number of log entries", _NUMBER),
            nodes.NODE,
        ),
    ),
)
