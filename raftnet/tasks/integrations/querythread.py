"""In `app.testing()`, runs all Django queries in the thread that has the test's transaction.

A query in any other thread would use another connection. It would not see the test's rows, and its
writes would outlast the test. asgiref sends the queries of async code to the thread that is waiting
in `async_to_sync`, so the thread with the transaction must be the one that waits there.
"""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from asgiref.sync import AsyncToSync, SyncToAsync, async_to_sync, sync_to_async
from django.conf import settings
from django.db import connections


def run_loop(function: Callable[[], Any]) -> Any:
    """Call a function that runs an event loop, and return its result.

    If this thread is in a transaction, the function runs in another thread, and this thread runs
    the function's queries.
    """
    if not _is_in_transaction():
        return function()
    # sync_to_async moves the function to another thread. async_to_sync waits for it, and meanwhile
    # makes this thread run the queries that the function passes to asgiref. `_outcome_of` puts the
    # function's result or exception into a Future.
    in_other_thread = sync_to_async(_outcome_of, thread_sensitive=False)
    outer_loop = getattr(SyncToAsync.threadlocal, "main_event_loop", None)
    try:
        outcome = async_to_sync(in_other_thread)(function)
        return outcome.result()
    finally:
        # asgiref remembers a loop for each thread. Restore the earlier one, or the next
        # async_to_sync would wait for the loop that has just stopped.
        SyncToAsync.threadlocal.main_event_loop = outer_loop


def _is_in_transaction() -> bool:
    if not settings.configured:
        return False
    return any(connection.in_atomic_block for connection in connections.all())


def in_thread_of_async_test(function: Callable[[], Any]) -> Callable[[], Any]:
    """Return a wrapper that runs the function in the thread with an async test's transaction.

    Django runs an async test with `async_to_sync`, so that thread waits while the test's event loop
    runs in a second one. Call the wrapper from a third thread, which has no event loop. Outside
    such a test, the function itself is returned.
    """
    test_executor = getattr(AsyncToSync.executors, "current", None)
    if test_executor is None:
        return function

    def call_in_test_thread() -> Any:
        AsyncToSync.executors.current = test_executor
        outcome = asyncio.run(sync_to_async(_outcome_of)(function))
        return outcome.result()

    return call_in_test_thread


def _outcome_of(function: Callable[[], Any]) -> Future[Any]:
    """Call the function, and return a Future with its result or exception.

    An exception must not pass through asyncio, which gives some exceptions a meaning of its own.
    """
    outcome = Future[Any]()
    try:
        outcome.set_result(function())
    except BaseException as error:  # noqa: BLE001  # Future.result raises it again
        outcome.set_exception(error)
    return outcome
