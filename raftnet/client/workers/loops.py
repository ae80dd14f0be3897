"""Chooses the event loop of a worker process, and runs plain jobs beside it."""

import asyncio
import contextlib
import contextvars
import warnings
from collections.abc import Callable
from typing import Any

from raftnet.client.workers.threads import WholeJob


def loop_of_imports() -> asyncio.AbstractEventLoop:
    """Return the loop that the user's modules have bound objects to, or else a new one."""
    with warnings.catch_warnings(action="ignore"), contextlib.suppress(RuntimeError):
        if not (loop := asyncio.get_event_loop()).is_closed():
            return loop
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    return loop


async def in_thread(function: Callable[..., Any], *args: Any) -> Any:
    """Run a job. `asyncio.to_thread` would replace some exceptions, and hang on StopIteration."""
    def call() -> tuple[Any, BaseException | None]:
        try:
            return function(*args), None
        except BaseException as error:  # noqa: BLE001  # raised below
            return None, error

    value, error = await asyncio.get_running_loop().run_in_executor(
        None, WholeJob(contextvars.copy_context().run, call))
    if error is not None:
        raise error
    return value
