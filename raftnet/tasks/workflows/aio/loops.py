"""Loops: gives a run a scheduler for each event loop on which it awaits steps or waits."""

import asyncio
import threading
from collections.abc import Awaitable
from typing import Any

from raftnet.client.workers.asyncstop import AsyncStop
from raftnet.tasks.connection import Connection
from raftnet.tasks.workflows.aio import branches
from raftnet.tasks.workflows.aio.branches import Branches
from raftnet.tasks.workflows.aio.scheduler import Scheduler
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.runstate import Progress


class Loops:
    """An async task has one loop. A plain task may start loops itself, as with `asyncio.run`.
    `thread` is the id of the thread that has called such a task."""

    def __init__(self, progress: Progress, inbox: Inbox, connection: Connection,
                 thread: int | None) -> None:
        self.thread = thread
        self._progress, self._inbox, self._connection = progress, inbox, connection
        self._branches: dict[asyncio.AbstractEventLoop, Branches] = {}
        self._schedulers: dict[asyncio.AbstractEventLoop, Scheduler] = {}

    @property
    def has_branches(self) -> bool:
        return any(each.are_several for each in self._branches.values())

    def scheduler(self) -> Scheduler:
        """Return the scheduler of the running loop."""
        loop = asyncio.get_running_loop()
        if loop not in self._branches:
            self._branches[loop] = Branches(self._progress, None)
            if threading.get_ident() == self.thread:        # else other jobs may share the loop
                self._branches[loop].own_loop()
        if loop not in self._schedulers:
            self._schedulers[loop] = Scheduler(self._branches[loop], self._progress, self._inbox,
                                               self._connection)
        return self._schedulers[loop]

    async def supervise(self, function: Awaitable[Any]) -> Any:
        """Await a task's function. Unless the job is cancelled, the steps that have begun finish
        before this returns or raises."""
        root, progress = asyncio.current_task(), self._progress
        assert root is not None
        tasks = self._branches[root.get_loop()] = Branches(progress, root)
        token, is_cancelled = branches.current.set(tasks), False
        try:
            with AsyncStop(progress.store.control, root):
                try:
                    return await function
                except asyncio.CancelledError:
                    is_cancelled = root.cancelling() > 0 and not tasks.has_left
                    raise
        finally:
            progress.has_returned = True
            if tasks.has_cancelled_root:
                root.uncancel()
            try:
                if not is_cancelled and (tasks.loop in self._schedulers or progress.running):
                    await self.scheduler().finish()
            finally:
                if scheduler := self._schedulers.get(tasks.loop):
                    scheduler.close()
                tasks.close()
                progress.has_returned = False       # a hook may still call `step`
                branches.current.reset(token)
