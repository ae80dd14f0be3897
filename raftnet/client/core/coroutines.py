"""Marks plain functions that return coroutines, so that frameworks and mocks await them."""

import inspect
from collections.abc import Callable
from typing import Any


def mark_as_async[Function: Callable[..., Any]](function: Function) -> Function:
    """Make `iscoroutinefunction` true for the function. Unlike an `async def`, it still reads its
    arguments when it is called, so a caller may change them before it awaits the result."""
    inspect.markcoroutinefunction(function)
    return function
