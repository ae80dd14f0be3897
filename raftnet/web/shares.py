"""Shares: how much of a web process's connections and memory the requests for one shard may hold.

Requests for a shard that is down pile up until they time out. So a shard may hold at most three
times as much as is still free: one shard three quarters, and each of two shards three sevenths.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator

from raftnet.web.http.limits import Limits
from raftnet.web.http.messages import Problem
from raftnet.web.http.room import RETRY

_TIMES_FREE = 3


class Shares:
    """Counts the requests in flight and the bytes of their bodies, by shard."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._requests: Counter[int] = Counter()
        self._bytes: Counter[int] = Counter()

    @contextlib.contextmanager
    def held(self, shard: int, body_bytes: int) -> Iterator[None]:
        """Count a request while it is answered. Raises Problem if its shard has used its share.

        `shard` is 0 for a request that is not about one name, such as a transaction or a listing.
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
    """Return whether a shard holds at least _TIMES_FREE times what is left of `maximum`."""
    free = maximum - held.total()
    return held[shard] >= _TIMES_FREE * free
