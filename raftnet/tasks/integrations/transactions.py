"""Django: calls a function when the open transactions of this thread have committed."""

import bisect
import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connections, transaction

in_database_thread = sync_to_async
_around_tests: list[Any] = []       # the atomic blocks that enclose an app.testing()


class _Callback:
    """Calls the function when it has been called once for each database."""

    def __init__(self, function: Callable[[], None], count: int) -> None:
        self._function, self._left = function, count

    def __call__(self) -> None:
        self._left -= 1
        if not self._left:
            self._function()


def _initialized() -> list[Any]:
    return connections.all(initialized_only=True) if settings.configured else []


def _is_of_test(block: Any) -> bool:
    return block._from_testcase or block in _around_tests


def open_ones(is_testing: bool) -> list[Any]:
    """Return the connections that are in an atomic block which will commit or roll back."""
    return [each for each in _initialized() if each.in_atomic_block and each.commit_on_exit
            and not (is_testing and all(map(_is_of_test, each.atomic_blocks)))]


def after_commit(open_connections: list[Any], function: Callable[[], None]) -> None:
    """The function runs before the program's own callbacks, because Django skips all callbacks
    after one that raises. Only a TestCase keeps the order, for captureOnCommitCallbacks."""
    callback = _Callback(function, len(open_connections))
    for each in open_connections:
        each.on_commit(callback)
        if not any(map(_is_of_test, each.atomic_blocks)):
            bisect.insort(each.run_on_commit, each.run_on_commit.pop(),
                          key=lambda entry: type(entry[1]) is not _Callback)


@contextlib.contextmanager
def testing() -> Iterator[None]:
    """A test's transaction never commits, so the end of the outermost block inside it counts as the
    commit. Django has no hook for that."""
    leave, count = transaction.Atomic.__exit__, len(_around_tests)

    def leave_and_call(block: Any, *error: Any) -> None:
        leave(block, *error)
        each = transaction.get_connection(block.using)
        if each.in_atomic_block and all(map(_is_of_test, each.atomic_blocks)):
            entries = each.run_on_commit[:]
            each.run_on_commit[:] = [one for one in entries if type(one[1]) is not _Callback]
            for _, callback, *_ in () if each.needs_rollback else entries:
                if type(callback) is _Callback:
                    callback()

    _around_tests.extend(block for each in _initialized() for block in each.atomic_blocks)
    transaction.Atomic.__exit__ = leave_and_call
    try:
        yield
    finally:
        transaction.Atomic.__exit__ = leave
        del _around_tests[count:]
