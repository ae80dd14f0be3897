"""One consumer of one queue: the messages that are leased for it, on their way to its callback."""

import functools
import threading
from collections.abc import Callable

from raftnet.celery.cluster import Cluster
from raftnet.celery.fetcher import Fetcher
from raftnet.celery.inbox import Inbox
from raftnet.celery.keeper import Ending, LeaseKeeper
from raftnet.celery.prefetch import Prefetch
from raftnet.client import LeasedMessage


class Consumer:
    """Leases messages once its `thread` is started. `deliver` is called in the event loop's thread,
    with a message that occupies a slot."""

    def __init__(
        self,
        cluster: Cluster,
        queue: str,
        prefetch: Prefetch,
        keeper: LeaseKeeper,
        inbox: Inbox,
        deliver: Callable[[LeasedMessage], None],
        is_urgent: bool,
    ) -> None:
        self.thread = threading.Thread(target=self._fetch, name="raftnet consumer", daemon=True)
        self._fetcher = Fetcher(cluster, queue, prefetch, keeper)
        self._prefetch = prefetch
        self._keeper = keeper
        self._inbox = inbox
        self._deliver = deliver
        self._is_urgent = is_urgent
        self._lock = threading.RLock()  # a signal handler of Celery may call `cancel`
        self._undelivered: set[int] = set()  # the ids of the messages in the inbox
        self._is_cancelled = False

    def cancel(self) -> None:
        """Lease no more messages, and release those that Celery has not got yet."""
        self._fetcher.stop()
        with self._lock:
            self._is_cancelled = True
            self._release_undelivered()

    def _fetch(self) -> None:
        try:
            for messages in self._fetcher.batches():
                self._arrive(messages)
        except Exception as error:  # noqa: BLE001  # the event loop raises it
            self._inbox.put_error(error)

    def _arrive(self, messages: list[LeasedMessage]) -> None:
        with self._lock:
            self._undelivered.update(message.id for message in messages)
            if self._is_cancelled:
                self._release_undelivered()
                return
            deliveries = [functools.partial(self._take_from_inbox, message) for message in messages]
            self._inbox.put(deliveries, self._is_urgent)

    def _take_from_inbox(self, message: LeasedMessage) -> bool:
        with self._lock:
            if message.id not in self._undelivered:
                return False
            self._undelivered.remove(message.id)
        if not self._keeper.is_valid(message.id):  # another worker may have it by now
            self._release(message.id)
            return False
        self._prefetch.note_delivered()
        self._deliver(message)
        return True

    def _release_undelivered(self) -> None:
        while self._undelivered:
            self._release(self._undelivered.pop())

    def _release(self, message_id: int) -> None:
        self._keeper.end(message_id, Ending.RELEASE)
        self._prefetch.cancel(1)
