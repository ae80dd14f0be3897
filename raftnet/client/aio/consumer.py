"""AsyncConsumer: iterates over the messages of a queue in an `async for` loop.

calls/consuming.py decides which requests to send. A task extends the leases only while messages are
held, so a waiting loop needs no task.

An iterator learns that its loop was left only when it is garbage collected. Its messages are then
returned before the same task's next call, and before the client closes. Messages that the program
must settle stay leased until it does so, or until the client closes.
"""

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Any, Self, cast

from raftnet.client.aio.acks import AsyncAcks
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.calls import leases
from raftnet.client.calls.acks import Confirm
from raftnet.client.calls.consuming import EXTENDS, FULL_WAIT_S, ConsumeLoop
from raftnet.client.calls.steps import Command, Items, Steps
from raftnet.client.core.logs import warn
from raftnet.client.core.process import FORKED, this_process
from raftnet.client.values.receipts import AsyncLeasedMessage
from raftnet.client.values.times import Time
from raftnet.errors import NoAnswerError, RaftnetError


class AsyncConsumer:
    """The messages of a queue, for an `async for` loop. AsyncQueue.consume returns this, and
    describes the options.

        async for message in queue.consume():
            await work(message.text)

    By default, each message is acknowledged when the loop asks for the next one. The loop waits for
    new messages until `stop` is called or `wait_s` passes without one.

    If `break`, an exception or a cancellation ends the loop, its messages go back to the queue.
    That counts as a failed attempt for the current message, but not for prefetched ones.
    """

    def __init__(
        self,
        client: AsyncRunner,
        queue: bytes,
        lease_s: Time,
        prefetch: int,
        wait_s: Time | None,
        consumer: str | None,
        auto_ack: bool = True,
    ) -> None:
        self._client = client
        self._queue = queue
        self._is_stopped = False
        self._loop: asyncio.AbstractEventLoop | None = None  # of the latest `async for`
        self._waits: set[asyncio.Timeout] = set()
        self._begin = lambda: ConsumeLoop(
            client._caller,
            queue,
            lease_s,
            prefetch,
            wait_s,
            consumer,
            lambda: self._is_stopped,
            warn,
            auto_ack=auto_ack,
        )
        self._begin()  # raises now for invalid arguments

    def stop(self) -> None:
        """End the loop after the current message, or at once if the loop is waiting for one.
        Another thread or a signal handler may call this."""
        self._is_stopped = True
        if self._loop is not None:
            with contextlib.suppress(RuntimeError):  # the event loop is closed
                self._loop.call_soon_threadsafe(self._end_waits)

    def __aiter__(self) -> AsyncIterator[AsyncLeasedMessage]:
        self._loop = asyncio.get_running_loop()
        return _MessageIterator(self)

    async def _perform(self, request: Command) -> Any:
        """Run the request and return its result, or None if `stop` interrupted its wait."""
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
        """Interrupt each request that waits for messages, by making its timeout expire now."""
        while self._waits:
            self._waits.pop().reschedule(0.0)


class _MessageIterator:
    """The iterator of one `async for` loop. It starts again after an error or a cancellation."""

    def __init__(self, consumer: AsyncConsumer) -> None:
        self._consumer = consumer
        self._client = consumer._client
        self._consuming = consumer._begin()
        self._acks = AsyncAcks(self._client, self._consuming.held, warn, consumer._queue)
        self._steps = self._consuming.steps(self._acks)
        self._current: Any = None  # the message of this iteration
        self._keeper = _LeaseKeeper(self._client, self._consuming, self._acks)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> AsyncLeasedMessage:
        if self._keeper.link.process != this_process():
            raise NoAnswerError(FORKED, False)
        try:
            await self._end_turn()
            message = self._current = await self._next()
        except BaseException:
            # Do not wait for `__del__`, because the traceback may keep this object alive.
            self._keeper.leave()
            self._steps = self._consuming.steps(self._acks)
            raise
        if message is None:
            raise StopAsyncIteration
        self._keeper.start()
        return message

    async def _end_turn(self) -> None:
        """Yield to the event loop once after each message.

        If the program has just passed the message to another task, that task can then enter `async
        with message:` before the loop decides whether to acknowledge it. Other tasks get their turn
        too, even if jobs never await.
        """
        message = self._current
        self._current = None
        if message is None or message._handed_over:
            return
        try:
            await asyncio.sleep(0)
        except asyncio.CancelledError:  # the iteration was complete nevertheless
            if self._consuming.claim(message):
                self._consuming.held.drop(message)
                self._keeper.finish(leases.ack(message))
            raise

    async def _next(self) -> AsyncLeasedMessage | None:
        """Send the loop's requests until it has a message, and return that. Returns None if the
        loop has ended."""
        steps = self._steps
        has_waited = False  # whether the last request was a wait for acknowledgements
        try:
            request = next(steps)
            while True:
                if type(request) is Items:
                    (message,) = request.items
                    if message is not None:
                        if has_waited:
                            self._check()
                        return message
                    # `prefetch` messages are unsettled, so wait for room.
                    await self._keeper.wait_for_change()
                    self._check()
                    request = next(steps)
                    continue
                self._check()
                try:
                    has_waited = type(request) is Confirm
                    if type(request) is Confirm:
                        result = await self._acks.confirm(*request)
                    else:
                        result = await self._consumer._perform(cast(Command, request))
                except RaftnetError as error:
                    self._check()
                    request = steps.throw(error)
                else:
                    request = steps.send(result)
        except StopIteration:
            return None

    def _check(self) -> None:
        """Raise NoAnswerError in another event loop or process, or after the client was closed."""
        self._keeper.link.check_owner()
        if self._client._links is not self._keeper.links:
            raise NoAnswerError(
                "the client was closed while consume() was running; unacknowledged "
                "messages are redelivered when their leases expire",
                True,
            )

    def __del__(self) -> None:
        keeper = self.__dict__.get("_keeper")  # missing if __init__ raised
        if keeper is None or keeper.link.process != this_process():
            return
        try:
            is_in_own_loop = asyncio.get_running_loop() is keeper.link.loop
        except RuntimeError:
            is_in_own_loop = False
        if is_in_own_loop:
            keeper.leave()
        else:
            keeper.link.call_from_any_thread(keeper.leave)


class _LeaseKeeper:
    """The task that extends the leases of one loop. It does not keep the loop's iterator alive."""

    def __init__(self, client: AsyncRunner, consuming: ConsumeLoop, acks: AsyncAcks) -> None:
        self.links = client._for_this_loop
        self.link = self.links.home
        self._client = client
        self._consuming = consuming
        self._acks = acks
        self._held = consuming.held
        self._task: asyncio.Task[None] | None = None
        self._changed: asyncio.Event | None = None  # while the loop waits for room
        self._has_left = False
        self._held.on_change = self._on_change

    def start(self) -> None:
        """Extend the leases until no message is held."""
        self._has_left = False
        if self._task is None or self._task.done():
            self._task = self.link.loop.create_task(self._extend(), name="raftnet leases")

    async def _extend(self) -> None:
        """Extend the leases at intervals, until no message is held or the client is closed."""
        # A running process of 0.3.0 may load this module, and has only the fixed interval.
        every_s = self._consuming.extend_every_s
        while self._held:
            await asyncio.sleep(getattr(self._consuming, "extension_pause_s", every_s))
            if self._client._links is not self.links:  # the client was closed
                return
            self._acks.post()  # resends acknowledgements whose session failed during a long job
            for command in self._held.extensions():
                try:
                    await self.links.run_extension(command, every_s * EXTENDS)
                except RaftnetError as error:
                    self._held.extension_failed(error)

    async def wait_for_change(self) -> None:
        """Wait until a message is settled, for FULL_WAIT_S at most."""
        self._changed = asyncio.Event()
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(FULL_WAIT_S):
                    await self._changed.wait()
        finally:
            self._changed = None

    def _on_change(self) -> None:
        """Schedule _notice_change. Any thread may call this: a blocking client can settle too."""
        if self._changed is not None or self._has_left:
            with contextlib.suppress(RuntimeError):  # the event loop is closed
                self.link.loop.call_soon_threadsafe(self._notice_change)

    def _notice_change(self) -> None:
        """Wake the loop if it waits for room. If it has ended and its last message is settled, stop
        extending leases."""
        if self._changed is not None:
            self._changed.set()
        if self._has_left and not self._held and self._task is not None:
            self._task.cancel()
            self._task = None

    def leave(self) -> None:
        """Release the messages that the loop still holds. The task ends once the program has
        settled the messages that it was handed."""
        operation = self._consuming.leave()
        if self._acks and self._client._links is self.links:  # else `close` waits
            self._acks.post()
            self._client._precede_next_call(self.links.start(self._acks.finish()))
        self._has_left = True
        self._notice_change()
        if operation is not None:
            self.finish(operation)

    def finish(self, operation: Command | Steps) -> None:
        """Run an operation in the background; the next call of this task waits for it."""
        self._client._precede_next_call(self.links.run_in_background(operation))
