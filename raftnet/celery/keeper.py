"""Renews the leases of one queue's messages, and settles them.

A thread sends these requests, so that Celery's event loop never waits for them, and a long task
does not stop them. Each queue has its own thread, so that a shard that is down delays no other.
"""

import enum
import threading
import time
from collections.abc import Callable

from raftnet.celery import failures
from raftnet.celery.cluster import Cluster
from raftnet.client import LeasedMessage, Outcome, RaftnetError
from raftnet.client.calls.retrying import may_heal
from raftnet.client.core.process import halt_if_forked, this_process
from raftnet.client.core.renewals import retry_pause_s

_RENEWALS_PER_LEASE = 3
_RECEIPTS_PER_REQUEST = 1000
_IDLE_S = 1.0       # a thread without messages ends within this time
_ACTIVITY = "acknowledge tasks or renew their leases"


class Ending(enum.Enum):
    """How a lease ends."""

    ACK = enum.auto()
    REQUEUE = enum.auto()       # counts as an attempt
    REJECT = enum.auto()        # makes a dead letter
    RELEASE = enum.auto()       # does not count as an attempt


class LeaseKeeper:
    """The leased messages of one queue on one channel. `on_error` gets a permanent error."""

    def __init__(self, cluster: Cluster, on_error: Callable[[Exception], None]) -> None:
        self._client = cluster.client
        self._lease_s = cluster.lease_s
        self._renew_every_s = cluster.lease_s / _RENEWALS_PER_LEASE
        self._on_error = on_error
        self._changed = threading.Condition()
        self._held: dict[int, LeasedMessage] = {}       # by message id
        self._unsent: dict[Ending, list[LeasedMessage]] = {}
        self._thread: threading.Thread | None = None    # ends when it has nothing left to do
        self._is_closed = False
        self._process = this_process()

    def hold(self, message: LeasedMessage) -> None:
        """Renew a message's lease until `end` is called."""
        with self._changed:
            self._held[message.id] = message
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="raftnet leases",
                                                daemon=True)
                self._thread.start()

    def adopt(self, message: LeasedMessage) -> bool:
        """If this message is already held, continue with its new lease, and return True.

        After an outage, a worker can get a message whose task it is still running."""
        with self._changed:
            if message.id not in self._held:
                return False
            self._held[message.id] = message
            return True

    def is_valid(self, message_id: int) -> bool:
        """Return whether a message is held, and its lease is not known to have ended."""
        message = self._held.get(message_id)
        return message is not None and not message.lost

    def end(self, message_id: int, ending: Ending) -> None:
        """Have a message settled at once. Does nothing if the message is not held."""
        with self._changed:
            message = self._held.pop(message_id, None)
            if message is not None:
                self._unsent.setdefault(ending, []).append(message)
                self._changed.notify()

    def close(self) -> None:
        """Release all held messages. From now on, a request that times out is not retried."""
        with self._changed:
            self._is_closed = True
            for message_id in list(self._held):
                self.end(message_id, Ending.RELEASE)
            self._changed.notify()

    def join(self) -> None:
        """After `close`, wait until the cluster has answered or timed out."""
        thread = self._thread
        if thread is not None:
            thread.join()

    def _run(self) -> None:
        try:
            with failures.explained(_ACTIVITY):
                self._work()
        except Exception as error:      # noqa: BLE001  # the event loop raises it
            with self._changed:
                self._held.clear()
                self._unsent.clear()
                self._thread = None
            if self._is_closed:
                failures.log.warning("%s; the tasks return when their leases end", error)
            else:
                self._on_error(error)

    def _work(self) -> None:
        renewal_due = self._next_renewal()
        while self._wait_for_work(renewal_due):
            halt_if_forked(self._process)
            self._attempt(self._send_endings)       # its failure must not prevent the renewal
            if time.monotonic() >= renewal_due and self._attempt(self._renew):
                renewal_due = self._next_renewal()

    def _attempt(self, send: Callable[[], None]) -> bool:
        """Return whether the requests have succeeded. Pauses after a transient error."""
        try:
            send()
        except RaftnetError as error:
            if self._is_closed or not may_heal(error):
                raise
            failures.warn(_ACTIVITY, f"{error}; retrying")
            time.sleep(min(retry_pause_s(self._renew_every_s), failures.RETRY_PAUSE_S))
            return False
        return True

    def _next_renewal(self) -> float:
        return time.monotonic() + self._renew_every_s

    def _wait_for_work(self, renewal_due: float) -> bool:
        """Wait for an ending or the next renewal. Returns False if the thread must end."""
        wait_s = min(renewal_due - time.monotonic(), _IDLE_S)
        with self._changed:
            self._changed.wait_for(lambda: self._unsent or self._is_closed, wait_s)
            if self._unsent or self._held:
                return True
            self._thread = None
            return False

    def _send_endings(self) -> None:
        """Send one request for each kind of ending. Messages stay unsent until it is answered."""
        for ending, unsent in list(self._unsent.items()):
            messages = unsent[:_RECEIPTS_PER_REQUEST]
            outcomes = self._send(ending, messages)
            with self._changed:
                del unsent[:len(messages)]
                if not unsent:
                    del self._unsent[ending]
            if ending is Ending.ACK and Outcome.STALE in outcomes:
                failures.warn("acknowledge a task", "its lease has ended, so it may run again")
            if ending is Ending.REQUEUE and Outcome.DEAD_LETTERED in outcomes:
                failures.warn("requeue a task", "it has reached its queue's delivery limit, and is "
                                                "now a dead letter; `raftnet redrive` retries it")

    def _send(self, ending: Ending, messages: list[LeasedMessage]) -> list[Outcome]:
        if ending is Ending.ACK:
            return self._client.ack(messages)
        if ending is Ending.REQUEUE:
            return self._client.nack(messages, reason="requeued by Celery")
        if ending is Ending.REJECT:
            return self._client.reject(messages, reason="rejected by Celery")
        return self._client.release(messages)

    def _renew(self) -> None:
        with self._changed:
            messages = [message for message in self._held.values() if not message.lost]
        for start in range(0, len(messages), _RECEIPTS_PER_REQUEST):
            batch = messages[start:start + _RECEIPTS_PER_REQUEST]
            if Outcome.STALE in self._client.extend(batch, self._lease_s):
                failures.warn("renew the lease of a task", "it has ended, so the task may repeat")
