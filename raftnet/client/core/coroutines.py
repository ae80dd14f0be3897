"""Marks plain functions that return coroutines, so that frameworks and mocks await them."""

import inspect
import sys
from collections.abc import Callable
from typing import Any, TypeVar

Function = TypeVar("Function", bound=Callable[..., Any])


def mark_as_async(function: Function) -> Function:
    """Make `iscoroutinefunction` true for the function. Unlike an `async def`, it still reads its
    arguments when it is called, so a caller may change them before it awaits the result."""
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(function)
    elif sys.implementation.name == "cpython":
        # `inspect` of 3.11 looks only at this flag. CPython runs the same bytecode with it.
        code = function.__code__
        function.__code__ = code.replace(co_flags=code.co_flags | inspect.CO_COROUTINE)
    return function
