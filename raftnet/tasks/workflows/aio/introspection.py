"""Finds out what an asyncio task awaits, and who cancels it. asyncio has no public way to ask.

This is the only module that knows private names of asyncio. If one is missing, the task counts as
awaiting something unknown, which delays the suspension of its job by a few seconds.
"""

import asyncio
import inspect
import sys
from collections.abc import Iterable
from types import FrameType
from typing import Any, NamedTuple

Task = asyncio.Task[Any]
Future = asyncio.Future[Any]


class Awaited(NamedTuple):
    """The unfinished tasks and futures that a task waits for, or none if it can run or if they are
    unknown. `outer` combines them, if asyncio tolerates that others set its exception."""

    futures: list[Future]
    outer: Future | None = None


def awaited_by(task: Task, tasks: Iterable[Task]) -> Awaited:
    """Look through gather, wait, wait_for, as_completed and TaskGroup. `tasks` are all tasks that
    it could wait for."""
    future = getattr(task, "_fut_waiter", None)
    if future is None or future.done():
        return Awaited([])
    if hasattr(future, "_children"):
        return Awaited(_unfinished([future]), future)
    for frame in [] if isinstance(future, asyncio.Task) else _frames(task):
        module, name = frame.f_globals.get("__name__"), frame.f_code.co_name
        if module == "asyncio.taskgroups":
            return Awaited(_unfinished(getattr(frame.f_locals.get("self"), "_tasks", ())))
        if module == "asyncio.tasks":
            if name == "_wait":
                return Awaited(_unfinished(frame.f_locals.get("fs", ())), future)
            if name == "wait_for" and frame.f_locals.get("waiter") is future:      # Python 3.11
                return Awaited(_unfinished([frame.f_locals["fut"]]), future)
            if name == "_wait_for_one":
                return Awaited(_unfinished(_of_as_completed(frame, tasks)), future)
    return Awaited([future])


def _of_as_completed(frame: FrameType, tasks: Iterable[Task]) -> Iterable[Future]:
    if "self" in frame.f_locals:        # since Python 3.13
        return getattr(frame.f_locals["self"], "_todo", ())
    for task in tasks:
        for callback, _ in getattr(task, "_callbacks", None) or ():
            if getattr(callback, "__qualname__", "") == "as_completed.<locals>._on_completion":
                names = inspect.getclosurevars(callback).nonlocals
                if names.get("done") is frame.f_locals.get("done"):
                    return names.get("todo", ())
    return ()


def _unfinished(futures: Iterable[Any]) -> list[Future]:
    return [leaf for each in futures if not each.done()
            for leaf in (_unfinished(each._children) if hasattr(each, "_children") else [each])]


def is_main(task: Task) -> bool:
    """Return whether `run_until_complete` waits for this task."""
    return any("run_until_complete" in getattr(callback, "__qualname__", "")
               for callback, _ in getattr(task, "_callbacks", None) or ())


def deadline_of_wait_for(task: Task) -> float | None:
    """Return the loop time at which the task's `wait_for` expires, in Python 3.11."""
    for frame in _frames(task)[-1:]:
        if frame.f_code is asyncio.wait_for.__code__ and "timeout_handle" in frame.f_locals:
            return frame.f_locals["timeout_handle"].when()
    return None


def place_of(task: Task) -> str:
    """Return the file and line at which the task waits, in the file in which it has started."""
    frames = [frame for frame in _frames(task)
              if not str(frame.f_globals.get("__name__")).startswith(("raftnet.", "asyncio."))]
    own = [frame for frame in frames if frame.f_globals is frames[0].f_globals]
    return (f"{own[-1].f_code.co_filename}:{own[-1].f_lineno}" if own
            else getattr(task.get_coro(), "__qualname__", "a task"))


def _frames(task: Task) -> list[FrameType]:
    found = []
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        found.append(frame)
        coroutine = coroutine.cr_await
    return found


def is_cancelled_by_group() -> bool:
    """Return whether the caller's caller is a TaskGroup, or the end of `asyncio.run`. The call may
    have passed through other tasks and through `asyncio.gather`."""
    frame: FrameType | None = sys._getframe(1)
    passed = ("asyncio.tasks", frame and frame.f_globals["__name__"])
    while frame and frame.f_globals.get("__name__") in passed:
        frame = frame.f_back
    return frame is not None and (frame.f_globals.get("__name__") == "asyncio.taskgroups"
                                  or frame.f_code.co_name == "_cancel_all_tasks")
