"""Calls a function when this thread's open Django transactions have committed.

A test block is an atomic block that belongs to a test, and not to the code under test: a TestCase
has opened it, or it encloses `app.testing()`.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connections, transaction

from raftnet.tasks.integrations.commithooks import (
    HeldCallback,
    Hook,
    add_in_order,
    callback_of,
)

# `await in_database_thread(f)(...)` calls f in the thread that runs the async caller's queries.
in_database_thread = sync_to_async

_blocks_around_testing: list[Any] = []  # the atomic blocks that enclose an app.testing()


def open_ones(is_testing: bool) -> list[Any]:
    """Return this thread's database connections that are in a transaction which `atomic` has begun.

    With `is_testing`, leave out a connection whose atomic blocks are all test blocks.
    """
    open_connections = []
    for connection in _initialized_connections():
        # If the program has turned autocommit off, it commits by itself. An atomic block is then
        # only a savepoint, and Django sets `commit_on_exit` to false.
        is_begun_by_atomic = connection.in_atomic_block and connection.commit_on_exit
        if not is_begun_by_atomic:
            continue
        if is_testing and _has_only_test_blocks(connection):
            continue
        open_connections.append(connection)
    return open_connections


def after_commit(open_connections: list[Any], function: Callable[[], None]) -> None:
    """Call the function when all of these connections have committed.

    The function runs before the program's own callbacks. Inside a test block, the callbacks keep
    their order instead, which Django's `captureOnCommitCallbacks` relies on.
    """
    callback = HeldCallback(function, commits=len(open_connections))
    for connection in open_connections:
        if any(map(_is_test_block, connection.atomic_blocks)):
            connection.on_commit(callback)
        else:
            add_in_order(connection, callback)


@contextlib.contextmanager
def testing() -> Iterator[None]:
    """Treat the end of the outermost atomic block inside a test's transaction as a commit.

    The test's own transaction never commits. Django has no signal for the end of an atomic block,
    so `Atomic.__exit__` is replaced until the end of the `with` statement.
    """
    original_exit = transaction.Atomic.__exit__
    earlier_block_count = len(_blocks_around_testing)

    def exit_and_commit(block: Any, *exception_info: Any) -> None:
        original_exit(block, *exception_info)
        connection = transaction.get_connection(block.using)
        if connection.in_atomic_block and _has_only_test_blocks(connection):
            _simulate_commit(connection)

    for connection in _initialized_connections():
        _blocks_around_testing.extend(connection.atomic_blocks)
    transaction.Atomic.__exit__ = exit_and_commit
    try:
        yield
    finally:
        transaction.Atomic.__exit__ = original_exit
        del _blocks_around_testing[earlier_block_count:]


def _simulate_commit(connection: Any) -> None:
    """Remove our callbacks from the connection, and call them unless it has to roll back."""
    hooks = list(connection.run_on_commit)
    connection.run_on_commit[:] = [hook for hook in hooks if not _is_for_held_calls(hook)]
    if connection.needs_rollback:
        return
    for hook in hooks:
        if _is_for_held_calls(hook):
            callback = callback_of(hook)
            callback()


def _initialized_connections() -> list[Any]:
    """Return the connections that this thread has used. Without Django settings, there are none."""
    if not settings.configured:
        return []
    return connections.all(initialized_only=True)


def _has_only_test_blocks(connection: Any) -> bool:
    return all(map(_is_test_block, connection.atomic_blocks))


def _is_test_block(block: Any) -> bool:
    return block._from_testcase or block in _blocks_around_testing


def _is_for_held_calls(hook: Hook) -> bool:
    return isinstance(callback_of(hook), HeldCallback)
