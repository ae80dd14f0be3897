"""Django: in `app.testing()`, runs all queries in the thread that has the test's transaction.

asgiref sends the queries of async code to the thread that is waiting in `async_to_sync`.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from asgiref.sync import AsyncToSync, SyncToAsync, async_to_sync, sync_to_async
from django.conf import settings
from django.db import connections


def run_loop(function: Callable[[], Any]) -> Any:
    """Call a function that runs an event loop. In a transaction, this thread serves its queries."""
    if not (settings.configured and any(each.in_atomic_block for each in connections.all())):
        return function()
    in_other_thread = sync_to_async(_outcome_of, thread_sensitive=False)
    outer_loop = getattr(SyncToAsync.threadlocal, "main_event_loop", None)
    try:
        return async_to_sync(in_other_thread)(function).result()
    finally:
        # Otherwise the next async_to_sync would wait for the loop that has just stopped.
        SyncToAsync.threadlocal.main_event_loop = outer_loop


def in_thread_of_async_test(function: Callable[[], Any]) -> Callable[[], Any]:
    """Return a wrapper for another thread to call. If Django has started the running async test,
    the wrapper passes the call on to the thread that waits for that test."""
    executor = getattr(AsyncToSync.executors, "current", None)
    if executor is None:
        return function

    def call() -> Any:
        AsyncToSync.executors.current = executor
        return asyncio.run(sync_to_async(_outcome_of)(function)).result()

    return call


def _outcome_of(function: Callable[[], Any]) -> Future[Any]:
    """Wrap the result, because asyncio gives some exceptions a meaning of its own."""
    outcome = Future[Any]()
    try:
        outcome.set_result(function())
    except BaseException as error:  # noqa: BLE001  # `result` raises it
        outcome.set_exception(error)
    return outcome
