"""SharedRead: one read for all callers, repeated less often if it takes long."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import Generic, TypeVar

from raftnet.client.core.clocks import clock
from raftnet.errors import RaftnetError
from raftnet.web.http.messages import Problem

_REST = 20  # the pause after a read, as a multiple of its duration
_FRESH_S = 0.9  # a little less than the time between two requests of a dashboard
Value = TypeVar("Value")


class SharedRead(Generic[Value]):
    """A read whose result all callers share. The result is the value, or a text that says why there
    is none.

    A read fails after `limit_s`. The pause after a slow read is at most `rest_max_s`."""

    def __init__(self, limit_s: float = 30.0, rest_max_s: float = 15.0) -> None:
        self._limit_s = limit_s
        self._rest_max_s = rest_max_s
        self._result: Value | str = "the leader has not answered yet"
        self._reading: asyncio.Task[None] | None = None
        self._began = -inf
        self._fresh_until = -inf

    async def get(self, read: Callable[[], Awaitable[Value]], wait_s: float) -> Value | str:
        """Return the newest result, and first start `read` if that result is no longer fresh. The
        call waits for a running read only until the read is `wait_s` old. The read then continues
        in the background, and the previous result is returned."""
        if self._reading is None and clock() >= self._fresh_until:
            self._began = clock()
            self._reading = asyncio.create_task(self._read(read))
        left_s = self._began + wait_s - clock()
        if self._reading is not None and left_s > 0:
            finished, _ = await asyncio.wait([self._reading], timeout=left_s)
            for task in finished:
                task.result()  # raises an unexpected error
        return self._result

    async def _read(self, read: Callable[[], Awaitable[Value]]) -> None:
        """Run the read, and store its result or its error's text. Then set how long that stays
        fresh: the slower a successful read was, the longer."""
        rest_s = 0.0
        try:
            async with asyncio.timeout(self._limit_s):
                self._result = await read()
            rest_s = min(_REST * (clock() - self._began), self._rest_max_s)
        except (Problem, RaftnetError, TimeoutError) as error:
            self._result = str(error) or "the leader does not answer"
        finally:
            self._reading = None
            self._fresh_until = clock() + max(_FRESH_S, rest_s)
