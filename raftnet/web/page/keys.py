"""Keys as a tree: their slashes make folders. Only what is shown is read: behind the first key of a
folder the next one asked for is the first behind the whole folder."""

import codecs
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.config import WireConfig
from raftnet.report.jsonforms import printable
from raftnet.web.page.queues import path_of
from raftnet.web.page.stream import Stream

_SHOWN = 100
_ASKED = 20  # at once: their values come with them
SCANNED_MAX = 20_000  # keys that one request of a search examines
SCANNED_BYTES_MAX = 4 << 20  # it also stops once it has read this much
_SCANNED_AT_ONCE = 2_000
_TEXT_MAX = 60  # characters of a value
_KEY_BYTES_MAX = WireConfig().queue_name_bytes_max


async def list_folder(
    stream: Stream, client: AsyncClient, prefix: bytes, after: bytes
) -> dict[str, Any]:
    """What is in a folder, behind that key. `more`: behind which the rest is; or null."""
    leader = await stream.leader()
    folders: list[dict[str, Any]] = []
    keys: list[dict[str, Any]] = []
    more = True
    while more and len(folders) + len(keys) < _SHOWN:
        more, found = await client.kv_page(prefix, after, _ASKED, leader)
        more = more and bool(found)
        for place, (key, version, value) in enumerate(found, 1):
            if key <= after:
                continue  # of a folder that is known
            name, slash, _ = key[len(prefix) :].partition(b"/")
            after = key
            if slash:
                folder = prefix + name + slash
                folders.append({"name": printable(name), "path": path_of(folder)})
                after = folder.ljust(_KEY_BYTES_MAX, b"\xff")
                more = True
            else:
                keys.append(_row(prefix, key, version, value))
            if len(folders) + len(keys) == _SHOWN:
                more = more or place < len(found)
                break
    return {"folders": folders, "keys": keys, "more": path_of(after) if more else None}


async def search(
    stream: Stream, client: AsyncClient, prefix: bytes, find: bytes, after: bytes
) -> dict[str, Any]:
    """Return the keys after `after` whose name contains `find` after the prefix, ignoring case.

    One call examines a bounded number of keys (`scanned`), so it may find none although there are
    some. `more` is the `after` for the next call, or None at the end."""
    leader = await stream.leader()
    wanted = printable(find).casefold()
    keys: list[dict[str, Any]] = []
    more, scanned, size = True, 0, 0
    while more and len(keys) < _SHOWN and scanned < SCANNED_MAX and size < SCANNED_BYTES_MAX:
        more, found = await client.kv_page(prefix, after, _SCANNED_AT_ONCE, leader)
        more = more and bool(found)
        for key, version, value in found:
            if len(keys) == _SHOWN:
                more = True
                break
            after, scanned, size = key, scanned + 1, size + len(key) + len(value)
            if wanted in printable(key[len(prefix) :]).casefold():
                keys.append(_row(prefix, key, version, value))
    return {"keys": keys, "scanned": scanned, "more": path_of(after) if more else None}


def _row(prefix: bytes, key: bytes, version: int, value: bytes) -> dict[str, Any]:
    return {
        "name": printable(key[len(prefix) :]),
        "path": path_of(key),
        "version": version,
        "size": len(value),
        "text": _beginning(value),
    }


def _beginning(value: bytes) -> str | None:
    """Of a text; None: it is none."""
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(value[: 4 * _TEXT_MAX])
    except UnicodeDecodeError:
        return None
    return text[:_TEXT_MAX]
