"""Enqueues calls with their headers: at once, as unique calls, or at a database's commit."""

import functools
import sys
from collections.abc import Callable
from typing import Any

from raftnet.client import Client
from raftnet.client.workers import outages
from raftnet.tasks import headers, tracing
from raftnet.tasks.calls import Call, merged
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery import unique
from raftnet.tasks.delivery.oncommit import Held
from raftnet.tasks.job import Connected
from raftnet.tasks.running.run import active


def with_headers(calls: list[Call[Any]], source: headers.Source | None) -> list[Call[Any]]:
    """Add the headers of the running job, and those of the app's function."""
    if (run := active.get()) is None and source is None:
        return calls
    found = (run.headers if run else {}) | headers.from_source(source)
    return [call.with_headers(found) for call in calls]


def send(app: Connected, calls: list[Call[Any]], is_single: bool = False) -> list[int]:
    """Enqueue the calls, and return their ids. A single call needs no transaction."""
    connection, calls = app.connection, with_headers(calls, app.headers)
    if app.on_commit and "django.db" in sys.modules and (ids := hold(connection, calls)):
        return ids
    found = (unique.enqueue(connection.client, calls[0], connection.now()) if calls[0].is_unique
             else _request(connection, calls, is_single)(connection.client))
    connection.enqueued()
    return _ids(found)


async def asend(app: Connected, calls: list[Call[Any]], is_single: bool = False) -> list[int]:
    """`send` for asyncio."""
    import asyncio  # slow to load
    connection, calls = app.connection, with_headers(calls, app.headers)
    if app.on_commit and "django.db" in sys.modules:
        from raftnet.tasks.integrations.transactions import in_database_thread
        if ids := await in_database_thread(hold)(connection, calls):
            return ids
    found = await (
        asyncio.to_thread(unique.enqueue, connection.client, calls[0], connection.now())
        if calls[0].is_unique else connection.awaited(_request(connection, calls, is_single)))
    await connection.aenqueued()
    return _ids(found)


def hold(connection: Connection, calls: list[Call[Any]]) -> list[int]:
    """Hold the calls if this thread has an open transaction."""
    from raftnet.tasks.integrations import transactions
    if not (open_ones := transactions.open_ones(connection.is_testing)):
        return []
    held = Held(connection, calls)
    transactions.after_commit(open_ones, functools.partial(_commit, held))
    return held.ids


def _commit(held: Held) -> None:
    """Even a stopped job waits out an outage here, because its worker may exit right after it."""
    if (run := active.get()) is None:
        held.commit()
        return
    with outages.retrying_until(run.message, lambda _: False):
        held.commit()


def _request(connection: Connection, calls: list[Call[Any]],
             is_single: bool) -> Callable[[Client], Any]:
    now = connection.now()
    if is_single:
        return functools.partial(_enqueue, calls[0], now)
    operations = merged(call.operation(now) for call in calls)
    return lambda client: client.execute(operations)


def _enqueue(call: Call[Any], now: float, client: Client) -> int:
    options = call.options
    return client.queue(options["queue"]).enqueue(
        call.body(**tracing.outgoing()), options.get("priority", 0), call.delay(now),
        options.get("ttl", 0), options.get("dedup"), group=options.get("group"),
        keep_s=options.get("keep", 0))


def _ids(found: int | list[list[int]]) -> list[int]:
    return [found] if isinstance(found, int) else [id for some in found for id in some]
