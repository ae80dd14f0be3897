"""AsyncConsumer: the messages of a queue one after the other, for an `async for` loop.

Rules: what is asked, and when, is calls/consuming.py's affair. Leases are extended by a task that
is there while messages are held: a loop that waits costs none. Nothing tells an iterator that its
loop was left, except that nobody refers to it any more. What it holds then goes back before the
next call of the same task, and before the client is closed.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import TYPE_CHECKING, Any, Self, cast

from raftnet.client import connection
from raftnet.client.aio.spares import Spares
from raftnet.client.calls.consuming import Consuming
from raftnet.client.calls.steps import Command, Items
from raftnet.client.logs import warn
from raftnet.client.receipts import AsyncLeasedMessage
from raftnet.client.times import Time
from raftnet.errors import NoAnswerError, RaftnetError

if TYPE_CHECKING:
    from raftnet.client.aio.client import AsyncClient


class AsyncConsumer:
    """What AsyncQueue.consume gives, and says."""

    def __init__(self, client: "AsyncClient", queue: bytes, lease_s: Time, prefetch: int,
                 wait_s: Time | None, consumer: str | None) -> None:
        self._client = client
        self._is_stopped = False
        self._loop: asyncio.AbstractEventLoop | None = None     # that of the newest loop over this
        self._waits: set[asyncio.Timeout] = set()
        self._begin = lambda: Consuming(
            client._known, queue, lease_s, prefetch, wait_s, consumer, lambda: self._is_stopped,
            warn)
        self._begin()                   # wrong arguments are told here and now

    def stop(self) -> None:
        """End the loop, when the message of now is done with. Another thread or a signal handler
        may call it."""
        self._is_stopped = True
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):         # the event loop is closed
                self._loop.call_soon_threadsafe(self._end_waits)

    def __aiter__(self) -> AsyncIterator[AsyncLeasedMessage]:
        self._loop = asyncio.get_running_loop()
        return _Messages(self)

    async def _perform(self, request: Command) -> Any:
        """What the request gives; None where the end was asked for while it waited."""
        if not request.wait_s:
            return await self._client._send(request)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(None) as wait:
                self._waits.add(wait)
                try:
                    return await self._client._send(request)
                finally:
                    self._waits.discard(wait)
        return None

    def _end_waits(self) -> None:
        while self._waits:
            self._waits.pop().reschedule(0.0)


class _Messages:
    """One loop. Where a call ended it, by an error or as it was cancelled, the next call begins
    anew."""

    def __init__(self, consumer: AsyncConsumer) -> None:
        self._consumer = consumer
        self._client = consumer._client
        self._spares = self._client._here
        self._extending: asyncio.Task[None] | None = None
        self._begin()

    def _begin(self) -> None:
        self._consuming = self._consumer._begin()
        self._steps = self._consuming.steps()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AsyncLeasedMessage:
        try:
            message = await self._next()
        except BaseException:           # whose traceback may keep this object for long
            self._leave()
            self._begin()
            raise
        if message is None:
            raise StopAsyncIteration
        if self._extending is None or self._extending.done():
            self._extending = self._spares.line.loop.create_task(
                _extend(self._spares, self._consuming), name="raftnet leases")
        return message

    async def _next(self) -> AsyncLeasedMessage | None:
        steps = self._steps
        try:
            request = next(steps)
            while type(request) is not Items:
                self._check()
                try:
                    found = await self._consumer._perform(cast(Command, request))
                except RaftnetError as error:
                    self._check()
                    request = steps.throw(error)
                else:
                    request = steps.send(found)
        except StopIteration:
            return None
        (message,) = request.items
        return message

    def _check(self) -> None:
        """A loop does not go on in another event loop or process, or after `close`."""
        self._spares.line.check()
        if self._client._spares is not self._spares:
            raise NoAnswerError("the client was closed before this loop ended: what was not "
                                "acknowledged comes back when its lease ends", True)

    def _leave(self) -> None:
        _give_back(self._client, self._spares, self._consuming, self._extending)

    def __del__(self) -> None:
        spares = self.__dict__.get("_spares")       # none, where that is refused
        if spares is None or spares.line.forks != connection.forks:
            return
        try:
            is_here = asyncio.get_running_loop() is spares.line.loop
        except RuntimeError:
            is_here = False
        if is_here:
            self._leave()
        else:
            with contextlib.suppress(RuntimeError):         # the event loop is closed
                spares.line.loop.call_soon_threadsafe(
                    _give_back, self._client, spares, self._consuming, self._extending)


async def _extend(spares: Spares, consuming: Consuming) -> None:
    """The leases of what is held, until that is nothing."""
    while True:
        await asyncio.sleep(consuming.extend_every_s)
        command = consuming.extend()
        if command is None:
            return
        with contextlib.suppress(RaftnetError):             # the next time, perhaps
            consuming.extended(await spares.perform(command))


def _give_back(client: "AsyncClient", spares: Spares, consuming: Consuming,
               extending: asyncio.Task[None] | None) -> None:
    """What is held; the next call of this task waits for that."""
    if extending is not None:
        extending.cancel()
    command = consuming.left()
    if command is None:
        return
    task, unsettled = spares.finish(command), client._known.unsettled

    async def settle() -> None:
        await asyncio.wait([task])

    unsettled.append(settle)
    task.add_done_callback(lambda _: unsettled.remove(settle))
