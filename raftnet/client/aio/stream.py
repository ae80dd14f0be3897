"""A stream of messages into one queue, pipelined, as client/blocking/stream.py has it.

Rules: a stream has a lane of its own while it lasts. The task that iterates over it may call the
client between two ids, and so may what gives the messages: what the stream was given before is then
in the queue first.
"""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Callable, Iterable, Iterator
from typing import TYPE_CHECKING

from raftnet.client.blocking.stream import _reply_ids
from raftnet.client.values.checks import message_data
from raftnet.errors import RefusedError

if TYPE_CHECKING:
    from raftnet.client.aio.client import AsyncClient

Given = Iterable[str | bytes | None] | AsyncIterable[str | bytes | None]
_OTHERS_TURN = 1_000        # messages after which other tasks have their turn


class Stream:
    """`encode` makes the command of one message; the rest is Queue.enqueue_stream's to explain."""

    def __init__(self, client: "AsyncClient", encode: Callable[[bytes], bytes],
                 refusals: bool) -> None:
        self._client = client
        self._encode = encode
        self._refusals = refusals

    async def ids(self, messages: Given) -> AsyncIterator[int | RefusedError]:
        """The id of each message, in order."""
        client, encode = self._client, self._encode
        unsettled = client._known.unsettled
        line = self._line = client._here.line
        lane = self._lane = line.take()
        lane.caller = None
        session = lane.session
        unsettled.append(self.settle)
        try:
            async for message in _each(messages):
                if message is not None:
                    session.submit(encode(message_data(message)))
                    if not session.full:
                        continue
                    self._push()
                    while session.full:         # no room for more: wait for answers
                        await self._progress()
                else:
                    await self.settle()
                for found in self._found():
                    yield found
            while session.unanswered:
                await self._progress()
                for found in self._found():
                    yield found
            for found in self._found():         # that another call has waited for
                yield found
        except BaseException:
            # Nobody will ask for what is on its way: it goes on, and later answers are passed over.
            lane.renew()
            raise
        finally:
            unsettled.remove(self.settle)
            line.under_way.pop(lane.slot, None)
            line.give_back(lane)

    def _found(self) -> Iterator[int | RefusedError]:
        for reply in self._lane.session.take_answers():
            yield from _reply_ids(reply, self._refusals)

    async def settle(self) -> None:
        """Have all answered that was given to the stream."""
        while self._lane.session.unanswered:
            await self._progress()

    def _push(self) -> None:
        """Send what may be sent."""
        line, lane = self._line, self._lane
        line.check()
        if lane.caller is not None and lane.caller.done():
            lane.caller.result()                # an error that came while nobody waited
        limit_s = self._client.timeout_s        # between two answers
        if lane.slot in line.under_way:
            line.expect(lane, limit_s)
            line.send(lane)
        else:
            line.begin(lane, lane.session, limit_s, has_many=True)

    async def _progress(self) -> None:
        """Until something is answered."""
        self._push()
        caller = self._lane.caller
        assert caller is not None
        await caller


async def _each(messages: Given) -> AsyncIterator[str | bytes | None]:
    if isinstance(messages, AsyncIterable):
        async for message in messages:
            yield message
        return
    for number, message in enumerate(messages, 1):
        yield message
        if not number % _OTHERS_TURN:
            await asyncio.sleep(0)
