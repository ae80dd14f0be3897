"""Joiner: sends the items of concurrent calls, such as messages or receipts, in one command.

The calls that are made in one turn of the event loop form a *batch*, and are sent together. So none
waits for a timer or for another call's reply. While no other call is running, a call is sent at
once. Each call in a batch awaits its own future, `results`, where None means "send it again alone".

A call is sent again alone only if the joined command has certainly done nothing for it. Any other
error, such as an unknown outcome, goes to all callers.
"""

import asyncio
import copy
from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field

from raftnet.errors import ErrorCode, RefusedError

ITEMS_MAX = 128  # in a joined command; more would gain little


@dataclass(slots=True)
class _Call[Item, Result]:
    """One caller's part of a batch."""

    items: list[Item]
    results: asyncio.Future[list[Result] | None]  # None: send the items alone


@dataclass(slots=True)
class _Batch[Item, Result]:
    """The calls that share a command. The batch has its own task to send the command, so that it
    depends on none of the callers."""

    calls: list[_Call[Item, Result]] = field(default_factory=list)
    item_count: int = 0
    task: asyncio.Task[None] = field(init=False)


class Joiner[Key: Hashable, Item, Result]:
    """Joins calls with equal keys.

    `send` sends one command, and returns a result for each item, in order. Only a lease, whose
    items each ask for a message, may return fewer results. `give_back` gets the results of a caller
    that was cancelled, so that it can return leased messages to their queue.
    """

    def __init__(
        self,
        send: Callable[[Key, list[Item]], Awaitable[list[Result]]],
        give_back: Callable[[list[Result]], object] | None = None,
    ) -> None:
        self._send = send
        self._give_back = give_back
        self._unsent: dict[Key, _Batch[Item, Result]] = {}
        self._running = 0  # calls that have not returned

    async def run(self, key: Key, items: list[Item]) -> list[Result]:
        """Return what `send(key, items)` would, or raise its error. If other calls are running, the
        items are sent together with theirs."""
        self._running += 1
        try:
            results = None
            if self._running > 1:
                results = await self._join(key, items)
            if results is None:  # there is no other call, or the items must be sent again alone
                results = await self._send(key, items)
            return results
        finally:
            self._running -= 1

    async def _join(self, key: Key, items: list[Item]) -> list[Result] | None:
        """Add a call to the next batch of its key, and wait for its results. Return None if the
        items must be sent again alone."""
        loop = asyncio.get_running_loop()
        batch = self._unsent.get(key)
        if batch is None or batch.item_count + len(items) > ITEMS_MAX:
            batch = self._unsent[key] = _Batch()
            batch.task = loop.create_task(self._send_batch(key, batch))
        call: _Call[Item, Result] = _Call(items, loop.create_future())
        batch.calls.append(call)
        batch.item_count += len(items)
        try:
            return await call.results
        except asyncio.CancelledError:
            self._leave(key, batch, call)
            raise

    def _leave(self, key: Key, batch: _Batch[Item, Result], call: _Call[Item, Result]) -> None:
        """Clean up after a call whose task was cancelled.

        If its results had just arrived, nobody will use them, so give them back. Otherwise, if all
        calls of the batch are now cancelled, cancel the batch's command too.
        """
        # Cancelling a task also cancels the future that it awaits, unless that is already done.
        was_answered = not call.results.cancelled()
        if was_answered:
            if call.results.exception() is None:
                self._give_back_unused(call.results.result())
        elif all(other.results.cancelled() for other in batch.calls):
            self._stop_joining(key, batch)
            batch.task.cancel()

    def _stop_joining(self, key: Key, batch: _Batch[Item, Result]) -> None:
        """Let no further call join the batch."""
        if self._unsent.get(key) is batch:
            del self._unsent[key]

    async def _send_batch(self, key: Key, batch: _Batch[Item, Result]) -> None:
        """Send the items of the batch's calls in one command, and give each call its outcome."""
        self._stop_joining(key, batch)
        calls = [call for call in batch.calls if not call.results.cancelled()]
        if not calls:
            return
        items = []
        for call in calls:
            items += call.items
        try:
            results = await self._send(key, items)
        except Exception as error:  # noqa: BLE001  # the callers raise it
            self._fail(calls, error)
        else:
            self._distribute(calls, results)

    def _distribute(self, calls: list[_Call[Item, Result]], results: list[Result]) -> None:
        """Give each call the slice of the results that belongs to its items."""
        start = 0
        for call in calls:
            own_results = results[start : start + len(call.items)]
            start += len(call.items)
            if call.results.cancelled():
                self._give_back_unused(own_results)
            elif results and not own_results:
                # The lease got messages, but too few for this call. The reply may have been full
                # rather than the queue empty, so let the caller try again alone.
                call.results.set_result(None)
            else:
                call.results.set_result(own_results)

    def _fail(self, calls: list[_Call[Item, Result]], error: Exception) -> None:
        """Pass the error of a joined command to its callers.

        A refusal may be due to the items of only one caller. So in that case, let each caller try
        again alone instead.
        """
        # A full disk is the exception. The client has already retried that until its timeout, which
        # has used up the time of all these calls.
        may_work_alone = (
            len(calls) > 1 and isinstance(error, RefusedError) and error.code != ErrorCode.DISK_FULL
        )
        for call in calls:
            if call.results.cancelled():
                continue
            if may_work_alone:
                call.results.set_result(None)
            else:
                own_error = copy.copy(error)  # a caller may change its text
                call.results.set_exception(own_error.with_traceback(error.__traceback__))

    def _give_back_unused(self, results: list[Result] | None) -> None:
        """Pass the results of a cancelled call to `give_back`."""
        if results and self._give_back is not None:
            self._give_back(results)
