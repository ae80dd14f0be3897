"""AsyncStop: delivers a job's pending exception to a coroutine, by cancelling its asyncio task."""

import asyncio
import contextlib
from typing import Any

from raftnet.client.values.endings import SoftTimeLimit
from raftnet.client.workers.control import Control


class AsyncStop:
    """A context manager around the await of the user's coroutine. It turns the CancelledError of a
    soft limit into SoftTimeLimit, as `asyncio.timeout` turns one into TimeoutError."""

    def __init__(self, control: Control, task: "asyncio.Task[Any]") -> None:
        self._control, self._task, self._before = control, task, control.interrupt
        self._delivered: list[BaseException] = []
        self._is_over = False

    def __enter__(self) -> None:
        self._control.interrupt = self._interrupt
        if self._control.pending:
            self._interrupt(self._control)

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        self._is_over, self._control.interrupt = True, self._before
        for _ in self._delivered:
            self._task.uncancel()
        if (self._delivered and isinstance(error, asyncio.CancelledError)
                and isinstance(last := self._delivered[-1], SoftTimeLimit)):
            raise last.with_traceback(error.__traceback__) from None

    def _interrupt(self, _: Control) -> None:
        with contextlib.suppress(RuntimeError):     # the loop is closed
            self._task.get_loop().call_soon_threadsafe(self._cancel)

    def _cancel(self) -> None:
        if not self._is_over and (error := self._control.take()):
            self._delivered.append(error)
            self._task.cancel()
