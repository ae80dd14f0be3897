"""Finds out what an asyncio task awaits, and who cancels it. asyncio has no public way to ask.

This is the only module that knows private names of asyncio: attributes of tasks and futures, and
the local variables of asyncio's own coroutines. If a name is missing, the task counts as awaiting
something unknown, which delays the suspension of its job by a few seconds.
"""

import asyncio
import sys
from collections.abc import Iterable
from types import FrameType
from typing import Any, NamedTuple

Task = asyncio.Task[Any]
Future = asyncio.Future[Any]

# The functions that carry out `TaskGroup.cancel()`. `create_task` cancels an eager task that has
# called it before joining the group.
_EXPLICIT_CANCELLERS = ("TaskGroup.cancel", "TaskGroup.create_task")


class Awaited(NamedTuple):
    """Describes the await at which an asyncio task is suspended."""

    # The unfinished tasks and futures. Empty if the task is ready to run, or if they are unknown.
    futures: list[Future]
    # The future by which `asyncio.gather` or a similar function combines `futures`. Setting its
    # exception makes the task raise. None if there is no such future, or if asyncio does not
    # tolerate an exception in it, as in a TaskGroup.
    outer: Future | None = None


def awaited_by(task: Task) -> Awaited:
    """Return what a task waits for, looking through gather, wait, wait_for, as_completed and
    TaskGroup."""
    future = getattr(task, "_fut_waiter", None)
    if future is None or future.done():
        return Awaited([])
    if hasattr(future, "_children"):  # asyncio.gather
        return Awaited(_unfinished([future]), outer=future)
    if isinstance(future, asyncio.Task):
        return Awaited([future])

    # The other functions await a bare future, so only their local variables show their tasks.
    for frame in _frames(task):
        module = frame.f_globals.get("__name__")
        function = frame.f_code.co_name
        if module == "asyncio.taskgroups":
            group = frame.f_locals.get("self")
            return Awaited(_unfinished(getattr(group, "_tasks", ())))
        if module != "asyncio.tasks":
            continue
        if function == "_wait":  # asyncio.wait
            return Awaited(_unfinished(frame.f_locals.get("fs", ())), outer=future)
        if function == "_wait_for_one":  # asyncio.as_completed
            remaining = getattr(frame.f_locals.get("self"), "_todo", ())
            return Awaited(_unfinished(remaining), outer=future)
    return Awaited([future])


def _unfinished(futures: Iterable[Any]) -> list[Future]:
    """Return the futures that are not done, with each `asyncio.gather` replaced by its children."""
    unfinished: list[Future] = []
    for future in futures:
        if future.done():
            continue
        if hasattr(future, "_children"):
            unfinished += _unfinished(future._children)
        else:
            unfinished.append(future)
    return unfinished


def is_main(task: Task) -> bool:
    """Return whether this is the loop's main task, which `asyncio.run` or `run_until_complete`
    waits for."""
    for callback, _context in getattr(task, "_callbacks", None) or ():
        if "run_until_complete" in getattr(callback, "__qualname__", ""):
            return True
    return False


def place_of(task: Task) -> str:
    """Return "FILE:LINE" of the await at which a task is waiting, for a warning.

    The line is in the module in which the task has started, and not in a library that it calls. If
    the task runs only code of raftnet and asyncio, return the name of its coroutine.
    """
    user_frames = []
    for frame in _frames(task):
        module = str(frame.f_globals.get("__name__"))
        if not module.startswith(("raftnet.", "asyncio.")):
            user_frames.append(frame)
    if not user_frames:
        return getattr(task.get_coro(), "__qualname__", "a task")

    first_module = user_frames[0].f_globals
    frames_in_module = [frame for frame in user_frames if frame.f_globals is first_module]
    innermost = frames_in_module[-1]
    return f"{innermost.f_code.co_filename}:{innermost.f_lineno}"


def _frames(task: Task) -> list[FrameType]:
    """Return the frames of the coroutines in which a task is waiting, outermost first."""
    frames = []
    coroutine: Any = task.get_coro()
    while frame := getattr(coroutine, "cr_frame", None):
        frames.append(frame)
        coroutine = coroutine.cr_await
    return frames


def is_cancelled_by_group() -> bool:
    """Return whether the current call of `cancel` comes from a TaskGroup, or from the end of
    `asyncio.run`. A call for which the program has asked with `TaskGroup.cancel` does not count.

    Tasks and `asyncio.gather` pass a cancellation on to what they await. So the search of the stack
    skips their frames, and those of the module that calls this function.
    """
    caller = sys._getframe(1)
    skipped_modules = ("asyncio.tasks", caller.f_globals["__name__"])
    frame: FrameType | None = caller
    while frame is not None and frame.f_globals.get("__name__") in skipped_modules:
        frame = frame.f_back
    if frame is not None and frame.f_code.co_qualname == "TaskGroup._abort":
        frame = frame.f_back  # it cancels the group's tasks, for any reason
    if frame is None or frame.f_code.co_qualname in _EXPLICIT_CANCELLERS:
        return False
    return (
        frame.f_globals.get("__name__") == "asyncio.taskgroups"
        or frame.f_code.co_name == "_cancel_all_tasks"
    )
