"""Chooses the event loop of a worker process, and runs plain jobs beside it."""

import asyncio
import contextlib
import contextvars
from collections.abc import Callable
from typing import Any

from raftnet.workers.job.threads import WholeJob


def loop_of_imports() -> asyncio.AbstractEventLoop:
    """Return the event loop for this process's jobs.

    That is the current loop if it is still open, because the user's modules may have bound objects
    to it while they were imported. Otherwise a new loop becomes the current loop.
    """
    with contextlib.suppress(RuntimeError):
        loop = asyncio.get_event_loop()  # raises if there is no current loop
        if not loop.is_closed():
            return loop
    loop = asyncio.new_event_loop()
    asyncio.set_event_loop(loop)
    return loop


async def in_thread(function: Callable[..., Any], *args: Any) -> Any:
    """Run a plain job in a thread of the loop's default executor, and return its value.

    `asyncio.to_thread` would replace some exceptions, such as a concurrent.futures.CancelledError,
    and hang on StopIteration. So the thread returns the job's exception as a value, and the
    exception is raised here.
    """

    def call() -> tuple[Any, BaseException | None]:
        try:
            return function(*args), None
        except BaseException as error:  # noqa: BLE001  # raised below
            return None, error

    loop = asyncio.get_running_loop()
    call_in_context = WholeJob(contextvars.copy_context().run, call)
    value, error = await loop.run_in_executor(None, call_in_context)
    if error is not None:
        raise error
    return value
