"""SharedRead: one read for all callers, repeated less often if it takes long."""

import asyncio
from collections.abc import Awaitable, Callable
from math import inf
from typing import Generic, TypeVar

from raftnet.client.core.clocks import clock
from raftnet.errors import RaftnetError

_REST, _REST_MAX_S = 20, 15.0       # the pause after a read, as a multiple of its duration
_FRESH_S = 0.9              # a little less than the time between two requests of a dashboard
_LIMIT_S = 30.0
Value = TypeVar("Value")


class SharedRead(Generic[Value]):
    """Its result is the value, or a text that says why there is none."""

    def __init__(self) -> None:
        self._result: Value | str = "the leader has not answered yet"
        self._reading: asyncio.Task[None] | None = None
        self._began = self._fresh_until = -inf

    async def get(self, read: Callable[[], Awaitable[Value]], wait_s: float) -> Value | str:
        """Return the newest result. A read that is older than `wait_s` continues unawaited."""
        if self._reading is None and clock() >= self._fresh_until:
            self._began, self._reading = clock(), asyncio.create_task(self._read(read))
        if self._reading is not None and (left_s := self._began + wait_s - clock()) > 0:
            for done in (await asyncio.wait([self._reading], timeout=left_s))[0]:
                done.result()
        return self._result

    async def _read(self, read: Callable[[], Awaitable[Value]]) -> None:
        rest_s = 0.0
        try:
            async with asyncio.timeout(_LIMIT_S):
                self._result = await read()
            rest_s = min(_REST * (clock() - self._began), _REST_MAX_S)
        except (RaftnetError, TimeoutError) as error:
            self._result = str(error) or "the leader does not answer"
        finally:
            self._reading, self._fresh_until = None, clock() + max(_FRESH_S, rest_s)
