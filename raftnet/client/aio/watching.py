"""Watches a key, a prefix or a queue from asyncio. client/watching.py has the shared logic.

A *link* is a connection that many calls share. Each call holds a *slot* of it, which supplies the
call's request ids. A watch of one given node (`local`) has its own link. A watch's *exchange* sends
its request, and collects the node's events.

If events arrive faster than they are taken, the watch is ended at the node and later resumed from
the last index received, which bounds the memory used here.

Starting a watch, and resuming it after a failure, can take several requests. A task does that, so
that the work continues when a `take` times out.
"""

import asyncio
import contextlib
import math
from collections.abc import Callable, Coroutine
from typing import Any, Self

from raftnet.client.aio.link import AsyncLink
from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Read
from raftnet.client.core.session import Refusal
from raftnet.client.values.arguments import check_callback, check_watch_options
from raftnet.client.values.statuses import check_status
from raftnet.client.values.times import Time, to_seconds
from raftnet.client.values.watchevents import WatchEvent
from raftnet.client.watching import (
    OUTAGE_S,
    Outages,
    WatchExchange,
    checked_current,
    slot_of_watch,
)
from raftnet.errors import NoAnswerError, RaftnetError, RefusedError
from raftnet.wire import frames, requests
from raftnet.wire.frames import Kind
from raftnet.wire.watches import encode_unwatch

HELD_BYTES = 1024 * 1024  # limit for events that have not been taken


class _Exchange(WatchExchange):
    """A WatchExchange on a slot of a link, which pauses when it holds over HELD_BYTES.

    `begun` is True once the node has answered the request. `gone` is set while the pages of a
    listing must be read.
    """

    def __init__(
        self,
        link: AsyncLink,
        watch_kind: int,
        name: bytes,
        from_index: int,
        is_local: bool,
        current: bool,
    ) -> None:
        """`is_local` says that the watch asks one given node instead of the leader."""
        self._link = link
        self.slot = link.take()
        super().__init__(watch_kind, name, from_index, is_local, self.slot.ids, current)
        self.held_bytes = 0

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Handle one frame from the node."""
        refusal = super().receive(kind, request_id, body)
        if self.begun or self.gone:  # the time limit is only for the first answer
            self.slot.deadline = math.inf
        self.held_bytes += len(body)
        # Pause a running watch for a listing, or if too many events wait to be taken.
        if self.begun and (self.gone or self.held_bytes > HELD_BYTES):
            self.end()
        return refusal

    def end(self) -> None:
        """Tell the node to stop sending events, until the watch is requested again."""
        link = self._link
        slot = self.slot
        was_in_flight = link.in_flight.pop(slot.number, None) is not None
        if was_in_flight and self.begun and link.is_connected:
            link.write(
                frames.encode_frame(Kind.UNWATCH, slot.next_id(), encode_unwatch(self._request_id))
            )
        self.connection_lost()  # as after a lost connection, the request must be sent again

    def move_to(self, link: AsyncLink) -> None:
        """Continue on the link of another shard."""
        self.close()  # only ends the watch on the old link, and frees its slot there
        self.slot = link.take()
        self._link = link
        self._request_ids = self.slot.ids

    def close(self) -> None:
        """End the watch and free its slot."""
        self.end()
        self._link.give_back(self.slot)


class AsyncWatching(Outages):
    """The endless stream of events that AsyncClient.watch returns. Iterate over it with `async
    for`, inside `async with`, or call `close` when you are done.

    Each event is a WatchEvent, whose help() describes its types and fields.

    A watch without `from_index` has started when the `async with` block is entered. Without such a
    block, the next call of the task that created the watch waits for that start.

    Entering or iterating raises NoAnswerError if no node answers within the client's timeout at the
    start. After that, the watch continues through outages. It raises RefusedError for an error that
    a retry cannot fix, such as a missing permission.
    """

    _exchange: _Exchange
    _task_has_ended: asyncio.Event

    def __init__(
        self,
        client: AsyncRunner,
        what: int,
        name: bytes,
        from_index: int,
        local: str | None,
        say: Callable[[str], None] | None = None,
        current: bool = False,
    ) -> None:
        # `what` is the kind of watch: key, prefix or queue. `local` is the address of a node to
        # watch instead of the leader. `say` gets a line of text about an outage or missed changes.
        check_watch_options(from_index, local)
        check_callback(say, "say")
        current = checked_current(what, current)
        self._client = client  # if it were garbage collected, it would close the connection
        self._say = say or (lambda _: None)
        self._timeout_s = client.timeout_s
        self._is_local = local is not None
        self._own_link: AsyncLink | None = None
        if local is None:
            links = client._for_this_loop  # the client's links in the running event loop
            name_hash = slot_of_watch(client, what, name)  # decides which shard owns the name
            self._link = links.at(client._routes.owner_of(name_hash))
        else:
            self._link = self._own_link = AsyncLink(client._nodes.only(local))
        self._exchange = _Exchange(self._link, what, name, from_index, self._is_local, current)
        self._first_answer_deadline = math.inf  # finite from the first request until its answer
        self._lost_at: float | None = None  # start of the outage; None if there is none
        self._is_closed = False
        self._has_asked = False  # whether the watch has been requested from any node
        self._task: asyncio.Task[None] | None = None  # starts or resumes the watch
        # "From now on" must not depend on when the first event is taken.
        if not self._exchange.told:
            client._precede_next_call(self._run_in_task(self._resume()))

    # These properties are repeated from the base class for their text in help().

    @property
    def index(self) -> int:
        """The log index up to which all events have been yielded. To continue later, pass it as
        `from_index` to a new watch. That watch misses no change, but may repeat some."""
        return super().index

    @property
    def is_listing(self) -> bool:
        """Whether a listing of the current keys still has events to yield. While this is true, a
        program that builds a copy of the keys has only some of them."""
        return super().is_listing

    @property
    def place(self) -> tuple[int, int] | None:
        """(log index, N) if the latest event was this watch's Nth change in that log entry, counted
        from 1. None if it came from a listing. Most programs need only `index`.

        A transaction can make several changes in one entry, and a continued watch may repeat them.
        To avoid that, watch from this log index minus 1, and skip the first N events."""
        return super().place

    async def __aenter__(self) -> Self:
        try:
            await self._wait_for_task()
        except BaseException:
            self.close()
            raise
        return self

    async def __aexit__(self, *_: object) -> None:
        self.close()

    def __del__(self) -> None:
        if not self.__dict__.get("_is_closed", True):
            self._link.call_from_any_thread(_end, self._exchange, self._own_link)

    def close(self) -> None:
        """End the watch."""
        if not self._is_closed:
            self._is_closed = True
            if self._task is not None:
                self._task.cancel()
            _end(self._exchange, self._own_link)

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> WatchEvent:
        exchange = self._exchange
        while self._task is not None or not exchange.has_events:
            if self._task is not None:
                await self._wait_for_task()
            elif not exchange.begun:
                self._run_in_task(self._resume())
            else:
                try:
                    await self._wait_for_events()
                except RefusedError as error:
                    self._run_in_task(self._follow_move(error))
        return exchange.take()

    async def take(self, wait_s: Time | None = math.inf) -> WatchEvent | None:
        """Return the next event, or None if none arrives within `wait_s` (default: no limit). The
        watch stays open after a timeout. With 0, this returns an event that has already arrived."""
        limit_s = None
        if wait_s is not None and wait_s != math.inf:
            limit_s = to_seconds(wait_s, "wait_s")
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(limit_s):
                return await anext(self)
        if self._exchange.has_events:  # the event loop has read them together with the timeout
            return self._exchange.take()
        return None

    def _run_in_task(self, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        task = self._task = self._link.start_task(work)
        has_ended = self._task_has_ended = asyncio.Event()

        def on_done(_: object) -> None:
            has_ended.set()
            if not task.cancelled():
                task.exception()  # marks it as retrieved: the program may never read again

        task.add_done_callback(on_done)
        return task

    async def _wait_for_task(self) -> None:
        """Wait until the task has ended, if there is one, and raise its error."""
        task = self._task
        if task is None:
            return
        if not task.done():
            self._link.check_owner()  # in another event loop or process, the task would never end
            await self._task_has_ended.wait()  # cancelling this wait does not cancel the task
        self._task = None
        if not task.cancelled():
            task.result()

    async def _resume(self) -> None:
        """Continue until a node has accepted the watch, or there is an event to take."""
        exchange = self._exchange
        if not self._has_asked:
            self._has_asked = True
            self._first_answer_deadline = clock() + self._timeout_s
        while not exchange.begun and not exchange.has_events:
            try:
                if exchange.gone:
                    await self._list_page()
                else:
                    await self._wait_for_events()
            except RefusedError as error:
                await self._follow_move(error)

    async def _follow_move(self, error: RefusedError) -> None:
        """Switch to the new owner if the error says that the name has moved to another shard.
        Otherwise raise the error."""
        client = self._client
        nodes = await client._route(
            self._follow(
                client, error, self._link.nodes, end=math.inf, deadline=self._first_answer_deadline
            )
        )
        self._link = client._for_this_loop.at(nodes)
        self._exchange.move_to(self._link)

    async def _wait_for_events(self) -> None:
        """Request the watch from the node if needed, and wait until something arrives or the
        connection is lost."""
        link = self._link
        exchange = self._exchange
        slot = exchange.slot
        link.check_owner()  # raises in another event loop or process
        if self._is_closed:
            raise NoAnswerError("this watch was closed", known=True)  # nothing was executed
        if link.is_closed:
            raise NoAnswerError("the client was closed", known=True)
        exchange.held_bytes = 0  # all received events have been taken
        limit_s = math.inf
        if not exchange.begun:  # the node has not answered the current request yet
            limit_s = self._first_answer_deadline - clock()
        if slot.number in link.in_flight:
            future = link.expect(slot, limit_s)
            if not exchange.begun:  # the watch may have to be requested again
                link.send(slot)
        elif slot.future is not None and slot.has_failed:
            future = slot.future  # has an error that occurred since the last call
        else:
            future = link.begin(slot, exchange, limit_s, streaming=True)
        try:
            if exchange.begun or self._first_answer_deadline < math.inf:
                await future
            else:  # an outage: wake up now and then, to report it if it lasts
                await asyncio.wait([future], timeout=OUTAGE_S / 10)
                if future.done():
                    future.result()
        except RaftnetError:
            if slot.future is future:  # after `close`, another call may have the slot
                slot.future = None
            exchange.connection_lost()  # the next call requests the watch again
            raise
        if exchange.begun or exchange.has_events:  # a node has answered, so any outage is over
            self._first_answer_deadline = math.inf
            self._lost_at = None
        elif exchange.gone:  # the node has answered, and a listing follows
            self._first_answer_deadline = math.inf
        elif self._first_answer_deadline == math.inf:  # a node has answered before, but not now
            self._tell_outage()

    async def _list_page(self) -> None:
        """Read the next page of a listing, whose keys the exchange keeps as events."""
        reply = await self._read(self._exchange.page_request())
        if warning := self._exchange.add_page(*reply):  # says that changes were missed
            self._say(warning)  # the program's callback

    async def _read(self, command: bytes) -> tuple[int, int, bytes]:
        """Run a read at the node that is watched: the leader, or the `local` node. Return the log
        index at which it was served, its status and its payload."""
        link = self._link
        slot = link.take()
        read = Read(
            Kind.READ,
            requests.encode_read(self._is_local, command),
            Kind.READ_REPLY,
            slot.next_id(),
        )
        try:
            await link.begin(slot, read, math.inf)
        finally:
            link.give_back(slot)
        index, status, payload = requests.decode_read_reply(read.answer)  # type: ignore[arg-type]
        check_status(status, payload)
        return index, status, payload


def _end(exchange: _Exchange, own_link: AsyncLink | None) -> None:
    exchange.close()
    if own_link is not None:
        own_link.close()
