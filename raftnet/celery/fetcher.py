"""Leases the messages for one consumer of one queue.

While its queue is empty, a fetcher waits at the cluster, and occupies no slot of the prefetch. A
message that arrives after other queues have used up the room goes back at once. While its queue has
a backlog, the fetcher takes turns with the other queues, and leases as many messages as fit.
"""

from collections.abc import Iterator

from raftnet.celery import failures
from raftnet.celery.cluster import Cluster
from raftnet.celery.keeper import Ending, LeaseKeeper
from raftnet.celery.prefetch import Prefetch
from raftnet.client import LeasedMessage, RaftnetError
from raftnet.client.blocking.stopping import Stop
from raftnet.client.calls.retrying import may_heal
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.client.internal.running import lease_until_stopped


class Fetcher:
    """One thread iterates over `batches`, and any other may call `stop`."""

    def __init__(
        self, cluster: Cluster, queue: str, prefetch: Prefetch, keeper: LeaseKeeper
    ) -> None:
        self._queue = cluster.client.queue(queue)
        self._lease_s = cluster.lease_s
        self._prefetch = prefetch
        self._keeper = keeper
        self._stop = Stop()
        self._process = this_process()
        self._has_backlog = False  # the last lease may have left ready messages behind

    def stop(self) -> None:
        """End the wait at the cluster, and then `batches`. This does not block."""
        self._stop.ask()
        self._prefetch.wake()

    def batches(self) -> Iterator[list[LeasedMessage]]:
        """Yield messages that the keeper holds, and that occupy a slot each. Outlasts outages."""
        with failures.explained(f"receive from the queue {self._queue.name!r}"):
            while not self._stop.asked:
                halt_if_forked(self._process)
                try:
                    if self._has_backlog:
                        yield self._lease_in_turn()
                    else:
                        messages = self._wait_for_messages()
                        room = self._prefetch.room
                        yield messages
                        # An optimization: the next lease can share a log entry with the
                        # acknowledgement, instead of delaying the task's result.
                        self._prefetch.wait_for_more_room(room)
                except RaftnetError as error:
                    if self._stop.asked:
                        return
                    if not may_heal(error):
                        raise
                    self._has_backlog = False  # so that an unavailable queue occupies no slots
                    failures.pause_after("receive tasks", error)

    def _wait_for_messages(self) -> list[LeasedMessage]:
        """Lease the next messages that arrive."""
        count = max(self._prefetch.room, 1)
        leased = lease_until_stopped(self._queue, self._lease_s, count, self._stop)
        messages = self._hold_new(leased)
        slots = self._prefetch.occupy(len(messages))
        for message in messages[slots:]:
            self._keeper.end(message.id, Ending.RELEASE)
        self._has_backlog = len(leased) == count or slots < len(messages)
        return messages[:slots]

    def _lease_in_turn(self) -> list[LeasedMessage]:
        """Wait for room, and lease the messages that are ready."""
        slots = self._prefetch.occupy_in_turn(lambda: self._stop.asked)
        if not slots:
            return []
        messages: list[LeasedMessage] = []
        try:
            leased = self._queue.lease(self._lease_s, slots)
            messages = self._hold_new(leased)
        finally:
            self._prefetch.cancel(slots - len(messages))
        self._has_backlog = len(leased) == slots
        return messages

    def _hold_new(self, leased: list[LeasedMessage]) -> list[LeasedMessage]:
        """Pass messages to the keeper, and return those that this channel did not have already."""
        messages = []
        for message in leased:
            if not self._keeper.adopt(message):
                self._keeper.hold(message)
                messages.append(message)
        return messages
