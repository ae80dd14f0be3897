"""A pipelined stream of messages into one queue, like client/blocking/stream.py.

A stream holds one *slot* (CallSlot), the state of a call on the client's shared connection, the
*link*. The stream's session numbers the messages, and moves between shards with its queue
(core/slotsessions.py).

The program may make other calls during the stream: between two ids, or in the iterator of the
messages. Such a call first waits until the messages so far are enqueued.
"""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator

from raftnet.client.aio.runner import AsyncRunner
from raftnet.client.blocking.stream import reply_ids
from raftnet.client.calls.prefixes import named_ids
from raftnet.client.core.clocks import session_clock
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.replacement import SESSION_IDLE_S
from raftnet.client.values.checks import message_data
from raftnet.errors import RaftnetError, RefusedError
from raftnet.wire.slots import slot_of

MessagesAndNone = Iterable[str | bytes | None] | AsyncIterable[str | bytes | None]
_YIELD_EVERY = 1_000  # messages after which other tasks may run


class AsyncStream:
    """The implementation of AsyncQueue.enqueue_stream.

    `encode` makes the command for one message. With `refusals`, a refused message yields its
    RefusedError in place of an id; otherwise that error is raised.
    """

    def __init__(
        self, client: AsyncRunner, queue: bytes, encode: Callable[[bytes], bytes], refusals: bool
    ) -> None:
        self._client = client
        self._queue = queue
        self._encode = encode
        self._refusals = refusals
        self._hash_bucket = slot_of(queue)  # computed from the name; decides the queue's shard
        self._used_at = 0.0  # when the session was last used, by `session_clock`

    async def ids(self, messages: MessagesAndNone) -> AsyncIterator[int | RefusedError]:
        """Enqueue the messages, and yield the id of each, in order. A None among the messages waits
        until all earlier ones are answered."""
        client = self._client
        encode = self._encode
        before_next_call = client._caller.unsettled  # functions that this task's calls await first
        self._links = client._for_this_loop  # the event loop's links, one to each shard
        nodes = await client._route(client._router().owner(self._hash_bucket))
        link = self._links.at(nodes)
        limiter = link.lanes.waits  # limits the long calls in flight
        has_room = limiter.take(1)
        if not has_room:
            await link.wait_for_turn(limiter, client.timeout_s)
        self._connect(nodes)  # sets `_link` and `_slot`, which change if the queue moves
        # Reuse a recent session of a stream into this hash bucket, or get a new one.
        session = self._session = self._link.slot_sessions.take(
            self._hash_bucket, request_ids=self._slot.ids, idle_s=SESSION_IDLE_S
        )
        before_next_call.append(self.settle)
        try:
            async for message in _as_async(messages):
                if message is not None:
                    session.submit(encode(message_data(message)))
                    if not session.full:  # less than a whole frame is unsent: collect more
                        continue
                    await self._progress(waits=False)
                    while session.full:  # that frame is still unsent: answers will make room
                        await self._progress()
                else:
                    await self.settle()
                for message_id in self._take_ids():
                    yield message_id
            while session.unanswered:
                await self._progress()
                for message_id in self._take_ids():
                    yield message_id
            for message_id in self._take_ids():  # answered while another call waited
                yield message_id
            self._link.slot_sessions.give_back(self._hash_bucket, session, self._used_at)
        finally:
            # The requests in flight continue, and their answers are ignored.
            limiter.release(1)
            before_next_call.remove(self.settle)
            self._link.give_back(self._slot)

    def _connect(self, nodes: Nodes) -> None:
        """Take a CallSlot on the link to this shard."""
        self._link = self._links.at(nodes)
        self._slot = self._link.take()

    def _take_ids(self) -> Iterator[int | RefusedError]:
        """Yield the ids that have arrived since the last call."""
        for reply in self._session.take_answers():
            yield from named_ids(reply_ids(reply, self._refusals), self._queue, self._link.nodes)

    async def settle(self) -> None:
        """Wait until all messages so far are answered."""
        while self._session.unanswered:
            await self._progress()

    def _push(self) -> None:
        """Send as many submitted messages as the session allows in flight, and give the slot a new
        future for the next answer."""
        link = self._link
        slot = self._slot
        link.check_owner()  # raises an error in another event loop or process
        if slot.future is not None and slot.future.done():
            slot.future.result()  # raises an error that came while nobody waited
        limit_s = self._client.timeout_s  # the longest wait for the next answer
        if slot.number in link.in_flight:
            link.expect(slot, limit_s)  # sets the new future, as `begin` does below
            link.send(slot)
        else:
            link.begin(slot, self._session, limit_s, streaming=True)

    async def _progress(self, waits: bool = True) -> None:
        """Send the pending messages, and if `waits`, wait for the next answer.

        If the queue has moved to another shard, switch to that shard instead. The next call of this
        method then sends the unanswered messages there.
        """
        client = self._client
        session = self._session
        self._used_at = session_clock()
        try:
            self._push()
            assert self._slot.future is not None
            if waits:
                await self._slot.future
        except RaftnetError as error:
            if not client._routes.should_follow(error):  # any error but MOVED
                raise
            session.connection_lost()  # marks the unanswered messages to be sent again
            nodes = await client._route(
                client._router().follow_session(self._hash_bucket, self._link.nodes, session)
            )
            self._link.give_back(self._slot)
            self._connect(nodes)
            session.reconnect(request_ids=self._slot.ids)


async def _as_async(messages: MessagesAndNone) -> AsyncIterator[str | bytes | None]:
    """Yield the items of a plain or asynchronous iterable. With a plain one, other tasks get to run
    after every _YIELD_EVERY items. An item is a message, or None, which asks the stream to wait for
    its answers."""
    if isinstance(messages, AsyncIterable):
        async for message in messages:
            yield message
        return
    for count, message in enumerate(messages, 1):
        yield message
        if count % _YIELD_EVERY == 0:
            await asyncio.sleep(0)
