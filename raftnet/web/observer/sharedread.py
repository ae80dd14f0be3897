"""SharedRead: one read for all callers, repeated less often if it takes long."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf

from raftnet.client.core.clocks import clock
from raftnet.errors import RaftnetError
from raftnet.web.http.messages import Problem

_PAUSE_FACTOR = 20  # the pause after a read, as a multiple of its duration
_FRESH_S = 0.9  # a little less than the time between two requests of a dashboard


class SharedRead[Value]:
    """A read whose result all callers share. The result is the value, or a text that says why there
    is none.

    A read fails after `limit_s`. After a slow read, the source gets a rest before the next one, of
    at most `rest_max_s`."""

    def __init__(self, limit_s: float = 30.0, rest_max_s: float = 15.0) -> None:
        self._limit_s = limit_s
        self._pause_max_s = rest_max_s
        self._result: Value | str = "the leader has not answered yet"
        self._reading: asyncio.Task[None] | None = None
        self._read_began_at = -inf
        self._fresh_until = -inf

    async def get(self, read: Callable[[], Awaitable[Value]], wait_s: float) -> Value | str:
        """Start `read` if the stored result is no longer fresh, and return the newest result.

        A running read is awaited until it is `wait_s` old. If it takes longer, it continues in the
        background, and the previous result is returned."""
        if self._reading is None and clock() >= self._fresh_until:
            self._read_began_at = clock()
            self._reading = asyncio.create_task(self._read(read))
        left_s = self._read_began_at + wait_s - clock()
        if self._reading is not None and left_s > 0:
            finished, _ = await asyncio.wait([self._reading], timeout=left_s)
            for task in finished:
                task.result()  # raises an unexpected error
        return self._result

    async def _read(self, read: Callable[[], Awaitable[Value]]) -> None:
        """Run the read, and store its result or its error's text. Then set how long that stays
        fresh: the slower a successful read was, the longer."""
        pause_s = 0.0
        try:
            async with asyncio.timeout(self._limit_s):
                self._result = await read()
            pause_s = min(_PAUSE_FACTOR * (clock() - self._read_began_at), self._pause_max_s)
        except (Problem, RaftnetError, TimeoutError) as error:
            self._result = str(error) or "the leader does not answer"
        finally:
            self._reading = None
            self._fresh_until = clock() + max(_FRESH_S, pause_s)
