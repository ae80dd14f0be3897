"""Contact: asks one node for its status, and knows how long the node is worth waiting for.

A live node answers a STATUS request at once, however busy it is. So a node is *silent* if that
request has been unanswered for `limit_s`, and from then on callers wait only briefly for it. The
request continues in the background. Its late answer shows that the node is back, or that it is far
away and needs more time.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable
from math import inf
from typing import Any

from raftnet.client.aio.client import AsyncClient
from raftnet.client.core.clocks import clock
from raftnet.errors import NoAnswerError, RaftnetError
from raftnet.wire.requests import NodeStatus

NODE_S = 1.0  # the time limit for an answer, if the node is not far away
_NODE_S_MAX = 8.0  # the longest time limit for a node that is far away
_ROUND_TRIPS = 6  # in a far node's time limit; a new connection with TLS takes four
_BRIEF_S = 0.05  # the wait for a node that is silent, or that its leader cannot reach
_AGAIN_S = 3.0  # a silent node is asked again this often
_LATE_S = 10.0  # a STATUS is abandoned this long after its time limit
_Request = asyncio.Task[NodeStatus | RaftnetError]


class Contact:
    """The state of one node, which all requests of a web process to that node share."""

    def __init__(self, client: AsyncClient, address: str) -> None:
        self._client = client
        self._address = address
        self._requests: list[_Request] = []  # the STATUS requests in flight, the oldest first
        self._asked_at = -inf  # when the newest request was sent
        self._waiting_since = inf  # when the first unanswered request was sent, or inf
        self._measured_at = -inf  # when the latest duration was added to `_answer_times_s`
        self._answer_times_s: deque[float] = deque(maxlen=2)  # how long the latest answers took

    @property
    def limit_s(self) -> float:
        """The time limit for a request that a live node answers at once."""
        return max(NODE_S, self._limit_by_distance_s)

    @property
    def _limit_by_distance_s(self) -> float:
        """The time limit that a distant node needs: a few of its round trips. The round trip is the
        quicker of the last two answers, because one slow answer may have been only a pause."""
        return min(_NODE_S_MAX, _ROUND_TRIPS * min(self._answer_times_s, default=0.0))

    @property
    def _is_silent(self) -> bool:
        return clock() >= self._waiting_since + self.limit_s

    async def status(self, is_given_up: asyncio.Future[None]) -> NodeStatus | str:
        """Return the node's status, or a text that says why there is none.

        `is_given_up` is a signal: the caller completes this future if a leader reports the node as
        unreachable. That shortens the wait."""
        if self._is_silent:  # do not pile up requests on a node that does not answer
            request = self._shared_request()
        else:
            request = self._new_request()
        deadline = clock() + self._status_wait_s()
        await _wait_for_either(request, is_given_up, deadline - clock())
        if not request.done() and is_given_up.done():
            # Wait only briefly now. If earlier answers were slow, allow a few such round trips.
            brief_s = max(_BRIEF_S, self._limit_by_distance_s)
            await asyncio.wait([request], timeout=min(brief_s, deadline - clock()))
        if request.done():
            answer = request.result()
            if isinstance(answer, NodeStatus):
                return answer
            return str(answer)
        if is_given_up.done():  # the wait was cut short, so the text names no time limit
            return f"{self._address}: no reply"
        return str(self._timeout_error())

    async def guard(self, reply: Awaitable[bytes]) -> bytes:
        """Wait for the reply to another request, as long as the node is alive. While the reply is
        outstanding, STATUS requests probe the node. Raises NoAnswerError if a probe gets no
        answer."""
        task = asyncio.ensure_future(reply)
        quiet_s = self.limit_s / 2  # the wait before each probe
        try:
            if not self._is_silent:
                await asyncio.wait([task], timeout=quiet_s)
            while not task.done():
                probe = self._shared_request()
                await _wait_for_either(task, probe, self._status_wait_s())
                if task.done():
                    break
                if probe.done():
                    answer = probe.result()
                else:
                    answer = self._timeout_error()
                if isinstance(answer, NoAnswerError):
                    # Raise a copy, because other callers share the probe and its error.
                    # `known=True` tells the caller that the request has changed nothing.
                    raise NoAnswerError(str(answer), known=True)
                await asyncio.wait([task], timeout=quiet_s)
            body = task.result()
            # The reply shows that the node is alive, even if a probe is still unanswered.
            self._waiting_since = inf
            return body
        finally:
            task.cancel()

    def _status_wait_s(self) -> float:
        """Return how long a caller may wait for a STATUS: until the node counts as silent, but at
        least briefly."""
        until_silent_s = min(self.limit_s, self._waiting_since + self.limit_s - clock())
        return max(until_silent_s, min(_BRIEF_S, self.limit_s))

    def _timeout_error(self) -> NoAnswerError:
        """Return the error for a silent node. `known=True` says that the request changed
        nothing."""
        return NoAnswerError(f"{self._address}: no reply within {self.limit_s:.2g} s", known=True)

    def _shared_request(self) -> _Request:
        """Return a recent STATUS that is still in flight, or else a new one."""
        if self._requests and clock() < self._asked_at + _AGAIN_S:
            return self._requests[-1]
        return self._new_request()

    def _new_request(self) -> _Request:
        self._asked_at = clock()
        self._waiting_since = min(self._waiting_since, self._asked_at)
        request = asyncio.create_task(self._ask(self._asked_at))
        self._requests.append(request)
        request.add_done_callback(self._requests.remove)
        return request

    async def _ask(self, began: float) -> NodeStatus | RaftnetError:
        """Send a STATUS, and return its result or its error. On an answer, note that the node is no
        longer silent, and how long it has taken since `began`."""
        try:
            async with asyncio.timeout(self.limit_s + _LATE_S):
                status: NodeStatus = await self._client.status(self._address)
        except TimeoutError:
            return self._timeout_error()
        except RaftnetError as error:
            # A prompt error, such as a refused connection, delays no caller. So the node need not
            # count as silent.
            if clock() - began < self.limit_s:
                self._waiting_since = inf
            return error
        self._waiting_since = inf
        # Do not measure a request that overlaps the last measured one. A single pause of the node
        # would slow both, and make it seem far away.
        if began >= self._measured_at:
            self._measured_at = clock()
            self._answer_times_s.append(self._measured_at - began)
        return status


async def _wait_for_either(
    first: asyncio.Future[Any], second: asyncio.Future[Any], limit_s: float
) -> None:
    await asyncio.wait([first, second], timeout=limit_s, return_when=asyncio.FIRST_COMPLETED)
