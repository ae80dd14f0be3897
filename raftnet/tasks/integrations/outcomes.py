"""Tells held calls the outcome of the Django transactions for which they wait.

Django reports only commits. So from a connection's first held call on, a _Watcher stands in for
those of its methods that end a transaction or a savepoint. If an outcome is unknown, the calls are
told nothing, and delivery/uncommitted.py makes them dead letters.
"""

from collections.abc import Callable
from typing import Any

from django.db import DatabaseError, Error

from raftnet.client.core.process import this_process
from raftnet.tasks.delivery.oncommit import Held
from raftnet.tasks.integrations.atomicblocks import has_only_test_blocks, is_test_block
from raftnet.tasks.integrations.commithooks import HeldCallback, add_in_order

_WATCHER = "_raftnet_watcher"  # the attribute of a connection that holds its _Watcher
_WATCHED_METHODS = (
    "commit",
    "rollback",
    "close",
    "savepoint",
    "savepoint_rollback",
    "savepoint_commit",
)
_IN_ERROR = 3  # PostgreSQL's status of a transaction in which a statement has failed
_NO_SAVEPOINT = "raftnet: no savepoint"  # see _Watcher._notice_end_in_test


def follow(open_connections: list[Any], held: Held, release: Callable[[], None]) -> None:
    """Call `release` when all of these connections have committed, before the program's own
    callbacks. Roll the calls back if a connection rolls back before any has committed."""
    enqueue = Enqueue(held, release, len(open_connections))
    for connection in open_connections:
        if not hasattr(connection, _WATCHER):
            setattr(connection, _WATCHER, _Watcher(connection))
        getattr(connection, _WATCHER).add(enqueue)


def enqueue_count(connection: Any) -> int:
    """Return how many enqueues wait for this connection's open transaction."""
    return len(_enqueues_of(connection))


def enqueue_of(connection: Any, queue: str, id: int) -> Enqueue | None:
    """Return the enqueue of a job, if it waits for this connection's open transaction."""
    for enqueue in reversed(_enqueues_of(connection)):  # it is usually the newest
        if enqueue.held.has_job(queue, id):
            return enqueue
    return None


class Enqueue:
    """Held calls, and the number of commits for which they still wait."""

    def __init__(self, held: Held, release: Callable[[], None], commits: int) -> None:
        self.held = held
        self.reads = 0  # of a job's state, inside the transaction
        self._release = release
        self._commits_left = commits
        self._is_removable = True  # false once a database may have committed
        self._is_released = False
        self._process = this_process()

    def note_commit(self) -> None:
        self._is_removable = False
        self._commits_left -= 1

    def note_doubt(self) -> None:
        self._is_removable = False

    def note_rollback(self) -> None:
        # A forked child may close the connection, but the parent's transaction decides.
        if self._is_removable and self._process == this_process():
            self._is_removable = False
            self.held.roll_back()

    def release_if_committed(self) -> None:
        if self._commits_left == 0 and not self._is_released:
            self._is_released = True
            self._release()


class _Watcher:
    """Follows the transactions of one connection. Each method whose name is that of a method of the
    connection replaces it, and calls the original."""

    def __init__(self, connection: Any) -> None:
        self.enqueues: list[Enqueue] = []  # of the open transaction, oldest first
        self._connection = connection
        # For each savepoint, how many of the enqueues are older. For other savepoints, none is.
        self._older_counts: dict[str, int] = {}
        self._originals: dict[str, Callable[..., Any]] = {}
        for name in _WATCHED_METHODS:
            self._originals[name] = getattr(connection, name)
            setattr(connection, name, getattr(self, name))

    def add(self, enqueue: Enqueue) -> None:
        connection = self._connection
        if connection.closed_in_transaction:  # so the database has already rolled back
            enqueue.note_rollback()
            return
        self.enqueues.append(enqueue)
        if is_test_block(connection.atomic_blocks[0]):
            self._notice_end_in_test()
        else:
            add_in_order(connection, HeldCallback(enqueue.release_if_committed))

    def commit(self) -> None:
        if not self.enqueues or self._connection.in_atomic_block:  # Django refuses the latter
            self._originals["commit"]()
            return
        enqueues = self._take()
        is_refused = _is_aborted(self._connection)
        note = Enqueue.note_doubt
        try:
            self._originals["commit"]()
            note = Enqueue.note_commit
        except DatabaseError:
            is_refused = is_refused or self._is_still_connected()
            raise
        finally:
            if is_refused:
                note = Enqueue.note_rollback
            for enqueue in enqueues:
                note(enqueue)

    def rollback(self) -> None:
        try:
            self._originals["rollback"]()
        finally:
            # Even if that has failed, nobody will send a COMMIT.
            if not self._connection.in_atomic_block:
                self._roll_back()

    def close(self) -> None:
        try:
            self._originals["close"]()
        finally:
            if self._connection.closed_in_transaction:
                self._roll_back()

    def savepoint(self) -> str | None:
        savepoint_id = self._originals["savepoint"]()
        if self.enqueues:
            self._older_counts[savepoint_id] = len(self.enqueues)
        return savepoint_id

    def savepoint_rollback(self, savepoint_id: str) -> None:
        if savepoint_id == _NO_SAVEPOINT:
            self._connection.needs_rollback = True  # as Django does for such a block
        else:
            self._originals["savepoint_rollback"](savepoint_id)
        self._roll_back(self._older_counts.get(savepoint_id, 0))

    def savepoint_commit(self, savepoint_id: str) -> None:
        if savepoint_id != _NO_SAVEPOINT:
            self._originals["savepoint_commit"](savepoint_id)
        if self.enqueues and has_only_test_blocks(self._connection):
            enqueues = self._take()
            for enqueue in enqueues:
                enqueue.note_commit()
            for enqueue in enqueues:
                enqueue.release_if_committed()

    def _is_still_connected(self) -> bool:
        """Return whether the error of a COMMIT was the database's answer. If the connection is lost
        instead, the COMMIT may have succeeded."""
        try:
            self._originals["rollback"]()  # as Django will do next
        except Error:
            return False
        return True

    def _notice_end_in_test(self) -> None:
        """Make sure that Django calls `savepoint_commit` or `savepoint_rollback` at the end of the
        block that counts as the transaction, even if that block has no savepoint."""
        connection = self._connection
        test_block_count = sum(map(is_test_block, connection.atomic_blocks))
        position = test_block_count - 1  # the outermost block has no item in `savepoint_ids`
        if connection.savepoint_ids[position] is None:
            connection.savepoint_ids[position] = _NO_SAVEPOINT

    def _roll_back(self, older_count: int = 0) -> None:
        for enqueue in self._take(older_count):
            enqueue.note_rollback()

    def _take(self, older_count: int = 0) -> list[Enqueue]:
        """Remove and return the enqueues, except for this many of the oldest."""
        taken = self.enqueues[older_count:]
        del self.enqueues[older_count:]
        if not self.enqueues:
            self._older_counts.clear()
        return taken


def _enqueues_of(connection: Any) -> list[Enqueue]:
    if not hasattr(connection, _WATCHER):
        return []
    return getattr(connection, _WATCHER).enqueues


def _is_aborted(connection: Any) -> bool:
    """Return whether PostgreSQL will answer a COMMIT with a rollback, which raises no error. It
    does so if the program has caught the error of a statement that had no savepoint."""
    if connection.vendor != "postgresql":
        return False
    return connection.connection.info.transaction_status == _IN_ERROR
