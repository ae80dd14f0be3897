"""Reads the dictionary from the storage directory of an original zatt node, which has these files:

    compact     MessagePack: {"count", "term", "data": a snapshot of the dictionary}
    log         the header of a MessagePack array, padded with zeros to 5 bytes, and then each
                change since the snapshot:
                {"term", "data": {"action": "change" or "delete", "key", "value"}}
    state       JSON: the term and the vote, which the import does not need

This module writes nothing. A small dictionary has no `compact` yet. zatt treats its whole log as
committed when it starts, so the whole log is applied here too.

zatt never writes an empty file, or a `compact` without a `log`. Such files can only come from a
failed copy, so they count as damage.
"""

import os
from typing import Any, NamedTuple

from raftnet.errors import MalformedError
from raftnet.zatt import messagepack
from raftnet.zatt.stored import CLUSTER

_COMPACT = "compact"
_LOG = "log"
_HEAD_BYTES = 5  # the size of the log's header
_ACTIONS = ("change", "delete")


class Persisted(NamedTuple):
    """The dictionary that was read from a storage directory."""

    data: dict[Any, Any]  # without the key `cluster`
    damage: str  # describes the damage in the log; "" if there is none


def read(directory: str) -> Persisted:
    """Return the dictionary in a storage directory, with the log applied up to any damage.

    Raises MalformedError if the directory has no zatt data, or if its `compact` is damaged.
    """
    if os.path.isfile(directory):  # the user has named one of the files
        directory = os.path.dirname(directory)
    compact = _read_file(directory, _COMPACT)
    log = _read_file(directory, _LOG)
    if compact is None and log is None:
        raise MalformedError(_no_data_text(directory))
    data: dict[Any, Any] = {}
    if compact is not None:
        data = _unpack_snapshot(compact, os.path.join(directory, _COMPACT))
    if log is None:
        damage = "the file is missing"
    else:
        damage = _replay(log, data)
    data.pop(CLUSTER, None)  # zatt's list of its members, which is not imported
    if damage:
        damage = f"{os.path.join(directory, _LOG)} is damaged: {damage}"
    return Persisted(data, damage)


def _no_data_text(directory: str) -> str:
    """Return the error text for a directory without zatt data.

    If a subdirectory has a log, the text suggests that subdirectory.
    """
    text = (
        f"{directory} contains no zatt data: expected a directory with a file named {_COMPACT} "
        f"or {_LOG}"
    )
    for name in _list_directory(directory):
        if os.path.exists(os.path.join(directory, name, _LOG)):
            return text + f", such as {os.path.join(directory, name)}"
    return text


def _unpack_snapshot(compact: bytes, path: str) -> dict[Any, Any]:
    """Return the dictionary in the contents of the file `compact`. Raises MalformedError."""
    try:
        snapshot = messagepack.unpack(compact)
    except MalformedError as error:
        raise MalformedError(
            f"{path} is damaged: {error}; import another node's directory instead"
        ) from error
    if not isinstance(snapshot, dict) or not isinstance(snapshot.get("data"), dict):
        raise MalformedError(
            f"{path} contains no dictionary; import another node's directory instead"
        )
    return snapshot["data"]


def _list_directory(directory: str) -> list[str]:
    """Return the sorted names in a directory, or none if it cannot be read."""
    try:
        return sorted(os.listdir(directory))
    except OSError:
        return []


def _read_file(directory: str, name: str) -> bytes | None:
    """Return the contents of a file, or None if it does not exist. Raises MalformedError."""
    path = os.path.join(directory, name)
    # A dictionary may have any size, so only a file that is sure to end can be read.
    if os.path.exists(path) and not os.path.isfile(path):
        raise MalformedError(f"{path} is not a regular file: name a zatt node's storage directory")
    try:
        with open(path, "rb") as file:
            return file.read()
    except FileNotFoundError, NotADirectoryError:
        return None
    except OSError as error:
        raise MalformedError(f"{path}: {error.strerror}") from error


def _replay(log: bytes, data: dict[Any, Any]) -> str:
    """Apply the log's changes to `data`, up to the first damaged entry.

    Return a description of the damage, or "" if the whole log was applied.
    """
    count = _entry_count(log[:_HEAD_BYTES])
    if count is None:
        return "the file does not start like a zatt log"
    offset = _HEAD_BYTES
    for number in range(1, count + 1):
        try:
            entry, end = messagepack.unpack_from(log, offset)
            _apply_entry(entry, data)
        except MalformedError as error:
            return f"entry {number} of {count}, at byte {offset}: {error}"
        offset = end
    return ""


def _entry_count(head: bytes) -> int | None:
    """Return the number of entries that a log's header announces, or None if it is invalid."""
    if len(head) < _HEAD_BYTES:
        return None
    mark = head[0]  # in MessagePack, the first byte gives the type
    if 0x90 <= mark <= 0x9F:  # a short array, with the count in the low 4 bits
        return mark & 0x0F
    if mark == 0xDC:  # an array with a 16-bit count
        return int.from_bytes(head[1:3], "big")
    if mark == 0xDD:  # an array with a 32-bit count
        return int.from_bytes(head[1:5], "big")
    return None


def _apply_entry(entry: object, data: dict[Any, Any]) -> None:
    """Apply one entry of the log to `data`. Raises MalformedError if it is not an update."""
    change = None
    if isinstance(entry, dict):
        change = entry.get("data")
    if not isinstance(change, dict) or change.get("action") not in _ACTIONS or "key" not in change:
        raise MalformedError("the entry is not a dictionary update")
    key = change["key"]
    if isinstance(key, (list, dict)):
        return  # the key was a tuple, which zatt itself cannot read back either
    if change["action"] == "delete":
        data.pop(key, None)  # the log may delete a key twice
    else:
        data[key] = change.get("value")
