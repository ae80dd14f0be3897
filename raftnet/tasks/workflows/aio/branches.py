"""Branches: tracks the asyncio tasks of one run on one event loop, and makes them leave.

A task factory on the loop notes each asyncio task that the run creates, because Python 3.11 cannot
tell a task's context. scheduler.py decides when the branches continue or leave. For that decision,
it asks this module two things:

- Have the branches *settled*? When one branch ends, fails or is resumed, the others need a few
  iterations of the event loop to react.
- Is a branch *busy*? A busy branch awaits something other than a blocked call or another branch,
  such as a socket or `asyncio.sleep`, so it may continue by itself.

The package's docstring defines the other terms.
"""

import asyncio
import contextvars
import weakref
from collections import defaultdict
from collections.abc import Container
from typing import Any

from raftnet.tasks.workflows.aio.guard import Guard
from raftnet.tasks.workflows.aio.introspection import (
    Awaited,
    Future,
    Task,
    awaited_by,
    is_main,
)
from raftnet.tasks.workflows.checkpoints import Leaving
from raftnet.tasks.workflows.runstate import RunState, Step, enclosing_steps

# How long a busy branch can hold up the replay or the suspension of its job. A branch that leaves
# gets the same time for its `finally` blocks.
HOLD_S = 5.0

# The branches have settled after this many iterations of the event loop without a change. A failure
# needs two iterations to get from one task to the next.
_QUIET_ITERATIONS = 3
_SETTLE_ITERATIONS_MAX = 100

# The branches of the calling run. A new asyncio task inherits the value from its creator.
current_branches: contextvars.ContextVar["Branches | None"] = contextvars.ContextVar(
    "raftnet branches", default=None)


class _TaskFactory:
    """Creates the tasks of an event loop, and adds each task to the branches of the run that has
    created it. All runs on a loop share one factory."""

    def __init__(self, previous_factory: Any) -> None:
        self._previous_factory = previous_factory
        # The branches that get the tasks of no other run, if a plain task has started the loop.
        self.loop_owner: Branches | None = None

    def __call__(self, loop: Any, coroutine: Any, **options: Any) -> Task:
        if self._previous_factory:
            task = self._previous_factory(loop, coroutine, **options)
        else:
            task = asyncio.Task(coroutine, loop=loop, **options)
        branches = current_branches.get() or self.loop_owner
        if branches is not None and branches.loop is loop:
            branches.add(task, parent=asyncio.current_task(loop))
        return task


class Branches:
    """The branches of one run on the running event loop.

    The first instance on a loop installs the task factory. `root` is the asyncio task that awaits
    the task's function, or None if that is unknown.
    """

    def __init__(self, run_state: RunState, root: Task | None) -> None:
        self.loop = asyncio.get_running_loop()
        self.root = root
        self.changed = asyncio.Event()      # set by `note_change`
        self.has_left = False               # if true, every further call raises Leaving
        self.has_cancelled_root = False     # whether `leave` has cancelled the root
        self.leaving: set[Task] = set()     # the branches to wait for at the end of the run
        self._run_state = run_state
        self._quiet_iterations = 0          # of the event loop, since the last change
        self._is_closed = False

        # The unfinished branches, each with the steps inside which it was created.
        self._live: dict[Task, tuple[Step, ...]] = {}
        # The task that has created each branch. This includes branches that have ended.
        self._parents = weakref.WeakKeyDictionary[Task, Task]()
        # Branches are guarded from their start, and not from their first step, because the
        # program may pass a branch's `cancel` method to a timer before that step.
        self.guard = Guard(self.loop, self._parents, on_cancel=self.note_change)
        if root is not None:
            self._live[root] = ()
            self.guard.add(root)

        factory = self.loop.get_task_factory()
        if not isinstance(factory, _TaskFactory):
            factory = _TaskFactory(factory)
            self.loop.set_task_factory(factory)
        self._factory = factory

    def adopt_whole_loop(self) -> None:
        """Count all present and future tasks of the loop as branches, and its main task as root."""
        self._factory.loop_owner = self
        for task in asyncio.all_tasks():
            if is_main(task):
                self.root = task
            self.add(task)

    @property
    def are_several(self) -> bool:
        """Whether more than one branch is unfinished."""
        return len(self._live) > 1

    def add(self, task: Task, parent: Task | None = None) -> None:
        """Count a task as a branch, unless it already is one or the run is over."""
        if self._is_closed:
            return
        if parent is not None:
            self._parents[task] = parent
        if task not in self._live:
            self._live[task] = enclosing_steps.get()
            task.add_done_callback(self._on_task_done)
            self.guard.add(task)
            self.note_change()

    def _on_task_done(self, task: Task) -> None:
        self._live.pop(task, None)
        self.guard.remove(task)
        if task in self.leaving and not task.cancelled():
            task.exception()        # keeps asyncio from logging that Leaving was never retrieved
        self.note_change()

    def close(self) -> None:
        """Stop tracking and guarding tasks, at the end of the run."""
        self._is_closed = True
        self.has_left = True
        self._live.clear()
        self.guard.close()

    # --- finding out whether a branch can continue

    def note_change(self) -> None:
        """Note something to which other branches may react: a branch or a call has begun or ended,
        or a branch is being cancelled."""
        self._quiet_iterations = 0
        self.changed.set()

    async def settle(self) -> None:
        """Let the branches run until they have reacted to all changes."""
        for _ in range(_SETTLE_ITERATIONS_MAX):
            if self._quiet_iterations >= _QUIET_ITERATIONS:
                return
            self._quiet_iterations += 1
            await asyncio.sleep(0)

    def find_busy(self, blocked: Container[Future]) -> Task | None:
        """Return a busy branch, or None. `blocked` has the futures of the blocked calls.

        A task that outlives the step that has created it, such as the reader of a connection,
        counts only if another branch awaits it.
        """
        to_visit = [task for task, steps in self._live.items()
                    if self._run_state.running.issuperset(steps)]
        seen = set(to_visit)
        while to_visit:
            task = to_visit.pop()
            futures = awaited_by(task, self._live).futures
            if not futures:     # the task is ready to run, or awaits something unknown
                return task
            for future in futures:
                if future not in blocked and future not in self._live:
                    return task
            unseen_branches = self._live.keys() & (set(futures) - seen)
            to_visit.extend(unseen_branches)
            seen.update(unseen_branches)
        return None

    # --- leaving

    def leave(self, callers: set[Task]) -> None:
        """Make the branches leave the task's function. The `callers` have just got Leaving from
        their blocked calls.

        This ends the branches that are connected with a caller or with the root. Other tasks
        continue, because they may serve a client that several jobs share.
        """
        awaited = {task: awaited_by(task, self._live) for task in self._live
                   if task not in callers and not task.done()}
        if self._run_state.has_returned and self.root is not None:
            awaited.pop(self.root, None)        # the root is already outside the function

        connected = self._find_connected(callers, awaited)
        self.leaving |= connected - {self.root}
        self._retrieve_exceptions_of_children(connected)
        self.guard.give_grace(connected, HOLD_S)
        newest_first = [task for task in reversed(awaited) if task in connected]
        self._interrupt(newest_first, awaited, connected)

    def _find_connected(self, callers: set[Task], awaited: dict[Task, Awaited]) -> set[Task]:
        """Return the callers, the root if it is in `awaited`, and all branches that are connected
        with them. Two branches are connected if one awaits the other, directly or indirectly."""
        neighbours: defaultdict[Task, set[Task]] = defaultdict(set)
        for task, awaited_by_task in awaited.items():
            for other in self._live.keys() & awaited_by_task.futures:
                neighbours[task].add(other)
                neighbours[other].add(task)

        connected = set(callers)
        if self.root is not None and self.root in awaited:
            connected.add(self.root)
        to_visit = list(connected)
        while to_visit:
            unseen = neighbours[to_visit.pop()] - connected
            connected.update(unseen)
            to_visit.extend(unseen)
        return connected

    def _retrieve_exceptions_of_children(self, parents: set[Task]) -> None:
        """Keep asyncio from logging the exceptions of finished tasks whose parents leave before
        they could look at them."""
        for task, parent in self._parents.items():
            if parent in parents and task.done() and not task.cancelled():
                task.exception()

    def _interrupt(self, tasks: list[Task], awaited: dict[Task, Awaited],
                   connected: set[Task]) -> None:
        """Interrupt the awaits of `tasks`, which must leave although they are not in a call.

        `asyncio.gather` and the like are made to raise Leaving, so that they never return it as a
        result. Any other await cannot be made to raise. If all tasks await only `connected`
        branches, Leaving reaches them by itself. Otherwise they must be cancelled.
        """
        must_cancel = False
        for task in tasks:
            futures = awaited[task].futures
            if not futures or not connected.issuperset(futures):
                must_cancel = True

        for task in tasks:
            outer = awaited[task].outer
            if outer is not None and not outer.done():
                outer.set_exception(Leaving())

        if not must_cancel:
            return
        for task in tasks:
            if awaited[task].outer is None:
                is_cancelled = task.cancel()
                if is_cancelled and task is self.root:
                    self.has_cancelled_root = True
