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
_ASKED = 20                 # at once: their values come with them
_TEXT_MAX = 60              # characters of a value
_KEY_BYTES_MAX = WireConfig().queue_name_bytes_max


async def list_folder(stream: Stream, client: AsyncClient, prefix: bytes,
                      after: bytes) -> dict[str, Any]:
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
                continue                    # of a folder that is known
            name, slash, _ = key[len(prefix):].partition(b"/")
            after = key
            if slash:
                folder = prefix + name + slash
                folders.append({"name": printable(name), "path": path_of(folder)})
                after = folder.ljust(_KEY_BYTES_MAX, b"\xff")
                more = True
            else:
                keys.append({"name": printable(name), "path": path_of(key), "version": version,
                             "size": len(value), "text": _beginning(value)})
            if len(folders) + len(keys) == _SHOWN:
                more = more or place < len(found)
                break
    return {"folders": folders, "keys": keys, "more": path_of(after) if more else None}


def _beginning(value: bytes) -> str | None:
    """Of a text; None: it is none."""
    try:
        text = codecs.getincrementaldecoder("utf-8")().decode(value[:4 * _TEXT_MAX])
    except UnicodeDecodeError:
        return None
    return text[:_TEXT_MAX]
