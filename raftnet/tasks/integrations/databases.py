"""Django: replaces a worker's old and broken database connections, as Django does for requests."""

import contextlib
import threading
import weakref
from collections.abc import Iterator
from typing import Any

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.db import connections, transaction
from django.db.backends.signals import connection_created

from raftnet.client.core.logs import warn

_INITIALIZED = {"initialized_only": True} if django.VERSION >= (4, 1) else {}
_open = weakref.WeakSet[Any]()      # of all threads
_lock = threading.Lock()


def _note(connection: Any, **_: Any) -> None:
    with _lock:
        _open.add(connection)


connection_created.connect(_note)


def _idle() -> list[Any]:
    with _lock:
        _open.difference_update([each for each in _open if each.connection is None])
        return [each for each in _open if not each.in_atomic_block]


def close_old() -> None:
    """Close this thread's connections if they are broken, or older than CONN_MAX_AGE."""
    for each in connections.all(**_INITIALIZED) if settings.configured else ():
        if not each.in_atomic_block:
            _note(each)
            with contextlib.suppress(Exception):    # a finished job must not be repeated for this
                each.close_if_unusable_or_obsolete()


def _clean_up() -> None:
    """Roll back the atomic blocks that a job has left open in this thread, and `close_old`."""
    for connection in connections.all(**_INITIALIZED) if settings.configured else ():
        if connection.in_atomic_block:
            warn(f"a job has left a transaction of the database {connection.alias!r} open, so it "
                 "is rolled back: use transaction.atomic only with `with`, or as a decorator")
            for _ in range(len(connection.savepoint_ids) + 1):
                with contextlib.suppress(Exception):
                    transaction.atomic(connection.alias).__exit__(Exception, None, None)
    close_old()


async def close_shared() -> None:
    """Do the same in the one thread that runs the queries of all async tasks."""
    if _open:
        await sync_to_async(_clean_up)()


@contextlib.contextmanager
def renewing() -> Iterator[None]:
    """Run a job. It may query in any thread, and a connection can be closed only by its own
    thread. So Django is told to test each remaining connection before its next use."""
    close_old()
    for each in _idle():
        each.health_check_enabled, each.health_check_done = True, False
    try:
        yield
    finally:
        _clean_up()
