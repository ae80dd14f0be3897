"""Loops: the entry point through which a run awaits its function, its steps and its waits.

An async task runs on one event loop. A plain task may start any number of loops itself, for example
with `asyncio.run`. The run gets one Branches and one Scheduler for each loop. A *branch* is an
asyncio task of the run, and the *root* is the branch that awaits the user's function.
"""

import asyncio
import threading
from collections.abc import Awaitable
from typing import Any

from raftnet.tasks.connection import Connection
from raftnet.tasks.workflows.aio.branches import Branches, current_branches
from raftnet.tasks.workflows.aio.scheduler import Scheduler
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.runstate import RunState
from raftnet.workers.job.asyncstop import AsyncStop


class Loops:
    """The branches and schedulers of one run, by event loop.

    `thread` is the id of the thread that has called a plain task, and otherwise None.
    """

    def __init__(
        self, run_state: RunState, inbox: Inbox, connection: Connection, thread: int | None
    ) -> None:
        self._run_state = run_state
        self._inbox = inbox
        self._connection = connection
        self._plain_task_thread = thread
        self._branches: dict[asyncio.AbstractEventLoop, Branches] = {}
        self._schedulers: dict[asyncio.AbstractEventLoop, Scheduler] = {}

    @property
    def has_several_branches(self) -> bool:
        """Whether any loop has more than one unfinished branch."""
        return any(branches.are_several for branches in self._branches.values())

    def scheduler(self) -> Scheduler:
        """Return the scheduler of the running loop, which is created on first use."""
        loop = asyncio.get_running_loop()
        if loop not in self._branches:
            # `supervise` has not seen this loop, so the task's own code has chosen it.
            self._branches[loop] = Branches(self._run_state, root=None)
            # A loop in the plain task's own thread belongs to this run. A loop in any other thread
            # may also run the asyncio tasks of other jobs, which must not count as branches.
            if threading.get_ident() == self._plain_task_thread:
                self._branches[loop].adopt_whole_loop()
        if loop not in self._schedulers:
            self._schedulers[loop] = Scheduler(
                self._branches[loop], self._run_state, self._inbox, self._connection
            )
        return self._schedulers[loop]

    async def supervise(self, function: Awaitable[Any]) -> Any:
        """Await a task's function as the root branch, and return its result.

        Unless the job is cancelled, the steps that have begun finish before this returns or raises.
        """
        run_state = self._run_state
        root = asyncio.current_task()
        assert root is not None
        branches = Branches(run_state, root)
        self._branches[root.get_loop()] = branches
        token = current_branches.set(branches)
        is_job_cancelled = False
        try:
            with AsyncStop(run_state.store.control, root):
                try:
                    return await function
                except asyncio.CancelledError:
                    # `Branches.leave` may cancel the root too, but that does not cancel the job.
                    is_job_cancelled = root.cancelling() > 0 and not branches.has_left
                    raise
        finally:
            run_state.has_returned = True
            if branches.has_cancelled_root:  # only to make it leave; the root continues here
                root.uncancel()
            try:
                # A blocking `step` in a thread has created no scheduler, but must finish too.
                may_have_calls = branches.loop in self._schedulers or bool(run_state.running)
                if may_have_calls and not is_job_cancelled:
                    await self.scheduler().finish()
            finally:
                scheduler = self._schedulers.get(branches.loop)
                if scheduler is not None:
                    scheduler.close()
                branches.close()
                run_state.has_returned = False  # a hook may still call `step`
                current_branches.reset(token)
