"""The data for the Keys view, which shows the keys as a tree: their slashes make folders.

A listing does not read the contents of subfolders. After the first key of a subfolder, it skips to
the first key after that whole subfolder.
"""

import codecs
import time
from typing import Any
from urllib.parse import unquote_to_bytes

from raftnet.client.aio.client import AsyncClient
from raftnet.client.values.checks import to_bytes
from raftnet.config import WireConfig
from raftnet.report.jsonforms import printable
from raftnet.web.dashboard.queues import path_of
from raftnet.web.dashboard.stream import Stream

_SHOWN = 100  # keys and folders in one response
_LISTED_AT_ONCE = 20  # keys per request of a listing; few, because their values come with them
SCANNED_MAX = 20_000  # keys that one request of a search examines
SCANNED_BYTES_MAX = 4 << 20  # it also stops once it has read this much
_SCANNED_AT_ONCE = 2_000
_TEXT_MAX = 60  # characters of a value
_KEY_BYTES_MAX = WireConfig().queue_name_bytes_max


async def list_folder(
    stream: Stream, client: AsyncClient, prefix: bytes, after: bytes
) -> dict[str, Any]:
    """Return the subfolders and keys of the folder `prefix` that come after the key `after`. The
    result's field "more" is the cursor of the next page, or None at the end."""
    # `stream` polls the cluster. Read the leader's own state, which writes no log entry.
    leader = await stream.leader()
    folders: list[dict[str, Any]] = []
    keys: list[dict[str, Any]] = []
    listing = {"folders": folders, "keys": keys, "more": None, "time": time.time()}
    has_more = True
    while has_more:
        has_more, page = await client.kv_page(prefix, after, _LISTED_AT_ONCE, leader)
        has_more = has_more and bool(page)
        for key, version, value in page:
            if key <= after:
                continue  # the key is in a subfolder that is already listed
            if len(folders) + len(keys) == _SHOWN:
                return listing | {"more": path_of(after)}
            name, slash, _ = key[len(prefix) :].partition(b"/")
            after = key
            if slash:
                folder = prefix + name + slash
                folders.append({"name": printable(name), "path": path_of(folder)})
                after = folder.ljust(_KEY_BYTES_MAX, b"\xff")  # the subfolder's last possible key
            else:
                keys.append(_row(prefix, key, version, value))
    return listing


async def search(
    stream: Stream, client: AsyncClient, prefix: bytes, find: bytes, after: bytes
) -> dict[str, Any]:
    """Return the keys in the folder `prefix` and its subfolders that contain `find`, ignoring case.
    The prefix itself is not searched. The search starts after the key `after`.

    One call examines a bounded number of keys (`scanned`), so it may find none although there are
    some. The result's field "more" is the cursor for the next call, or None at the end."""
    # `stream` polls the cluster. Read the leader's own state, which writes no log entry.
    leader = await stream.leader()
    wanted = printable(find).casefold()
    keys: list[dict[str, Any]] = []
    has_more = True
    scanned = 0
    bytes_read = 0
    while (
        has_more and len(keys) < _SHOWN and scanned < SCANNED_MAX and bytes_read < SCANNED_BYTES_MAX
    ):
        has_more, page = await client.kv_page(prefix, after, _SCANNED_AT_ONCE, leader)
        has_more = has_more and bool(page)
        for key, version, value in page:
            if len(keys) == _SHOWN:
                has_more = True
                break
            after = key
            scanned += 1
            bytes_read += len(key) + len(value)
            if wanted in printable(key[len(prefix) :]).casefold():
                keys.append(_row(prefix, key, version, value))
    return {"keys": keys, "scanned": scanned, "more": path_of(after) if has_more else None}


def key_of_cursor(cursor: str) -> bytes:
    """Return the key after which a page starts. A cursor is an escaped key, because JSON and
    JavaScript cannot carry bytes that are not UTF-8."""
    return unquote_to_bytes(to_bytes(cursor))


def _row(prefix: bytes, key: bytes, version: int, value: bytes) -> dict[str, Any]:
    return {
        "name": printable(key[len(prefix) :]),
        "path": path_of(key),
        "version": version,
        "size": len(value),
        "text": _text_preview(value),
    }


def _text_preview(value: bytes) -> str | None:
    """Return the first characters of a value, or None if the value does not start as UTF-8 text."""
    # A character has at most 4 bytes. An incremental decoder accepts one that was cut in two.
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(value[: 4 * _TEXT_MAX])
    except UnicodeDecodeError:
        return None
    return text[:_TEXT_MAX]
