"""Chooses the event loop of a worker process."""

import asyncio
import contextlib
import warnings


def loop_of_imports() -> asyncio.AbstractEventLoop:
    """Return the loop that the user's modules have bound objects to, or else a new one."""
    with warnings.catch_warnings(action="ignore"), contextlib.suppress(RuntimeError):
        if not (loop := asyncio.get_event_loop()).is_closed():
            return loop
    asyncio.set_event_loop(loop := asyncio.new_event_loop())
    return loop
