"""AsyncClient with the face of Client, so that the same tests run on both.

An event loop runs in a thread of its own. Each thread of a test has a task there, which makes its
calls one after the other: what the library keeps for a thread it keeps for that task.

A class of tests for Client is run on this by a subclass:

    class AsyncClientTest(OnAsyncClient, test_client.ClientTest):
        module = test_client            # its Client is exchanged
"""

import asyncio
import concurrent.futures
import inspect
import os
import threading
import types
import unittest
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from typing import Any, Self
from unittest import mock

from raftnet.client import (
    AsyncClient,
    AsyncConsumer,
    AsyncJob,
    AsyncLeasedMessage,
    AsyncLock,
    AsyncQueue,
    AsyncWatching,
    watching,
)
from raftnet.client.core.process import this_process
from raftnet.client.watching import KEY, PREFIX, QUEUE

LIMIT_S = 120.0  # against a hang: one call takes 3 s of CPU time, and the machine may be busy


class _Loop(threading.local):
    """The event loop of this process, and this thread's task in it."""

    loop: asyncio.AbstractEventLoop | None = None  # of all threads
    process = None

    def __init__(self) -> None:
        self.calls: asyncio.Queue[tuple] | None = None
        self.its: asyncio.AbstractEventLoop | None = None

    def run(self, work: Callable[[], Awaitable[Any]]) -> Any:
        """What it gives, awaited by this thread's task."""
        if _Loop.loop is None or _Loop.process != this_process():
            _Loop.loop, _Loop.process = asyncio.new_event_loop(), this_process()
            threading.Thread(target=_Loop.loop.run_forever, daemon=True).start()
        loop = _Loop.loop
        if self.its is not loop:
            self.its, self.calls = loop, asyncio.Queue()
            _tasks.append(asyncio.run_coroutine_threadsafe(_serve(self.calls), loop))
        done: concurrent.futures.Future = concurrent.futures.Future()
        loop.call_soon_threadsafe(self.calls.put_nowait, (work, done))
        return done.result(LIMIT_S)


_tasks: list[concurrent.futures.Future] = []  # or they would be collected with their threads


async def _serve(calls: asyncio.Queue) -> None:
    while True:
        work, done = await calls.get()
        try:
            done.set_result(await work())
        except Exception as error:  # noqa: BLE001  # the test's thread gets it
            # without this frame: assertRaises clears those that it finds, and ends the task
            done.set_exception(error.with_traceback(error.__traceback__.tb_next))
        del work, done


_loop = _Loop()


def end_loop() -> None:
    """For the end of the tests: nothing is left running."""
    loop, _Loop.loop = _Loop.loop, None
    _tasks.clear()
    if loop is not None:

        async def end() -> None:
            tasks = asyncio.all_tasks() - {asyncio.current_task()}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

        asyncio.run_coroutine_threadsafe(end(), loop).result(LIMIT_S)
        loop.call_soon_threadsafe(loop.stop)
        while loop.is_running():
            threading.Event().wait(0.001)
        loop.close()


class Faced:
    """Anything of the asyncio face, as if it were blocking."""

    def __init__(self, target: Any) -> None:
        self.__dict__["target"] = target

    def __getattr__(self, name: str) -> Any:
        async def get() -> Any:
            return getattr(self.target, name)

        found = _loop.run(get)
        if isinstance(found, asyncio.Event):
            return _Event(found)
        return (
            _blocking(found) if isinstance(found, (types.MethodType, types.FunctionType)) else found
        )

    def __setattr__(self, name: str, value: Any) -> None:
        setattr(self.target, name, value)

    def __enter__(self) -> Self:
        _loop.run(self.target.__aenter__)
        return self

    def __exit__(self, *error: object) -> bool | None:
        return _loop.run(lambda: self.target.__aexit__(*error))

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> Any:
        return _next(self.target)[0]


class _Consumer(Faced):
    """Its loops end as those of `async for` do: when nobody refers to them any more."""

    def stop(self) -> None:
        """From a signal handler, or another thread: without the event loop's help."""
        self.target.stop()

    def __iter__(self) -> Iterator:
        loop: list[AsyncIterator] = []

        async def begin() -> None:
            loop.append(aiter(self.target))

        async def step() -> tuple:
            return await _step(loop[0])

        async def leave() -> None:
            loop.clear()

        _loop.run(begin)
        try:
            while found := _loop.run(step):
                yield _faced(found[0])
        finally:
            if asyncio._get_running_loop() is None:
                _loop.run(leave)
            else:
                loop.clear()  # it is collected where it ran


class _Event:
    """An asyncio.Event as one of threads."""

    def __init__(self, event: asyncio.Event) -> None:
        self._event = event

    def wait(self, limit_s: float) -> bool:
        """Whether it was set by then."""

        async def wait() -> bool:
            try:
                return await asyncio.wait_for(self._event.wait(), limit_s)
            except TimeoutError:
                return False

        return _loop.run(wait)


def _blocking(method: Callable) -> Callable:
    def call(*args: Any, **kwargs: Any) -> Any:
        async def work() -> Any:
            found = method(*_unfaced(args), **_unfaced(kwargs))
            return await found if inspect.isawaitable(found) else found

        return _faced(_loop.run(work))

    return call


def _faced(found: Any) -> Any:
    """What a call gives, for a blocking caller."""
    if isinstance(found, AsyncConsumer):
        return _Consumer(found)
    if isinstance(found, (AsyncWatching, AsyncQueue, AsyncLock, AsyncLeasedMessage, AsyncJob)):
        return Faced(found)
    if isinstance(found, AsyncIterator):
        return _iterate(found)
    return list(map(_faced, found)) if type(found) is list else found


def _unfaced(given: Any) -> Any:
    """Arguments as the asyncio face takes them."""
    if isinstance(given, Faced):
        return given.target
    if type(given) is dict:
        return {name: _unfaced(value) for name, value in given.items()}
    return type(given)(map(_unfaced, given)) if type(given) in (list, tuple) else given


def _next(events: AsyncIterator) -> tuple:
    """The next one; empty: there is none."""
    return _loop.run(lambda: _step(events))


async def _step(events: AsyncIterator) -> tuple:
    try:
        return (await anext(events),)
    except StopAsyncIteration:
        return ()


def _iterate(events: AsyncIterator) -> Iterator:
    while found := _next(events):
        yield _faced(found[0])


def faced_client(*args: Any, **kwargs: Any) -> Faced:
    """In the place of `Client(...)`."""
    return Faced(AsyncClient(*args, **kwargs))


def faced_watch(
    client: Faced,
    what: int,
    name: bytes,
    from_index: int = 0,
    local: str | None = None,
    **kwargs: Any,
) -> Faced:
    """In the place of `watch(...)`."""
    of = {KEY: "key", PREFIX: "prefix", QUEUE: "queue"}[what]
    return client.watch(
        **{of: os.fsdecode(name) if what == QUEUE else name},
        from_index=from_index,
        local=local,
        **kwargs,
    )


class OnAsyncClient(unittest.TestCase):
    """Before a class of tests of the same `module`."""

    module: types.ModuleType

    @classmethod
    def setUpClass(cls) -> None:
        for module, name, face in (
            (cls.module, "Client", faced_client),
            (cls.module, "watch", faced_watch),
            (watching, "watch", faced_watch),
        ):
            if hasattr(module, name):
                cls.enterClassContext(mock.patch.object(module, name, face))
        super().setUpClass()
