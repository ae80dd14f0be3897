"""A pipelined stream of messages into one queue, like client/blocking/stream.py.

Rules: a stream holds one slot while it lasts. The task that iterates over it may call the client
between two ids, and so may the iterator of the messages: the messages so far are then enqueued
first.
"""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.blocking.stream import reply_ids
from raftnet.client.core.clocks import session_clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.replacement import SESSION_IDLE_S
from raftnet.client.values.checks import message_data
from raftnet.errors import RaftnetError, RefusedError
from raftnet.wire.slots import slot_of

MessagesAndNone = Iterable[str | bytes | None] | AsyncIterable[str | bytes | None]
_YIELD_EVERY = 1_000  # messages after which other tasks may run


class AsyncStream:
    """The work behind AsyncQueue.enqueue_stream. `encode` makes the command for one message."""

    def __init__(
        self, client: AsyncRunner, queue: bytes, encode: Callable[[bytes], bytes], refusals: bool
    ) -> None:
        self._client = client
        self._encode = encode
        self._refusals = refusals
        self._home = slot_of(queue)  # the queue's slot in the store
        self._used = 0.0

    async def ids(self, messages: MessagesAndNone) -> AsyncIterator[int | RefusedError]:
        """Yield the id of each message, in order."""
        client, encode = self._client, self._encode
        unsettled = client._caller.unsettled
        self._links = client._for_this_loop
        nodes = await client._route(client._router().owner(self._home))
        link = self._links.at(nodes)
        turns = link.lanes.waits
        if not turns.take(1):
            await link.wait_for_turn(turns, client.timeout_s)
        self._connect(nodes)
        session = self._session = self._link.slot_sessions.take(
            self._home, self._slot.ids, SESSION_IDLE_S
        )
        unsettled.append(self.settle)
        try:
            async for message in _each(messages):
                if message is not None:
                    session.submit(encode(message_data(message)))
                    if not session.full:
                        continue
                    await self._progress(waits=False)
                    while session.full:  # no room for more: wait for answers
                        await self._progress()
                else:
                    await self.settle()
                for found in self._take_ids():
                    yield found
            while session.unanswered:
                await self._progress()
                for found in self._take_ids():
                    yield found
            for found in self._take_ids():  # answered while another call waited
                yield found
            self._link.slot_sessions.give_back(self._home, session, self._used)
        finally:
            # The requests in flight continue, and their answers are ignored.
            turns.release(1)
            unsettled.remove(self.settle)
            self._link.give_back(self._slot)

    def _connect(self, nodes: Nodes) -> None:
        self._link = self._links.at(nodes)
        self._slot = self._link.take()

    def _take_ids(self) -> Iterator[int | RefusedError]:
        for reply in self._session.take_answers():
            yield from reply_ids(reply, self._refusals)

    async def settle(self) -> None:
        """Wait until all messages so far are answered."""
        while self._session.unanswered:
            await self._progress()

    def _push(self) -> None:
        """Send the messages that the session allows to be in flight."""
        link, slot = self._link, self._slot
        link.check_owner()
        if slot.future is not None and slot.future.done():
            slot.future.result()  # raises an error that came while nobody waited
        limit_s = self._client.timeout_s  # between two answers
        if slot.number in link.in_flight:
            link.expect(slot, limit_s)
            link.send(slot)
        else:
            link.begin(slot, self._session, limit_s, streaming=True)

    async def _progress(self, waits: bool = True) -> None:
        """Send, and wait for the next answer. After MOVED, the same frames go to the new owner."""
        client, session, self._used = self._client, self._session, session_clock()
        try:
            self._push()
            assert self._slot.future is not None
            if waits:
                await self._slot.future
        except RaftnetError as error:
            if not client._routes.should_follow(error):
                raise
            session.connection_lost()
            nodes = await client._route(
                client._router().follow_session(self._home, self._link.nodes, session)
            )
            self._link.give_back(self._slot)
            self._connect(nodes)
            session.reconnect(self._slot.ids)


async def _each(messages: MessagesAndNone) -> AsyncIterator[str | bytes | None]:
    if isinstance(messages, AsyncIterable):
        async for message in messages:
            yield message
        return
    for count, message in enumerate(messages, 1):
        yield message
        if not count % _YIELD_EVERY:
            await asyncio.sleep(0)
