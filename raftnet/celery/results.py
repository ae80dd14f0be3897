"""Reads many keys at once, and follows their changes without polling."""

import time
from collections.abc import Generator, Iterator
from typing import NamedTuple

from celery import exceptions

from raftnet.celery import failures
from raftnet.client import Client, ErrorCode, NoAnswerError, RefusedError
from raftnet.client.internal.pooledwatch import PooledWatch

TICK_S = 1.0  # as on Redis. At each tick, Celery checks whether a task's parents have failed.
TIMED_OUT = "The operation timed out."  # Celery's text
_KEYS_PER_REQUEST = 500


class Update(NamedTuple):
    """The value that a key has, or has just got."""

    key: bytes
    value: bytes


def read_many(client: Client, keys: list[bytes]) -> list[bytes | None]:
    """Return each key's value, or None if it does not exist."""
    values = []
    for start in range(0, len(keys), _KEYS_PER_REQUEST):
        values += _read_batch(client, keys[start : start + _KEYS_PER_REQUEST])
    return values


def read_by(client: Client, keys: list[bytes], deadline: float) -> list[bytes | None]:
    """Like `read_many`, but outlast an outage until the deadline by time.monotonic."""
    with failures.explained("wait for a result"):
        while True:
            try:
                return read_many(client, keys)
            except NoAnswerError as error:
                if time.monotonic() >= deadline:
                    raise exceptions.TimeoutError(TIMED_OUT) from error
                failures.pause_after("wait for a result", error)


def _read_batch(client: Client, keys: list[bytes]) -> list[bytes | None]:
    if len(keys) == 1:
        items = [client.kv_get(keys[0])]
    else:
        try:
            items = client.execute([{"get": key} for key in keys])
        except RefusedError as error:
            if error.code != ErrorCode.TOO_LARGE:
                raise
            middle = len(keys) // 2
            return _read_batch(client, keys[:middle]) + _read_batch(client, keys[middle:])
    return [item and item.value for item in items]


def follow(
    client: Client, keys: list[bytes], prefix: bytes, deadline: float
) -> Generator[Update | None]:
    """Yield the keys that exist, and then each change, until the deadline by time.monotonic.

    None is yielded every TICK_S. An outage only delays the updates, and may repeat some. All keys
    must start with `prefix`."""
    with failures.explained("wait for a result"):
        while True:
            try:
                yield from _follow(client, keys, prefix, deadline)
                return
            except NoAnswerError as error:
                if time.monotonic() >= deadline:
                    return
                failures.pause_after("wait for a result", error)


def _follow(
    client: Client, keys: list[bytes], prefix: bytes, deadline: float
) -> Iterator[Update | None]:
    tick = time.monotonic() + TICK_S
    values = read_many(client, keys[:1])
    index = client.read_index or 0  # the watch reports all that has happened since this read
    values += read_many(client, keys[1:])
    for key, value in zip(keys, values, strict=True):
        if value is not None:
            yield Update(key, value)

    if len(keys) == 1:
        watch = PooledWatch(client, keys[0], from_index=index)
    else:  # each watch needs a connection, so one watch of all results serves a whole group
        watch = PooledWatch(client, prefix=prefix, from_index=index)
    wanted = set(keys)
    with watch:
        while time.monotonic() < deadline:
            event = watch.take(max(min(tick, deadline) - time.monotonic(), 0))
            if event is not None and event.type == "put" and event.name in wanted:
                yield Update(event.name, event.value)
            if time.monotonic() >= tick:
                yield None
                tick = time.monotonic() + TICK_S
