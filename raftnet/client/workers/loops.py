"""Chooses the event loop of a worker process, and runs plain jobs beside it."""

import asyncio
import contextlib
import warnings
from collections.abc import Callable
from typing import Any


def loop_of_imports() -> asyncio.AbstractEventLoop:
    """Return the loop that the user's modules have bound objects to, or else a new one."""
    with warnings.catch_warnings(action="ignore"), contextlib.suppress(RuntimeError):
        if not (loop := asyncio.get_event_loop()).is_closed():
            return loop
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    return loop


async def in_thread(function: Callable[..., Any], *args: Any) -> Any:
    """Like `asyncio.to_thread`, which replaces some exceptions, and hangs after StopIteration."""
    def call() -> tuple[Any, BaseException | None]:
        try:
            return function(*args), None
        except BaseException as error:  # noqa: BLE001  # raised below
            return None, error

    value, error = await asyncio.to_thread(call)
    if error is not None:
        raise error
    return value
