"""Guard: postpones the cancellation of a step whose neighbour has failed, until it is stored.

A TaskGroup cancels all of its tasks when one fails, and the retry would repeat their steps. So each
task of a run gets a `cancel` method that looks at who calls it. Timeouts and explicit calls
pass. `asyncio.shield` could not tell them apart, and would move the step to another task, although
libraries find their sessions and locks by `current_task()`.
"""

import asyncio
import contextlib
import functools
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping

from raftnet.tasks.workflows.aio import introspection
from raftnet.tasks.workflows.aio.introspection import Task
from raftnet.tasks.workflows.runstate import Step, enclosing


class Guard:
    """The cancellations of one run's tasks. `parents` has the task that created each task."""

    def __init__(self, loop: asyncio.AbstractEventLoop, parents: Mapping[Task, Task],
                 on_cancel: Callable[[], None]) -> None:
        self._loop, self._parents, self._on_cancel = loop, parents, on_cancel
        self._steps: dict[Task, dict[Step, tuple[Step, ...]]] = {}  # -> the steps around each
        self._postponed: dict[Step, Task] = {}
        self._doomed: set[Task] = set()     # their last cancellation was for a neighbour's failure
        self._spared: dict[Task, float] = {}
        self._timers: list[asyncio.TimerHandle] = []

    def add(self, task: Task) -> None:
        self._steps.setdefault(task, {})
        task.cancel = functools.partial(self._cancel, task)     # type: ignore[method-assign]

    def remove(self, task: Task) -> None:
        self._steps.pop(task, None)
        self._doomed.discard(task)
        with contextlib.suppress(AttributeError):
            del task.cancel

    def close(self) -> None:
        for timer in self._timers:
            timer.cancel()
        for task in list(self._steps):
            self.remove(task)
        self._postponed.clear()

    @property
    def tasks_in_steps(self) -> list[Task]:
        return [task for task, steps in self._steps.items() if steps]

    @contextlib.asynccontextmanager
    async def protecting(self, task: Task, step: Step) -> AsyncIterator[None]:
        """Protect a step of the current task, and raise a postponed cancellation at its end."""
        steps = self._steps.get(task, {})
        steps[step] = enclosing.get()
        try:
            yield
        finally:
            del steps[step]
            if self._postponed.pop(step, None):
                type(task).cancel(task)
                await asyncio.sleep(0)

    def spare(self, tasks: Iterable[Task], seconds: float) -> None:
        """Give these tasks time to end by themselves, before a TaskGroup may cancel them."""
        self._spared |= dict.fromkeys(tasks, seconds)

    def interrupt(self, ancestor: Task | None = None) -> bool:
        """Stop postponing cancellations: all, or those below a task that is cancelled in earnest,
        which a failed TaskGroup does not pass on. Returns whether there were any."""
        around = set(enclosing.get())
        found = [step for step, task in self._postponed.items() if ancestor is None or (
            self._descends(task, ancestor) and around.issubset(self._steps[task][step]))]
        for step in found:
            if task := self._postponed.pop(step, None):
                self._doomed.discard(task)
                type(task).cancel(task)
        return bool(found)

    def _force(self, task: Task) -> None:
        if task in self._steps:
            type(task).cancel(task)

    def _descends(self, task: Task | None, ancestor: Task) -> bool:
        while task is not None:
            if (task := self._parents.get(task)) is ancestor:
                return True
        return False

    def _cancel(self, task: Task, msg: object = None) -> bool:
        if task.done() or task not in self._steps:
            return type(task).cancel(task, msg)
        self._on_cancel()
        caller = asyncio.current_task(self._loop)
        passes_on = caller is not None and isinstance(sys.exception(), asyncio.CancelledError)
        if not (caller in self._doomed if passes_on else introspection.is_cancelled_by_group()):
            self._doomed.discard(task)
            self.interrupt(task)
            return type(task).cancel(task, msg)
        self._doomed.add(task)
        if task in self._spared:
            self._timers.append(self._loop.call_later(self._spared[task], self._force, task))
            return True
        for step in self._steps[task]:
            if step not in enclosing.get():     # else the TaskGroup is part of the step
                self._postponed[step] = task
                return True
        if (end := introspection.deadline_of_wait_for(task)) is not None:
            self._timers.append(self._loop.call_at(end, self.interrupt, task))
        return type(task).cancel(task, msg)
