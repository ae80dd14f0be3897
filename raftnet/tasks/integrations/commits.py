"""Notices if Django rolls back the database writes of a stored step.

A step that runs inside `transaction.atomic` is stored before its writes are committed. Such a step
is stored together with the checkpoint entry `uncommitted NAME`, which the commit removes. An entry
that remains means that the step's writes may be lost.

This module is loaded only if the program has imported django.db.
"""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator
from typing import Any

from raftnet.tasks.integrations import outcomes
from raftnet.tasks.integrations.commithooks import (
    StepCallback,
    add_in_order,
    callback_of,
)
from raftnet.tasks.integrations.databases import used_connections
from raftnet.tasks.workflows.checkpoints import Checkpoints, Leaving

_WRITING_SQL = re.compile(
    r"""
    (?: [\s(] | --[^\n]* | /\*.*?\*/ )*+        # leading spaces, parentheses and comments
    (?: (?:insert|update|delete|replace|merge|truncate|create|alter|drop|call) \b
      | with\b .*? [()] \s*+ (?:insert|update|delete|merge) \s      # in or after a WITH clause
    )""",
    re.IGNORECASE | re.DOTALL | re.VERBOSE,
)


class Commits:
    """The steps of one run whose database writes wait for a commit."""

    def __init__(self, store: Checkpoints) -> None:
        self._store = store
        # For each step's entry: the connections that have not committed, with our commit callbacks.
        self._waiting: dict[str, dict[Any, Callable[[], None]]] = {}

    @property
    def are_open(self) -> bool:
        """Whether any step still waits for a commit."""
        return bool(self._waiting)

    @contextlib.contextmanager
    def watching(self, entry: str) -> Iterator[set[Any]]:
        """Watch the queries of a step, which runs inside the block.

        Yields a set that collects the connections on which the step writes inside a transaction
        that began before the step. `entry` is the name of the step's `uncommitted NAME` entry,
        which is removed when all of these connections have committed.
        """
        written_connections: set[Any] = set()

        def note_write(execute: Any, sql: Any, parameters: Any, many: bool, context: Any) -> Any:
            result = execute(sql, parameters, many, context)
            if _WRITING_SQL.match(str(sql)):
                written_connections.add(context["connection"])
            return result

        enqueue_counts = {
            connection: outcomes.enqueue_count(connection)
            for connection in used_connections()
            if connection.in_atomic_block
        }
        with contextlib.ExitStack() as stack:
            for connection in enqueue_counts:
                stack.enter_context(connection.execute_wrapper(note_write))
            yield written_connections
        # A rollback removes held calls too, so they count as writes.
        for connection, earlier_count in enqueue_counts.items():
            if outcomes.enqueue_count(connection) > earlier_count:
                written_connections.add(connection)
        for connection in written_connections:
            self._wait_for_commit(entry, connection)

    def _wait_for_commit(self, entry: str, connection: Any) -> None:
        """Have Django call `_note_commit` when this connection commits."""
        callback = StepCallback(functools.partial(self._note_commit, entry, connection))
        self._waiting.setdefault(entry, {})[connection] = callback
        add_in_order(connection, callback)

    def _note_commit(self, entry: str, connection: Any) -> None:
        """Note that a connection has committed. After the step's last one, remove its entry."""
        del self._waiting[entry][connection]
        if self._waiting[entry]:
            return
        del self._waiting[entry]
        # If the request fails, the store keeps the error, and the run ends with that error later.
        with contextlib.suppress(Leaving):
            self._store.record({entry: None})

    def finish(self) -> list[str]:
        """Return the entries of the steps that were rolled back. Call this at the end of the run.

        A rollback discards our callback. If Django still has the callback, the transaction is still
        open. Such a transaction belongs to a TestCase, which never commits, so its steps count as
        committed.
        """
        for entry, callbacks in list(self._waiting.items()):
            for connection, callback in list(callbacks.items()):
                if _remove_callback(connection, callback):
                    self._note_commit(entry, connection)
        return list(self._waiting)


def _remove_callback(connection: Any, callback: Callable[[], None]) -> bool:
    """Remove a commit callback from a connection. Returns False if the callback was not there."""
    others = [hook for hook in connection.run_on_commit if callback_of(hook) is not callback]
    if len(others) == len(connection.run_on_commit):
        return False
    connection.run_on_commit[:] = others
    return True
