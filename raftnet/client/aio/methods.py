"""Adapts the methods of Client and Queue for the asyncio client.

A method that only runs an operation of client/calls has the same code in both clients; only
`self._perform` and `self._iterate` differ. The adapters copy it with the asyncio return type, for
help() and type checkers.
"""

import asyncio
import functools
import types
from collections.abc import AsyncIterator, Callable, Coroutine, Iterator
from typing import (
    Any,
    Concatenate,
    Protocol,
    cast,
    get_args,
    overload,
)

from raftnet.annotations import annotations_of, signature_of
from raftnet.client.admin.changes import Progress
from raftnet.client.aio.threads import in_own_thread
from raftnet.client.client import Client
from raftnet.client.core.coroutines import mark_as_async
from raftnet.client.values.arguments import check_callback


class InThread(Protocol):
    """A client that can create a blocking client."""

    def blocking(self) -> Client:
        """Return a blocking client of the same cluster."""


@overload
def awaited[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]: ...


@overload
def awaited[**Parameters, Other](
    method: Callable[Concatenate[Any, Parameters], Any],
    returns: type[Other],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Other]]: ...


def awaited(method: Any, returns: Any = None) -> Any:
    """Adapt a method that returns `self._perform(...)`. `returns` overrides its result type."""
    return mark_as_async(_typed(method, returns or annotations_of(method)["return"]))


@overload
def iterated[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Iterator[Result]],
) -> Callable[Concatenate[Any, Parameters], AsyncIterator[Result]]: ...


@overload
def iterated[**Parameters, Other](
    method: Callable[Concatenate[Any, Parameters], Any],
    returns: type[Other],
) -> Callable[Concatenate[Any, Parameters], AsyncIterator[Other]]: ...


def iterated(method: Any, returns: Any = None) -> Any:
    """Adapt a method that returns `self._iterate(...)`."""
    item = returns or get_args(annotations_of(method)["return"])[0]
    return _typed(method, types.GenericAlias(AsyncIterator, item))


def _typed(method: Any, returns: Any) -> Any:
    """Return a copy of the method with this return annotation."""
    function = types.FunctionType(
        method.__code__,
        method.__globals__,
        method.__name__,
        method.__defaults__,
        method.__closure__,
    )
    function.__kwdefaults__ = method.__kwdefaults__
    function.__doc__ = method.__doc__
    function.__qualname__ = method.__qualname__
    function.__annotations__ = annotations_of(method) | {"return": returns}
    return function


def absent(why: str) -> Any:
    """Return a property that raises AttributeError(why), for a feature of the blocking client."""

    def refuse(_: object) -> Any:
        raise AttributeError(why)

    return property(refuse, doc=why)


def in_thread[**Parameters, Result](
    method: Callable[Concatenate[Any, Parameters], Result],
) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """Adapt a method that is rare, slow or writes files to run in a thread, with its own blocking
    client. `progress` is called in the event loop. If the caller is cancelled, the thread stops at
    its next progress report."""
    signature = signature_of(method)

    @functools.wraps(method)
    async def call(self: InThread, *args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        loop = asyncio.get_running_loop()
        arguments = signature.bind(None, *args, **kwargs).arguments
        on_progress = cast(Progress | None, arguments.get("progress") or None)
        check_callback(on_progress, "progress")
        has_caller_left = False

        def report_progress(text: str) -> None:
            if has_caller_left:
                raise asyncio.CancelledError
            if on_progress is not None:
                loop.call_soon_threadsafe(on_progress, text)

        def work() -> Result:
            with self.blocking() as client:
                return method(**arguments | {"self": client})  # type: ignore

        if "progress" in signature.parameters:
            arguments["progress"] = report_progress
        try:
            return await in_own_thread(work)
        finally:
            has_caller_left = True

    return call
