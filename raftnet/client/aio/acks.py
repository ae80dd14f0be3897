"""AsyncAcks: the I/O of an AckPipeline (calls/acks.py) for an AsyncClient.

A consume() loop sends its acknowledgements without waiting for the replies. One is *unconfirmed*
until its reply arrives. The base class keeps the new ones in `_unsent`, and in `_moved` those that
were refused because their queue has moved to another shard.

They are sent in the session of a *slot* (CallSlot, slots.py), on the *link*, the client's shared
connection. While replies are missing, a separate *reader* task holds the slot, so cancelling the
loop affects nothing that was sent. Frames are written at once, because the next job may block the
event loop.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable
from typing import Any

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.aio.slots import CallSlot
from raftnet.client.calls import returns
from raftnet.client.calls.acks import AckPipeline, fail_next_call, is_moved
from raftnet.client.calls.heldleases import HeldLeases
from raftnet.client.calls.operation import Command, Resumes
from raftnet.client.calls.prefixes import named_result
from raftnet.client.core.clocks import clock
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.requests import Reply

_Reader = asyncio.Task[RaftnetError | None]  # its result is the error that ended the session


class AsyncAcks(AckPipeline):
    """The unconfirmed acknowledgements of one AsyncConsumer's loop."""

    def __init__(
        self, client: AsyncRunner, held: HeldLeases, say: Callable[[str], None], queue: bytes
    ) -> None:
        super().__init__(client, held, say, queue)
        self._links = client._for_this_loop  # one link to each shard, for this event loop
        # At first this is the link to the client's own cluster. `_send` replaces it with the link
        # to the queue's shard.
        self._link = self._links.home
        self._slot_and_reader: tuple[CallSlot, _Reader] | None = None  # while replies are missing
        # The function that decides whether to retry after a timeout. `confirm` sets it.
        self._should_retry: Resumes | None = None

    def is_usable(self) -> bool:
        """Return whether the caller may use the pipeline. Beyond the base class's conditions, the
        client must not have been closed, and the event loop must be the same."""
        return (
            super().is_usable()
            and self._client._links is self._links  # closing the client drops its links
            and self._link.loop is asyncio.get_running_loop()
        )

    def post(self) -> bool:
        """Send the new acknowledgements. Return whether all of them are written to the socket."""
        if self._unsent:
            self._send()
        if self._slot_and_reader is None:  # no reply is missing, so everything was written
            return True
        slot, _ = self._slot_and_reader
        return self._link.has_written(slot) and not self._moved

    async def confirm(
        self, lease: Command[Any] | None = None, resumes: Resumes | None = None
    ) -> Any:
        """Wait for all acknowledgements. If a `lease` command is given, send it after them and
        return its result; otherwise return None.

        After a timeout, the function `resumes` decides whether to keep trying. If the caller is
        cancelled or fails, the messages that the lease gets are returned to their queue.
        """
        self._should_retry = resumes
        if not self and lease is None:  # `not self`: nothing is unconfirmed
            return None
        replies: list[Reply] = []  # receives the lease's reply
        reader = self._send(lease, replies)
        try:
            await asyncio.wait([reader])
            if reader.cancelled():
                raise NoAnswerError("the client was closed", known=False)
            if error := reader.result():
                raise error
        except BaseException:
            # Stop retrying after timeouts. The caller's next call waits for the reader, and would
            # otherwise wait without a limit.
            self._should_retry = None
            if lease is not None and not self._link.loop.is_closed():
                # Return the messages in a background task. The caller's next call waits for that.
                giving_back = self._links.start(self._give_back(reader, lease, replies))
                self._client._precede_next_call(giving_back)
            raise
        if lease is None:
            return None
        if is_moved(replies[0]):  # the queue is on another shard, so send the lease there
            return await self._client._send(lease)
        return named_result(lease, replies[0], self._link.nodes)

    async def finish(self, limit_s: float = math.inf) -> None:
        """Wait for all acknowledgements, for `limit_s` or the client's time limit at most. Those
        that remain unconfirmed are reported in a warning."""
        timeout_s = None
        if limit_s != math.inf:
            timeout_s = limit_s
        try:
            async with asyncio.timeout(timeout_s):
                await self.confirm()
        except TimeoutError:
            self._stop_waiting()
        except RaftnetError as error:
            self._give_up(error)

    async def _settle(self) -> None:
        """Wait for all acknowledgements. The task that runs the consume() loop calls this before it
        sends any other request."""
        try:
            await self.confirm()
        except RaftnetError as error:
            fail_next_call(error)  # raises NoAnswerError after a timeout, and ignores other errors

    async def _give_back(self, reader: _Reader, lease: Command[Any], replies: list[Reply]) -> None:
        """Put the messages of a lease back into their queue, because its caller was cancelled."""
        await asyncio.wait([reader])
        if replies:
            await self._links.run_quietly(returns.give_back_reply(lease, replies[0]))

    def _send(
        self, lease: Command[Any] | None = None, replies: list[Reply] | None = None
    ) -> _Reader:
        """Send the new acknowledgements, followed by `lease` if it is given, and return the task
        that reads the replies. That task appends the lease's reply to `replies`."""
        if self._slot_and_reader is not None:
            slot, reader = self._slot_and_reader
            if reader.done():  # it was cancelled before it began, and so has not freed the slot
                self._free(slot, is_intact=False)
        if self._slot_and_reader is None:
            self._link = self._links.at(self._shard())
            slot = self._link.take(writes=True)
            self._link.internal.add(slot.number)  # closing the client does not interrupt it
            reader = self._links.start(self._read_all(slot))
            self._slot_and_reader = slot, reader

        link = self._link
        limit_s = self._client._timeout_s
        # If the queue has moved, the link itself may have made up a MOVED reply for every command,
        # and restarted the session's sequence numbers at 1. Process those replies before new
        # commands get the same sequence numbers.
        if slot.session.next_sequence == 1:
            self._read(slot.session)
        self._submit(slot.session, lease, replies)
        if slot.number in link.in_flight:  # earlier acknowledgements are still unanswered
            slot.deadline = clock() + limit_s
            link.send(slot)
        elif slot.session.unanswered and not _has_failed(slot):
            link.begin(slot, slot.session, limit_s)
        link.flush()
        return reader

    async def _read_all(self, slot: CallSlot) -> RaftnetError | None:
        """Process replies until none is missing, and then free the slot. Acknowledgements that got
        MOVED are sent to their new shard. Returns the RaftnetError that ended the session, or None.
        """
        session = slot.session
        try:
            while True:
                while session.unanswered:
                    assert slot.future is not None
                    try:
                        await slot.future  # `resume` and `_send` put a new future here
                    except NoAnswerError as error:
                        # Retry if `_should_retry` allows it; otherwise this raises the error.
                        self._link.resume(slot, error, self._client._timeout_s, self._should_retry)
                self._read(session)  # process the replies that the session has collected
                if not self._moved:
                    break
                # Acknowledge at the new shard, with a separate command of the library's own.
                await self._links.run_internal(self._ack_moved())
        except BaseException as error:
            with contextlib.suppress(RaftnetError):
                self._read(session)  # process the replies that came before the error
            self._free(slot, is_intact=False)
            if isinstance(error, RaftnetError):
                return error
            raise
        self._free(slot, is_intact=True)
        return None

    def _free(self, slot: CallSlot, is_intact: bool) -> None:
        """Return the slot to the link. Unless its session `is_intact`, the session is abandoned,
        and the unconfirmed acknowledgements are sent again later in a new one."""
        self._slot_and_reader = None
        self._link.internal.discard(slot.number)  # the set of slots that the library itself uses
        if is_intact:
            self._link.give_back(slot)
        else:
            self._link.discard(slot)  # frees the slot, and gives it another session
            self._forget_session()
        if not self:  # nothing is unconfirmed
            self._unregister()  # the task's later calls need not wait for this pipeline


def _has_failed(slot: CallSlot) -> bool:
    """Return whether the slot's call has ended with an error that its task has yet to handle."""
    future = slot.future
    if future is None:
        return False
    return future.cancelled() or future.exception() is not None
