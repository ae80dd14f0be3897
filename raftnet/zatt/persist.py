"""The persist directory of a node of zatt: what its dictionary has.

    compact     MessagePack: {"count", "term", "data": the dictionary as it was once}
    log         5 bytes, an array's head with zeros behind it, then what followed:
                {"term", "data": {"action": "change" or "delete", "key", "value"}}
    state       JSON: term and vote, which nobody needs any more

Rules: nothing is written here. A small dictionary has no `compact` yet. zatt counts the whole log
as committed when it starts, so it is taken whole. An empty file, and a `compact` without a `log`,
are what is left of a copy that failed: zatt writes neither.
"""

import os
from typing import Any, NamedTuple

from raftnet.errors import MalformedError
from raftnet.zatt import messagepack
from raftnet.zatt.stored import CLUSTER

_COMPACT, _LOG = "compact", "log"
_HEAD_BYTES = 5
_ACTIONS = ("change", "delete")


class Persisted(NamedTuple):
    """What was read."""

    data: dict[Any, Any]  # without the key `cluster`
    damage: str  # what could not be read, and where; "": nothing


def read(directory: str) -> Persisted:
    """Raises MalformedError where no dictionary is there, or its oldest part is damaged."""
    if os.path.isfile(directory):  # one of the two was named
        directory = os.path.dirname(directory)
    compact, log = (_content(directory, name) for name in (_COMPACT, _LOG))
    if compact is None and log is None:
        inner = [
            name
            for name in _folders(directory)
            if os.path.exists(os.path.join(directory, name, _LOG))
        ]
        raise MalformedError(
            f"{directory} contains no zatt data: expected a directory with a file named {_COMPACT} "
            f"or {_LOG}" + (f", such as {os.path.join(directory, inner[0])}" if inner else "")
        )
    data: dict[Any, Any] = {}
    if compact is not None:
        path = os.path.join(directory, _COMPACT)
        try:
            found = messagepack.unpack(compact)
        except MalformedError as error:
            raise MalformedError(
                f"{path} is damaged: {error}; import another node's directory instead"
            ) from error
        if not isinstance(found, dict) or not isinstance(found.get("data"), dict):
            raise MalformedError(
                f"{path} contains no dictionary; import another node's directory instead"
            )
        data |= found["data"]
    damage = "the file is missing" if log is None else _replay(log, data)
    data.pop(CLUSTER, None)
    return Persisted(data, damage and f"{os.path.join(directory, _LOG)} is damaged: {damage}")


def _folders(directory: str) -> list[str]:
    try:
        return sorted(os.listdir(directory))
    except OSError:
        return []


def _content(directory: str, name: str) -> bytes | None:
    """None: there is no such file."""
    path = os.path.join(directory, name)
    try:
        with open(path, "rb") as file:
            return file.read()
    except (FileNotFoundError, NotADirectoryError):
        return None
    except OSError as error:
        raise MalformedError(f"{path}: {error.strerror}") from error


def _replay(log: bytes, data: dict[Any, Any]) -> str:
    """Make the changes of the log; gives what is wrong with it, up to which all are made."""
    count = _count(log[:_HEAD_BYTES])
    if count is None:
        return "the file does not start like a zatt log"
    at = _HEAD_BYTES
    for number in range(1, count + 1):
        try:
            entry, end = messagepack.unpack_from(log, at)
            _change(entry, data)
        except MalformedError as error:
            return f"entry {number} of {count}, at byte {at}: {error}"
        at = end
    return ""


def _count(head: bytes) -> int | None:
    """How many entries follow."""
    if len(head) < _HEAD_BYTES:
        return None
    if 0x90 <= head[0] <= 0x9F:
        return head[0] & 0x0F
    return {0xDC: int.from_bytes(head[1:3], "big"), 0xDD: int.from_bytes(head[1:5], "big")}.get(
        head[0]
    )


def _change(entry: object, data: dict[Any, Any]) -> None:
    change = entry.get("data") if isinstance(entry, dict) else None
    if not isinstance(change, dict) or change.get("action") not in _ACTIONS or "key" not in change:
        raise MalformedError("the entry is not a dictionary update")
    key = change["key"]
    if isinstance(key, (list, dict)):
        return  # a tuple as a key, which zatt has lost too
    if change["action"] == "delete":
        data.pop(key, None)  # perhaps again
    else:
        data[key] = change.get("value")
