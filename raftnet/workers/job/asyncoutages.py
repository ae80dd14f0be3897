"""The asyncio form of outages.WorkerClient. It has its own file because asyncio is slow to load."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.operation import Command, Question
from raftnet.client.calls.retrying import PAUSE_S_MIN
from raftnet.errors import NoAnswerError, RefusedError
from raftnet.workers.job.outages import Retries


class AsyncWorkerClient(AsyncClient):
    """The AsyncClient of an app in a worker process."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._retries = Retries(self)

    async def _send(self, request: Command[Any]) -> Any:
        return await self._send_with_retries(super()._send, self._retries.make_resumable(request))

    async def _ask(self, question: Question[Any]) -> Any:
        return await self._send_with_retries(super()._ask, question)

    async def _send_with_retries(self, send: Callable[[Any], Awaitable[Any]], request: Any) -> Any:
        """Return `await send(request)`, and repeat it during an outage of the job's own shard."""
        while True:
            try:
                return await send(request)
            except (NoAnswerError, RefusedError) as error:
                if not self._retries.should_retry(request, error):
                    raise
            await asyncio.sleep(PAUSE_S_MIN)
