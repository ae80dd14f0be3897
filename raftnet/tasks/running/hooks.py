"""Hooks: enters the context managers of `App(around=...)` for one run."""

import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from raftnet.tasks.runningjob import RunningJob

Hook = Callable[[RunningJob], AbstractContextManager[Any] | AbstractAsyncContextManager[Any]]


class Hooks:
    """The hooks of one run.

    `get_fault` returns the run's *fault*, if it has one: the error of arguments or a result that do
    not fit. No hook can suppress or replace a fault, because that would lose or repeat the job."""

    def __init__(self, hooks: Sequence[Hook], get_fault: Callable[[], Exception | None]) -> None:
        self._hooks = hooks
        self._get_fault = get_fault
        # Async context managers cannot be entered around a plain function. They wait here, in case
        # that function returns a coroutine.
        self.postponed: list[Any] = []

    @contextlib.contextmanager
    def around_plain(self, job: RunningJob, warn: Callable[[str], None]) -> Iterator[None]:
        """Enter the plain hooks, and postpone the async ones."""
        with contextlib.ExitStack() as stack:
            stack.push(self._restore_fault)
            for manager in self._call_hooks(job):
                if hasattr(manager, "__enter__"):
                    stack.enter_context(manager)
                else:
                    self.postponed.append(manager)
            yield
            if self.postponed:  # the function returned no coroutine, so they were never entered
                warn(
                    "an async hook does not run around a plain task: use "
                    "contextlib.contextmanager for a hook that all tasks need"
                )

    @contextlib.asynccontextmanager
    async def around_async(self, job: RunningJob) -> AsyncIterator[None]:
        """Enter all hooks. Inside `around_plain`, enter only the postponed ones."""
        managers: Iterable[Any] = self.postponed or self._call_hooks(job)
        self.postponed = []
        async with contextlib.AsyncExitStack() as stack:
            stack.push(self._restore_fault)
            for manager in managers:
                if hasattr(manager, "__enter__"):
                    stack.enter_context(manager)
                else:
                    await stack.enter_async_context(manager)
            yield

    def _call_hooks(self, job: RunningJob) -> Iterator[Any]:
        """Yield the context manager of each hook. Raises TypeError if a hook returns none."""
        for hook in self._hooks:
            manager = hook(job)
            if inspect.iscoroutine(manager):
                manager.close()  # avoids the warning that it was never awaited
            if not (hasattr(manager, "__enter__") or hasattr(manager, "__aenter__")):
                raise TypeError(
                    f"the hook {getattr(hook, '__name__', hook)!s:.100} must return a "
                    "context manager: use contextlib.contextmanager, or its async form"
                )
            yield manager

    def _restore_fault(self, _type: object, error: BaseException | None, _trace: object) -> None:
        """The outermost exit function. Raises the fault if a hook has suppressed it, or has
        replaced it with an ordinary exception."""
        fault = self._get_fault()
        if fault is None or fault is error:
            return
        if error is None or isinstance(error, Exception):
            raise fault
