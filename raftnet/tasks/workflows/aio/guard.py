"""Guard: lets a running step finish and be stored, although another branch has failed.

When one task of a TaskGroup fails, the group cancels its other tasks. The job's retry would then
repeat the steps that were interrupted. So the guard replaces the `cancel` method of each *branch*,
an asyncio task of the run. The replacement looks at its caller, and distinguishes two kinds of
cancellation:

- A *group cancellation* comes from a TaskGroup, or from the end of `asyncio.run`. If the branch is
  in a step, the cancellation is *postponed* until the step ends.
- Any other cancellation is delivered at once, such as a timeout, or an explicit `cancel()` of a
  task or a TaskGroup.

`asyncio.shield` could not tell the two kinds apart. It would also move the step to another asyncio
task, although libraries find their sessions and locks by `current_task()`.

The replacement is an attribute of the task object. So `task.cancel()` goes through the guard, and
`type(task).cancel(task)` calls asyncio's own method, which delivers the cancellation.
"""

import asyncio
import contextlib
import functools
import sys
from collections.abc import AsyncIterator, Callable, Iterable, Mapping

from raftnet.tasks.workflows.aio import introspection
from raftnet.tasks.workflows.aio.introspection import Task
from raftnet.tasks.workflows.runstate import Step, enclosing_steps


class Guard:
    """Intercepts the cancellations of one run's branches.

    `parents` maps each task to the task that has created it. `on_cancel` is called whenever the
    `cancel` method of an unfinished branch is called.
    """

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        parents: Mapping[Task, Task],
        on_cancel: Callable[[], None],
    ) -> None:
        self._loop = loop
        self._parents = parents
        self._on_cancel = on_cancel
        # The running steps of each guarded task, outermost first. Each step maps to the value of
        # `enclosing_steps` inside it: the steps around it, and the step itself.
        self._steps: dict[Task, dict[Step, tuple[Step, ...]]] = {}
        # The steps at whose end a task must be cancelled.
        self._postponed: dict[Step, Task] = {}
        # The tasks whose last cancellation was a group cancellation.
        self._cancelled_by_group: set[Task] = set()
        # For each task that is leaving, the seconds by which a group cancellation is delayed.
        self._grace_s: dict[Task, float] = {}
        self._timers: list[asyncio.TimerHandle] = []

    def add(self, task: Task) -> None:
        """Replace the task's `cancel` method."""
        self._steps.setdefault(task, {})
        task.cancel = functools.partial(self._cancel, task)  # type: ignore[method-assign]

    def remove(self, task: Task) -> None:
        """Restore the task's `cancel` method, if it is still replaced."""
        self._steps.pop(task, None)
        self._cancelled_by_group.discard(task)
        with contextlib.suppress(AttributeError):
            del task.cancel

    def close(self) -> None:
        """Stop guarding all tasks, and drop the cancellations that have not been delivered."""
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
        steps[step] = enclosing_steps.get()
        try:
            yield
        finally:
            del steps[step]
            if self._postponed.pop(step, None) is not None:
                type(task).cancel(task)
                await asyncio.sleep(0)  # raises the CancelledError

    def give_grace(self, tasks: Iterable[Task], seconds: float) -> None:
        """Delay group cancellations of these tasks, so that they can end by themselves."""
        self._grace_s.update(dict.fromkeys(tasks, seconds))

    def deliver_all_postponed(self) -> bool:
        """Deliver every postponed cancellation now, and return whether there were any."""
        steps = list(self._postponed)
        self._deliver_postponed(steps)
        return bool(steps)

    def _cancel(self, task: Task, msg: object = None) -> bool:
        """The `cancel` method of a guarded task."""
        if task.done() or task not in self._steps:
            return type(task).cancel(task, msg)
        self._on_cancel()
        if self._is_group_cancellation():
            return self._cancel_for_group(task, msg)
        self._cancelled_by_group.discard(task)
        self._deliver_postponed_below(task)
        return type(task).cancel(task, msg)

    def _is_group_cancellation(self) -> bool:
        """Return whether the current call of `cancel` is a group cancellation."""
        caller = asyncio.current_task(self._loop)
        if caller is not None and isinstance(sys.exception(), asyncio.CancelledError):
            # The caller is passing on its own cancellation, which keeps its kind.
            return caller in self._cancelled_by_group
        return introspection.is_cancelled_by_group()

    def _cancel_for_group(self, task: Task, msg: object) -> bool:
        """Deliver a group cancellation: after the task's grace time, after its step, or now."""
        self._cancelled_by_group.add(task)
        if task in self._grace_s:
            timer = self._loop.call_later(self._grace_s[task], self._end_grace, task)
            self._timers.append(timer)
            return True

        for step in self._steps[task]:  # outermost first
            # A TaskGroup inside a step is part of that step, and works as usual.
            is_group_inside_step = step in enclosing_steps.get()
            if not is_group_inside_step:
                self._postponed[step] = task
                return True

        return type(task).cancel(task, msg)

    def _end_grace(self, task: Task) -> None:
        """Deliver the delayed cancellation, unless the task has ended meanwhile."""
        if task in self._steps:
            type(task).cancel(task)

    def _deliver_postponed_below(self, ancestor: Task) -> None:
        """Deliver the postponed cancellations of the tasks that descend from `ancestor`.

        A timeout of the ancestor must interrupt their steps. It would not reach them by itself,
        because a TaskGroup that has already failed does not cancel its tasks a second time. If the
        calling code is inside a step, only that step and the steps inside it are cancelled.
        """
        steps_around_caller = set(enclosing_steps.get())
        steps = []
        for step, task in self._postponed.items():
            if not self._descends_from(task, ancestor):
                continue
            if steps_around_caller.issubset(self._steps[task][step]):
                steps.append(step)
        self._deliver_postponed(steps)

    def _deliver_postponed(self, steps: list[Step]) -> None:
        """Cancel the tasks of these steps now, instead of at the end of the steps."""
        for step in steps:
            # Cancelling one task can re-enter the guard, and deliver a later step's cancellation.
            task = self._postponed.pop(step, None)
            if task is not None:
                self._cancelled_by_group.discard(task)
                type(task).cancel(task)

    def _descends_from(self, task: Task, ancestor: Task) -> bool:
        parent = self._parents.get(task)
        while parent is not None:
            if parent is ancestor:
                return True
            parent = self._parents.get(parent)
        return False
