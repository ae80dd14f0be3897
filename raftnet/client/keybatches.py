"""Writes or deletes many keys in transactions, because each request waits for a commit."""

from collections.abc import Iterable, Iterator
from typing import Any

from raftnet.client.values.checks import key_name, message_data
from raftnet.errors import ErrorCode, RefusedError
from raftnet.limits import MachineConfig, WireConfig

Write = tuple[bytes, bytes | None]  # a key and its new value; None deletes the key

_KEYS_MAX = MachineConfig().execute_operations_max
_BYTES_MAX = WireConfig().message_bytes_max  # a request has room for twice this
# The refusals that some keys of a transaction can cause for all: a reserved key, a key outside the
# token's prefix, a key on another shard, full memory, and too many keys.
_REFUSALS_OF_SOME = (
    ErrorCode.BAD_REQUEST,
    ErrorCode.FORBIDDEN,
    ErrorCode.MOVED,
    ErrorCode.FULL,
    ErrorCode.TOO_LARGE,
)


def batches(writes: Iterable[Write]) -> Iterator[list[Write]]:
    """Yield the writes in lists that each fit into one transaction, even with a condition on each
    key. If the iterable raises an error, yield the earlier writes first."""
    batch: list[Write] = []
    batch_bytes = 0
    try:
        for key, value in writes:
            value_bytes = len(value or b"")
            if batch and (len(batch) == _KEYS_MAX or batch_bytes + value_bytes > _BYTES_MAX):
                yield batch
                batch = []
                batch_bytes = 0
            batch.append((key, value))
            batch_bytes += value_bytes + 2 * len(key)
    except Exception:
        if batch:
            yield batch
        raise
    if batch:
        yield batch


def put_all(client: Any, pairs: Iterable[tuple[str | bytes, str | bytes]]) -> None:
    """Set the keys. Stop at the first that is invalid or refused, with the error of `kv_put`."""
    writes = ((key_name(key), message_data(value, "value")) for key, value in pairs)
    for batch in batches(writes):
        _write(client, batch)


def delete_all(client: Any, keys: Iterable[bytes]) -> None:
    """Delete the keys."""
    for batch in batches((key, None) for key in keys):
        _write(client, batch)


def _write(client: Any, batch: list[Write]) -> None:
    """Execute one transaction on each shard that has some of the keys."""
    if client.shard_map is None:
        _write_to_shard(client, batch)
        return
    by_shard: dict[int, list[Write]] = {}
    for key, value in batch:
        by_shard.setdefault(client.shard_of(key), []).append((key, value))
    for writes in by_shard.values():
        _write_to_shard(client, writes)


def _write_to_shard(client: Any, writes: list[Write]) -> None:
    """Execute the writes in one transaction. If that is refused, try each half, until the key that
    causes the refusal is alone. Then the earlier keys are written, and the error is that key's."""
    if len(writes) == 1:
        key, value = writes[0]
        if value is None:
            client.kv_delete(key)
        else:
            client.kv_put(key, value)
        return
    try:
        client.execute([_operation(key, value) for key, value in writes])
    except RefusedError as error:
        if error.code not in _REFUSALS_OF_SOME:
            raise
    else:
        return
    # The halves are sorted by shard again, because a refusal may have updated the client's map.
    half = len(writes) // 2
    _write(client, writes[:half])
    _write(client, writes[half:])


def _operation(key: bytes, value: bytes | None) -> dict[str, bytes]:
    if value is None:
        return {"delete": key}
    return {"put": key, "value": value}
