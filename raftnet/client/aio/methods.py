"""Methods of the blocking face on the asyncio one.

Those of Client and Queue that only have an operation performed (client/calls) are the same
functions on both faces: what `self._perform` and `self._iterate` give makes the difference. Here
they get the types that they have then, which help() and checkers of types show.
"""

import asyncio
import functools
import inspect
import types
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Iterator
from typing import (
    Any,
    Concatenate,
    ParamSpec,
    Protocol,
    TypeVar,
    cast,
    get_args,
    overload,
)

from raftnet.client.admin.changes import Progress
from raftnet.client.client import Client

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
Other = TypeVar("Other")


class InThread(Protocol):
    """A client that can make a blocking one."""

    def blocking(self) -> Client:
        """For the same cluster."""


@overload
def awaited(method: Callable[Concatenate[Any, Parameters], Result],
            ) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]: ...


@overload
def awaited(method: Callable[Concatenate[Any, Parameters], Any], returns: type[Other],
            ) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Other]]: ...


def awaited(method: Any, returns: Any = None) -> Any:
    """One whose body is `return self._perform(...)`. `gives`: where that is another type here."""
    return _typed(method, Awaitable, returns or method.__annotations__["return"])


@overload
def iterated(method: Callable[Concatenate[Any, Parameters], Iterator[Result]],
             ) -> Callable[Concatenate[Any, Parameters], AsyncIterator[Result]]: ...


@overload
def iterated(method: Callable[Concatenate[Any, Parameters], Any], returns: type[Other],
             ) -> Callable[Concatenate[Any, Parameters], AsyncIterator[Other]]: ...


def iterated(method: Any, returns: Any = None) -> Any:
    """One whose body is `return self._iterate(...)`."""
    return _typed(method, AsyncIterator, returns or get_args(method.__annotations__["return"])[0])


def _typed(method: Any, kind: Any, result: Any) -> Any:
    """The same code as a function that says what it returns here."""
    function = types.FunctionType(method.__code__, method.__globals__, method.__name__,
                                  method.__defaults__, method.__closure__)
    function.__kwdefaults__ = method.__kwdefaults__
    function.__doc__, function.__qualname__ = method.__doc__, method.__qualname__
    function.__annotations__ = method.__annotations__ | {"return": kind[result]}
    return function


def absent(why: str) -> Any:
    """What only the blocking face has: whoever asks for it is told why, and what to do."""
    def refuse(_: object) -> Any:
        raise AttributeError(why)

    return property(refuse, doc=why)


def in_thread(method: Callable[Concatenate[Any, Parameters], Result],
              ) -> Callable[Concatenate[Any, Parameters], Coroutine[Any, Any, Result]]:
    """One that is rare, takes long or writes files: it runs in a thread, with a blocking client of
    its own. `progress` is called in the event loop. A thread whose caller was cancelled ends where
    it would tell its progress."""
    signature = inspect.signature(method)

    @functools.wraps(method)
    async def call(self: InThread, *args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
        loop = asyncio.get_running_loop()
        bound = signature.bind(None, *args, **kwargs).arguments
        given = cast(Progress | None, bound.get("progress"))
        is_over = False

        def tell(text: str) -> None:
            if is_over:
                raise asyncio.CancelledError
            if given is not None:
                loop.call_soon_threadsafe(given, text)

        def work() -> Result:
            with self.blocking() as client:
                return method(**bound | {"self": client})       # type: ignore

        if "progress" in signature.parameters:
            bound["progress"] = tell
        try:
            return await asyncio.to_thread(work)
        finally:
            is_over = True

    return call
