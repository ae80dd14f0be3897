"""Branches: the asyncio tasks of one run on one event loop, and how they leave the task's function.

A task factory notes each task that the run creates, because Python 3.11 cannot tell a task's
context. scheduler.py decides when the branches continue or leave.
"""

import asyncio
import contextvars
import weakref
from collections import defaultdict
from collections.abc import Container, Iterable
from typing import Any

from raftnet.tasks.workflows.aio.guard import Guard
from raftnet.tasks.workflows.aio.introspection import Future, Task, awaited_by, is_main
from raftnet.tasks.workflows.checkpoints import Leaving
from raftnet.tasks.workflows.runstate import Progress, Step, enclosing

HOLD_S = 5.0        # how long a branch that awaits something outside a step holds up the job
_QUIET_TURNS = 3    # of the event loop; a failure needs two to get from one task to the next
_TURNS_MAX = 100
current: contextvars.ContextVar["Branches | None"] = contextvars.ContextVar(
    "raftnet branches", default=None)


class _Factory:
    def __init__(self, earlier: Any) -> None:
        self._earlier = earlier
        self.owner: Branches | None = None      # of all tasks, if a plain task runs the loop

    def __call__(self, loop: Any, coroutine: Any, **options: Any) -> Task:
        task = (self._earlier(loop, coroutine, **options) if self._earlier
                else asyncio.Task(coroutine, loop=loop, **options))
        if (branches := current.get() or self.owner) is not None and branches.loop is loop:
            branches.add(task, asyncio.current_task(loop))
        return task


class Branches:
    """Create it inside the loop. `root` awaits the task's function; it is None if that is
    unknown. `changed` is set when a branch begins, ends, or is cancelled."""

    def __init__(self, progress: Progress, root: Task | None) -> None:
        self.loop, self.root = asyncio.get_running_loop(), root
        self.changed = asyncio.Event()
        self.has_left = self.has_cancelled_root = False
        self.leaving: set[Task] = set()     # except the root
        self._progress = progress
        self._live: dict[Task, tuple[Step, ...]] = {root: ()} if root else {}   # -> steps around
        self._parents = weakref.WeakKeyDictionary[Task, Task]()     # also of those that have ended
        # From the start, because the task may pass a `cancel` method on before its first step.
        self.guard = Guard(self.loop, self._parents, self.touch)
        if root is not None:
            self.guard.add(root)
        self._quiet_turns = 0
        self._is_closed = False
        if not isinstance(factory := self.loop.get_task_factory(), _Factory):
            self.loop.set_task_factory(factory := _Factory(factory))
        self._factory = factory

    def own_loop(self) -> None:
        """Count all present and future tasks of the loop as branches."""
        self._factory.owner = self
        for task in asyncio.all_tasks():
            self.root = task if is_main(task) else self.root
            self.add(task)

    @property
    def are_several(self) -> bool:
        return len(self._live) > 1

    def add(self, task: Task, parent: Task | None = None) -> None:
        if self._is_closed:
            return
        if parent is not None:
            self._parents[task] = parent
        if task not in self._live:
            self._live[task] = enclosing.get()
            task.add_done_callback(self._remove)
            self.guard.add(task)
            self.touch()

    def _remove(self, task: Task) -> None:
        self._live.pop(task, None)
        self.guard.remove(task)
        if task in self.leaving and not task.cancelled():
            task.exception()        # else asyncio logs that nobody has seen Leaving
        self.touch()

    def close(self) -> None:
        self._is_closed = self.has_left = True
        self._live.clear()
        self.guard.close()

    def touch(self) -> None:
        """Note an event to which other branches may react."""
        self._quiet_turns = 0
        self.changed.set()

    async def settle(self) -> None:
        """Let the branches run until they have reacted to all events."""
        for _ in range(_TURNS_MAX):
            if self._quiet_turns >= _QUIET_TURNS:
                return
            self._quiet_turns += 1
            await asyncio.sleep(0)

    def find_busy(self, blocked: Container[Future]) -> Task | None:
        """Return a branch that waits neither for `blocked` futures nor for other branches. A task
        that outlives its step, such as the reader of a connection, counts only if it is awaited."""
        tasks = [task for task, steps in self._live.items()
                 if self._progress.running.issuperset(steps)]
        seen = set(tasks)
        while tasks:
            futures = awaited_by(task := tasks.pop(), self._live).futures
            if not futures or not all(each in blocked or each in self._live for each in futures):
                return task
            tasks += (more := self._live.keys() & set(futures) - seen)
            seen |= more
        return None

    def leave(self, callers: set[Task]) -> None:
        """End the branches that are connected with the root, or with the `callers` that have just
        got Leaving. Other tasks continue, because they may serve a connection that jobs share.

        `asyncio.gather` and the like raise Leaving too, so that they never return it as a result.
        Branches are cancelled only if one awaits something else, which cannot be made to raise."""
        awaited = {task: awaited_by(task, self._live) for task in self._live
                   if task not in callers and not task.done()}
        if self._progress.has_returned and self.root:
            awaited.pop(self.root, None)
        tasks = _connected({*callers, *awaited.keys() & {self.root}}, [
            (task, other) for task, each in awaited.items()
            for other in self._live.keys() & each.futures])
        others = [task for task in reversed(awaited) if task in tasks]
        self.leaving |= tasks - {self.root}
        for task, parent in self._parents.items():
            if parent in tasks and task.done() and not task.cancelled():
                task.exception()    # else asyncio logs that its parent has not looked at it
        self.guard.spare(tasks, HOLD_S)
        must_cancel = not all(awaited[task].futures and tasks.issuperset(awaited[task].futures)
                              for task in others)
        for task in others:
            if (outer := awaited[task].outer) is not None and not outer.done():
                outer.set_exception(Leaving())
        for task in others:
            if must_cancel and awaited[task].outer is None:
                self.has_cancelled_root |= task.cancel() and task is self.root


def _connected(start: set[Task], pairs: Iterable[tuple[Task, Task]]) -> set[Task]:
    neighbours = defaultdict(set)
    for one, other in pairs:
        neighbours[one].add(other)
        neighbours[other].add(one)
    found, newest = set(start), start
    while newest := {other for task in newest for other in neighbours[task]} - found:
        found |= newest
    return found
