"""AsyncStop: delivers a job's pending exception to a coroutine, by cancelling its asyncio task.

control.py defines pending exceptions. interrupting.py delivers them to plain functions.
"""

import asyncio
import contextlib
from typing import Any

from raftnet.client.values.endings import SoftTimeLimit
from raftnet.workers.job.control import Control


class AsyncStop:
    """A context manager that lets a cancel or a soft limit stop the coroutine awaited inside it.

    It turns the CancelledError of a soft limit into SoftTimeLimit, as `asyncio.timeout` turns a
    CancelledError into TimeoutError.
    """

    def __init__(self, control: Control, task: asyncio.Task[Any]) -> None:
        self._control = control
        self._task = task
        self._previous_interrupt = control.interrupt
        self._delivered: list[BaseException] = []  # one exception for each `task.cancel()`
        self._has_exited = False

    def __enter__(self) -> None:
        """Take over the job's interrupts, and deliver an exception that is already pending."""
        self._control.interrupt = self._interrupt
        if self._control.pending:
            self._interrupt(self._control)

    def __exit__(self, error_type: object, error: BaseException | None, trace: object) -> None:
        """Withdraw our cancel requests, and raise SoftTimeLimit if that has cancelled the task."""
        self._has_exited = True
        self._control.interrupt = self._previous_interrupt
        for _ in self._delivered:
            self._task.uncancel()
        if self._delivered and isinstance(error, asyncio.CancelledError):
            last_delivered = self._delivered[-1]
            if isinstance(last_delivered, SoftTimeLimit):
                raise last_delivered.with_traceback(error.__traceback__) from None

    def _interrupt(self, _: Control) -> None:
        """Ask the event loop to cancel the task. Any thread may call this."""
        with contextlib.suppress(RuntimeError):  # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        """Take the pending exception, if any, and cancel the task for it. This runs in the loop."""
        if self._has_exited:  # the `with` block has ended since `_interrupt` scheduled this
            return
        error = self._control.take()
        if error is not None:
            self._delivered.append(error)
            self._task.cancel()
