"""Runs a function for several shards at once, so that none of them waits for another."""

import threading
from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from raftnet.errors import RaftnetError

Item = TypeVar("Item")


def for_each(function: Callable[[Item], Any], items: Sequence[Item]) -> list[Any]:
    """Return the result or the exception for each item. The last item uses the calling thread."""
    results: list[Any] = [None] * len(items)

    def run(place: int) -> None:
        try:
            results[place] = function(items[place])
        except Exception as error:      # noqa: BLE001  # the caller raises it
            results[place] = error

    threads = []
    for place in range(len(items) - 1):
        thread = threading.Thread(target=run, args=(place,), name="raftnet shard", daemon=True)
        try:
            thread.start()
            threads.append(thread)
        except RuntimeError:            # the interpreter is exiting, or has too many threads
            run(place)
    try:
        results[-1] = function(items[-1])
    except RaftnetError as error:
        results[-1] = error
    for thread in threads:
        thread.join()
    return results
