"""Branches: tracks the asyncio tasks of one run on one event loop, and makes them leave.

A *branch* is an asyncio task of the run: the *root*, which awaits the user's function, or a task
that a branch has created. A branch is in a *blocked call* while the scheduler holds its step or
wait. It *leaves* when the exception Leaving, or a cancellation, ends it so that the job can wait.

A task factory on the loop notes each asyncio task that the run creates. scheduler.py decides when
the branches continue or leave. For that decision, it asks this module two things:

- Have the branches *settled*? When one branch ends, fails or is resumed, the others need a few
  iterations of the event loop to react.
- Is a branch *busy*? A busy branch awaits something other than a blocked call or another branch,
  such as a socket or `asyncio.sleep`, so it may continue by itself.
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
current_branches: contextvars.ContextVar[Branches | None] = contextvars.ContextVar(
    "raftnet branches", default=None
)


class _TaskFactory:
    """Creates the tasks of an event loop, and adds each task to the branches of the run that has
    created it. All runs on a loop share one factory."""

    def __init__(self, previous_factory: Any) -> None:
        self._previous_factory = previous_factory
        # Set if a plain task has started the loop. It gets every new task that belongs to no run.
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
        self.changed = asyncio.Event()  # set by `note_change`
        self.has_left = False  # if true, every further call raises Leaving
        self.has_cancelled_root = False  # whether `leave` has cancelled the root
        self.leaving: set[Task] = set()  # the branches to wait for at the end of the run
        self._run_state = run_state
        self._quiet_iterations = 0  # of the event loop, since the last change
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
        """Count all present and future tasks of the loop as branches, and its main task as root.
        This is for a loop that a plain task has started itself, for example with `asyncio.run`."""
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
            task.exception()  # keeps asyncio from logging that Leaving was never retrieved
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
        """Let the event loop run until nothing has changed for _QUIET_ITERATIONS iterations, so
        that the branches have reacted to all changes."""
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
        to_visit = [
            task
            for task, creating_steps in self._live.items()
            if self._run_state.running.issuperset(creating_steps)
        ]
        seen = set(to_visit)
        while to_visit:
            task = to_visit.pop()
            futures = awaited_by(task).futures
            if not futures:  # the task is ready to run, or awaits something unknown
                return task
            for future in futures:
                if future not in blocked and future not in self._live:
                    return task
            unseen_branches = self._live.keys() & (set(futures) - seen)
            to_visit.extend(unseen_branches)
            seen.update(unseen_branches)
        return None

    # --- leaving

    def leave(self, already_leaving: set[Task]) -> None:
        """Make the branches leave the task's function. `already_leaving` has the branches whose
        blocked calls have just been made to raise Leaving.

        This ends the branches that are connected with one of those or with the root. Other tasks
        continue, because they may serve a client that several jobs share.
        """
        # What each of the other branches is waiting for.
        awaits_of = {
            task: awaited_by(task)
            for task in self._live
            if task not in already_leaving and not task.done()
        }
        if self._run_state.has_returned and self.root is not None:
            awaits_of.pop(self.root, None)  # the root is already outside the function

        connected = self._find_connected(already_leaving, awaits_of)
        self.leaving |= connected - {self.root}
        self._retrieve_exceptions_of_children(connected)
        self.guard.give_grace(connected, HOLD_S)
        newest_first = [task for task in reversed(awaits_of) if task in connected]
        self._interrupt(newest_first, awaits_of, connected)

    def _find_connected(
        self, already_leaving: set[Task], awaits_of: dict[Task, Awaited]
    ) -> set[Task]:
        """Return all branches that must leave: those that are already leaving, the root unless the
        function has returned, and every branch that is connected with them.

        Two branches are connected if one awaits the other, or both are connected with a third. So
        if the root gathers A and B, and A leaves, B must leave too. `awaits_of` maps each branch
        that is not yet leaving to the futures and tasks that it awaits.
        """
        neighbours: defaultdict[Task, set[Task]] = defaultdict(set)
        for task, awaited in awaits_of.items():
            for other in self._live.keys() & awaited.futures:
                neighbours[task].add(other)
                neighbours[other].add(task)

        connected = set(already_leaving)
        if self.root is not None and self.root in awaits_of:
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

    def _interrupt(
        self, tasks: list[Task], awaits_of: dict[Task, Awaited], connected: set[Task]
    ) -> None:
        """Interrupt the awaits of `tasks`, which must leave although they are in no blocked call.

        `asyncio.gather` and the like are made to raise Leaving; with `return_exceptions`, they
        would otherwise return it as a result. Any other await cannot be made to raise. If all tasks
        await only `connected` branches, which leave too, Leaving propagates to them. But if one
        awaits something else, such as a socket, all tasks in such other awaits are cancelled.
        """
        must_cancel = False
        for task in tasks:
            futures = awaits_of[task].futures
            if not futures or not connected.issuperset(futures):
                must_cancel = True

        for task in tasks:
            outer = awaits_of[task].outer
            if outer is not None and not outer.done():
                outer.set_exception(Leaving())

        if not must_cancel:
            return
        for task in tasks:
            if awaits_of[task].outer is None:
                is_cancelled = task.cancel()
                if is_cancelled and task is self.root:
                    self.has_cancelled_root = True
