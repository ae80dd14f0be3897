"""Shares: how much of a web process's connections and memory the requests for one shard may hold.

Requests for a shard that is down pile up until they time out. They must not crowd out the requests
for healthy shards. So a shard's requests are refused once they hold three times as much as is still
free. For example, of 10,000 connections one shard can hold 7,500, which leaves 2,500 free.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator

from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY

_TIMES_FREE = 3  # a shard's requests may hold this many times as much as is still free


class Shares:
    """Counts the requests in flight and the bytes of their bodies, by shard."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._requests: Counter[int] = Counter()
        self._bytes: Counter[int] = Counter()

    @contextlib.contextmanager
    def held(self, shard: int, body_bytes: int) -> Iterator[None]:
        """Count a request while it is answered. Raises Problem if its shard has used its share.

        `shard` is 0 for a request that may involve several queues or keys, such as a transaction or
        a listing. All such requests count as one further shard.
        """
        limits = self._limits
        size = 0  # a small body is not counted
        if body_bytes > limits.small_body_bytes:
            size = body_bytes
        is_full = _has_used_share(self._requests, shard, limits.connections_max)
        if size and not is_full:
            is_full = _has_used_share(self._bytes, shard, limits.bodies_bytes_max)
        if is_full:
            subject = f"shard {shard}" if shard else "several names"
            raise Problem(
                503,
                f"too many requests for {subject} are in flight, and this one was not "
                "executed: retry later, and run `raftnet why`",
                RETRY,
            )
        self._requests[shard] += 1
        self._bytes[shard] += size
        try:
            yield
        finally:
            self._requests[shard] -= 1
            self._bytes[shard] -= size


def _has_used_share(held: Counter[int], shard: int, maximum: int) -> bool:
    """Return whether a shard has used up its share of a resource. `held` has the amount that each
    shard holds, and `maximum` is the limit for all shards together."""
    free = maximum - held.total()
    return held[shard] >= _TIMES_FREE * free
