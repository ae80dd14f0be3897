"""Commits: notices if a stored step's writes to a Django database are rolled back.

Such a step is stored with the entry `uncommitted NAME`, which the commit removes. This module is
loaded only if the program has imported django.db.
"""

import contextlib
import functools
import re
from collections.abc import Callable, Iterator
from typing import Any

from django.conf import settings
from django.db import connections

# Not from workflows/: a running worker of 0.2.0 must get its own class Leaving.
from raftnet.tasks.checkpoints import Checkpoints, Leaving

_WRITE = re.compile(
    r"(?:[\s(]|--[^\n]*|/\*.*?\*/)*+(?:(?:insert|update|delete|replace|merge|truncate|create|alter"
    r"|drop|call)\b|with\b.*?[()]\s*+(?:insert|update|delete|merge)\s)", re.IGNORECASE | re.DOTALL)


class Commits:
    """The steps of one run that wait for a commit."""

    def __init__(self, store: Checkpoints) -> None:
        self._store = store
        self._open: dict[str, dict[Any, Callable[[], None]]] = {}   # by entry and connection

    @property
    def are_open(self) -> bool:
        return bool(self._open)

    @contextlib.contextmanager
    def watching(self, entry: str) -> Iterator[set[Any]]:
        """Run a step, and yield the connections to which it writes in an enclosing transaction."""
        written: set[Any] = set()

        def execute(call: Any, sql: Any, parameters: Any, many: bool, context: Any) -> Any:
            result = call(sql, parameters, many, context)
            if _WRITE.match(str(sql)):
                written.add(context["connection"])
            return result

        with contextlib.ExitStack() as stack:
            for each in connections.all(initialized_only=True) if settings.configured else ():
                if each.in_atomic_block:
                    stack.enter_context(each.execute_wrapper(execute))
            yield written
        for each in written:
            callback = functools.partial(self._committed, entry, each)
            self._open.setdefault(entry, {})[each] = callback
            each.on_commit(callback)
            each.run_on_commit.insert(0, each.run_on_commit.pop())  # another callback may raise

    def _committed(self, entry: str, connection: Any) -> None:
        del self._open[entry][connection]
        if not self._open[entry]:
            del self._open[entry]
            with contextlib.suppress(Leaving):      # the run ends with the store's failure
                self._store.record({entry: None})

    def finish(self) -> list[str]:
        """Return the entries of the steps that were rolled back. A transaction that is still open
        belongs to a TestCase, which never commits, so its steps count as committed."""
        for entry, callbacks in list(self._open.items()):
            for connection, callback in list(callbacks.items()):
                others = [each for each in connection.run_on_commit if each[1] is not callback]
                if len(others) < len(connection.run_on_commit):
                    connection.run_on_commit[:] = others
                    self._committed(entry, connection)
        return list(self._open)
