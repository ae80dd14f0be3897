"""What a node of zatt has kept, into a cluster.

Rules: each key is set whole or not at all. Whatever happens, the import can be repeated: what is
there already is left alone.
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftnet.client.client import Client
from raftnet.errors import MalformedError, StateRefusedError
from raftnet.wire.commands import Status
from raftnet.zatt import cluster, stored

_REFUSED = (TypeError, ValueError, OverflowError, MalformedError)
_ABSENT = {"absent": True}


class Imported(NamedTuple):
    """What became of each key."""

    written: list[object]
    same: list[object]  # had this value
    kept: list[object]  # had another value, and has it still
    refused: dict[object, str]  # cannot be stored, and why


def import_all(client: Client, data: Mapping[Any, Any], overwrite: bool) -> Imported:
    """Set these keys; with `overwrite` also those that are there with another value."""
    done = Imported([], [], [], {})
    wanted: dict[bytes, bytes] = {}
    keys: dict[bytes, object] = {}
    for key, value in data.items():
        try:
            name, its = stored.key_name(key), stored.value_data(value)
            if len(its) > stored.VALUE_BYTES_MAX:
                raise MalformedError(
                    f"the value is too large: {len(its)} bytes (maximum: {stored.VALUE_BYTES_MAX})"
                )
        except _REFUSED as error:
            done.refused[key] = str(error)
        else:
            wanted[name], keys[name] = its, key
    for name, _, its in client.kv_list(stored.PREFIX):
        if name in wanted and (its == wanted[name] or not overwrite):
            (done.same if its == wanted.pop(name) else done.kept).append(keys[name])
    try:
        cluster.put_all(client, wanted, only_new=not overwrite)
        done.written.extend(keys[name] for name in wanted)
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        # Somebody writes at the same time: one key after the other.
        for name, its in wanted.items():
            _put(client, name, its, keys[name], done)
    return done


def _put(client: Client, name: bytes, data: bytes, key: object, done: Imported) -> None:
    try:
        client.kv_put(name, data, condition=_ABSENT)
        done.written.append(key)
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        (done.same if error.value == data else done.kept).append(key)
