"""Imports the dictionary of an original zatt node into a cluster.

Each key is set completely or not at all. The import can be repeated after any failure, because keys
that are already there are left alone.

A *key* is a key of the dictionary, and its *name* is the cluster's key that stores it. The result
sorts the keys by outcome: `written`, `same` (the cluster already had that value), `kept` (it has
another value, which stays), and `refused` (the key or value cannot be stored).
"""

from collections.abc import Mapping
from typing import Any, NamedTuple

from raftnet.client.client import Client
from raftnet.errors import MalformedError, StateRefusedError
from raftnet.wire.commands import Status
from raftnet.zatt import cluster, stored

_CANNOT_STORE = (TypeError, ValueError, OverflowError, MalformedError)
_ABSENT = {"absent": True}  # the condition that a key does not exist


class Imported(NamedTuple):
    """The keys of an import, by their outcome."""

    written: list[object]
    same: list[object]  # the cluster already had the key, with the same value
    kept: list[object]  # the cluster had the key with another value, which was not overwritten
    refused: dict[object, str]  # the keys that cannot be stored, each with the reason


def import_all(client: Client, data: Mapping[Any, Any], overwrite: bool) -> Imported:
    """Store the keys of `data` in the cluster, and return the outcome of each.

    A key that exists with another value is changed only with `overwrite`.
    """
    result = Imported(written=[], same=[], kept=[], refused={})
    to_write: dict[bytes, bytes] = {}  # the encoded values, by the name of the stored key
    keys: dict[bytes, object] = {}  # the dictionary's keys, by the same names
    for key, value in data.items():
        try:
            name = stored.key_name(key)
            encoded = stored.value_data(value)
            if len(encoded) > stored.VALUE_BYTES_MAX:
                raise MalformedError(
                    f"the value is too large: {len(encoded)} bytes "
                    f"(maximum: {stored.VALUE_BYTES_MAX})"
                )
        except _CANNOT_STORE as error:
            result.refused[key] = str(error)
        else:
            to_write[name] = encoded
            keys[name] = key

    # Leave out the keys that the cluster already has, unless they are to be overwritten.
    for name, _, existing in client.kv_list(stored.PREFIX):
        if name not in to_write:
            continue
        if existing == to_write[name]:
            del to_write[name]
            result.same.append(keys[name])
        elif not overwrite:
            del to_write[name]
            result.kept.append(keys[name])

    try:
        cluster.put_all(client, to_write, only_new=not overwrite)
        result.written.extend(keys[name] for name in to_write)
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        # Another client has created one of the keys in the meantime, so write them one by one.
        for name, encoded in to_write.items():
            _put_if_absent(client, name, encoded, keys[name], result)
    return result


def _put_if_absent(client: Client, name: bytes, data: bytes, key: object, result: Imported) -> None:
    """Store `data` under `name` unless that exists, and add `key` to its list in `result`."""
    try:
        client.kv_put(name, data, condition=_ABSENT)
        result.written.append(key)
    except StateRefusedError as error:
        if error.status != Status.CONFLICT:
            raise
        if error.value == data:  # the refusal carries the existing value
            result.same.append(key)
        else:
            result.kept.append(key)
