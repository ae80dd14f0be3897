"""Starts threads from code that a signal handler may interrupt, singly or one for each shard."""

import _thread
import sys
import threading
from collections.abc import Callable, Sequence
from typing import Any

from raftnet.client.core.networkerrors import is_foreign
from raftnet.errors import RaftnetError


class NoThreadError(RuntimeError):
    """A thread cannot be started: the interpreter is exiting, or has too many threads."""


def start_thread(thread: threading.Thread) -> None:
    """Start a thread, or raise NoThreadError. After any other exception it may still start.

    Thread.start waits for an Event. If a signal handler raises an exception during that wait, the
    Event can stay locked, or the caller can get a RuntimeError in place of that exception. So a
    helper thread, which runs no handlers, calls Thread.start.
    """
    errors: list[Exception] = []
    done = threading.Lock()
    done.acquire()

    def start() -> None:
        try:
            thread.start()
        except Exception as error:  # noqa: BLE001  # raised below
            errors.append(error)
        finally:
            done.release()

    start_bare_thread(start)
    done.acquire()
    if errors:
        raise NoThreadError(errors[0]) from errors[0]


def start_bare_thread(function: Callable[[], None]) -> None:
    """Call the function in a daemon thread that has no Thread object, or raise NoThreadError. This
    does not wait for the thread to begin."""
    if sys.is_finalizing():  # no thread can start any more
        raise NoThreadError("the interpreter is exiting")
    try:
        _thread.start_new_thread(function, ())
    except RuntimeError as error:
        if is_foreign(error):  # the program itself has raised it, as from a signal handler
            raise
        raise NoThreadError(error) from error


def for_each[Item](function: Callable[[Item], Any], items: Sequence[Item]) -> list[Any]:
    """Call the function for all items in parallel, and return the result or exception of each.

    The last item uses the calling thread, as does any item for which no thread can be started. From
    the last item, only a RaftnetError is returned, and other exceptions are raised.
    """
    results: list[Any] = [None] * len(items)

    def run(index: int) -> None:
        try:
            results[index] = function(items[index])
        except Exception as error:  # noqa: BLE001  # the caller raises it
            results[index] = error

    threads = []
    for index in range(len(items) - 1):
        thread = threading.Thread(target=run, args=(index,), name="raftnet shard", daemon=True)
        try:
            start_thread(thread)
            threads.append(thread)
        except NoThreadError:
            run(index)
    try:
        results[-1] = function(items[-1])
    except RaftnetError as error:
        results[-1] = error
    for thread in threads:
        thread.join()
    return results
