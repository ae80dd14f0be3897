"""Consumer: the messages of a queue one after the other, for a loop of a blocking client.

Rules: what is asked, and when, is calls/consuming.py's affair. Leases are extended by a thread of
their own. A loop that ends gives back what it holds, within a moment; where nobody answers, that
comes back by itself when its lease ends. The child of a fork leaves the parent's messages alone.
"""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from raftnet.client import connection
from raftnet.client.calls import leases
from raftnet.client.calls.consuming import Consuming
from raftnet.client.calls.steps import Operation
from raftnet.client.logs import warn
from raftnet.client.receipts import LeasedMessage
from raftnet.client.repeating import Repeating
from raftnet.client.stopping import END_S, Stop
from raftnet.client.times import Time
from raftnet.errors import RaftnetError
from raftnet.wire.queueresults import Outcome


class Consumer:
    """What Queue.consume gives, and says."""

    def __init__(self, client: Any, queue: bytes, lease_s: Time, prefetch: int,
                 wait_s: Time | None, consumer: str | None, stop: Stop | None = None,
                 ending: Callable[[LeasedMessage], Operation[list[Outcome]]] = leases.ack) -> None:
        self._client = client
        self._stop = Stop() if stop is None else stop
        self._begin = lambda: Consuming(
            client._known, queue, lease_s, prefetch, wait_s, consumer, lambda: self._stop.asked,
            warn, ending)
        self._begin()                   # wrong arguments are told here and now

    def stop(self) -> None:
        """End the loop, when the message of now is done with. Another thread or a signal handler
        may call it."""
        self._stop.ask()

    def __iter__(self) -> Iterator[LeasedMessage]:
        consuming, forks = self._begin(), connection.forks
        keeper = Repeating(lambda: self._extend(consuming), consuming.extend_every_s,
                           "raftnet leases")
        try:
            yield from self._client._iterate(consuming.steps(), self._stop)
        finally:
            keeper.end()
            if forks == connection.forks:
                self._give_back(consuming)

    def _extend(self, consuming: Consuming) -> None:
        command = consuming.extend()
        if command is not None:
            with contextlib.suppress(RaftnetError):     # the next time, perhaps
                consuming.extended(self._client._perform(command))

    def _give_back(self, consuming: Consuming) -> None:
        command = consuming.left()
        if command is not None:
            with contextlib.suppress(RaftnetError):
                self._client._perform_within(command, END_S)
