"""Django: in `app.testing()`, runs all queries in the thread that has the test's transaction.

asgiref sends the queries of async code to the thread that is waiting in `async_to_sync`.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from asgiref.sync import AsyncToSync, async_to_sync, sync_to_async
from django.conf import settings
from django.db import connections


def run_loop(function: Callable[[], Any]) -> Any:
    """Call a function that runs an event loop. In a transaction, this thread serves its queries."""
    if not (settings.configured and any(each.in_atomic_block for each in connections.all())):
        return function()
    return async_to_sync(asyncio.to_thread)(_outcome_of, function).result()


def call_for_async_test(function: Callable[[], Any]) -> Any:
    """Call a function in the thread that has started an async test, if Django has done that."""
    if not getattr(AsyncToSync.executors, "current", None):
        return function()
    return asyncio.run(sync_to_async(_outcome_of)(function)).result()


def _outcome_of(function: Callable[[], Any]) -> Future[Any]:
    """Wrap the result, because asyncio gives some exceptions a meaning of its own."""
    outcome = Future[Any]()
    try:
        outcome.set_result(function())
    except BaseException as error:  # noqa: BLE001  # `result` raises it
        outcome.set_exception(error)
    return outcome
