"""Hooks: enters the context managers of `App(around=...)` for one run."""

import contextlib
import inspect
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, AbstractContextManager
from typing import Any

from raftnet.tasks.runningjob import RunningJob

Hook = Callable[[RunningJob], AbstractContextManager[Any] | AbstractAsyncContextManager[Any]]


class Hooks:
    """`fault` returns the error of unfitting arguments or results, if there is one. No hook can
    suppress or replace it, because that would lose or repeat the job."""

    def __init__(self, hooks: Sequence[Hook], fault: Callable[[], Exception | None]) -> None:
        self._hooks, self._fault = hooks, fault
        self.postponed: list[Any] = []      # async managers, for a coroutine of a plain task

    @contextlib.contextmanager
    def around_plain(self, job: RunningJob, warn: Callable[[str], None]) -> Iterator[None]:
        with contextlib.ExitStack() as stack:
            stack.push(self._keep_fault)
            for manager in self._managers(job):
                if hasattr(manager, "__enter__"):
                    stack.enter_context(manager)
                else:
                    self.postponed.append(manager)
            yield
            if self.postponed:
                warn("an async hook does not run around a plain task: use "
                     "contextlib.contextmanager for a hook that all tasks need")

    @contextlib.asynccontextmanager
    async def around_async(self, job: RunningJob) -> AsyncIterator[None]:
        """Enter all hooks, or only the postponed ones inside `around_plain`."""
        managers, self.postponed = self.postponed or self._managers(job), []
        async with contextlib.AsyncExitStack() as stack:
            stack.push(self._keep_fault)
            for manager in managers:
                if hasattr(manager, "__enter__"):
                    stack.enter_context(manager)
                else:
                    await stack.enter_async_context(manager)
            yield

    def _managers(self, job: RunningJob) -> Iterator[Any]:
        for hook in self._hooks:
            if inspect.iscoroutine(found := hook(job)):
                found.close()
            if not (hasattr(found, "__enter__") or hasattr(found, "__aenter__")):
                raise TypeError(f"the hook {getattr(hook, '__name__', hook)!s:.100} must return a "
                                "context manager: use contextlib.contextmanager, or its async form")
            yield found

    def _keep_fault(self, _: object, error: BaseException | None, __: object) -> None:
        fault = self._fault()
        if fault is not None and fault is not error and isinstance(error, Exception | None):
            raise fault
