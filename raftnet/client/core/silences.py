"""When each node was last found silent, shared by all clients of this process.

A program often has several clients, such as Celery's broker and its result backend. Only one of
them should have to wait for a silent node. Threads and signal handlers use these tables without a
lock, so each change is one dict operation.
"""

from collections.abc import Hashable

_ENTRIES_MAX = 256

# By a node's address: when it last left a call unanswered. Times are those of `clock`.
unanswered_at: dict[Hashable, float] = {}
# By socket address: when a later dial was answered first, or the node there had no cluster.
overtaken_at: dict[Hashable, float] = {}


def note(table: dict[Hashable, float], key: Hashable, now: float) -> None:
    """Record a time in one of the tables, and drop the oldest entries of a full one."""
    table.pop(key, None)
    table[key] = now
    for oldest in list(table)[:-_ENTRIES_MAX]:
        table.pop(oldest, None)
