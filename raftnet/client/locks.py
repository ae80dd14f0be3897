"""Lock and Leadership: a right that one program has at a time, for a blocking client. Their rules
are in lockstate.py. A thread renews them."""

import contextlib
import threading
import time
from collections.abc import Callable
from typing import Any, Self

from raftnet.client.blocking.repeating import RepeatingThread
from raftnet.client.blocking.stopping import END_S
from raftnet.client.blocking.threads import NoThreadError, start_thread
from raftnet.client.calls.locks import LockClaim
from raftnet.client.core.clocks import clock
from raftnet.client.core.process import this_process
from raftnet.client.lockstate import FREEING_EVENTS, LockState
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.times import Time
from raftnet.client.watching import GONE
from raftnet.errors import NoAnswerError, RaftnetError

_RETRY_S = 0.1
# Per time to live. The watchdog stops a command well before its lock expires, so with a Lock's
# interval too little time would be left for a failover.
_COMMAND_RENEWALS = 10


class Lock(LockState):
    """What Client.lock gives, and says: a context manager. One object may be used again and again,
    by one thread at a time.

    `number`: the fencing number, higher than that of every earlier owner. Give it to a system that
    remembers the highest one and refuses lower ones: then nothing that comes late does harm there.
    `condition`: for `when` of Client.execute, which then only happens while the lock is held.
    `lost`: a threading.Event; `held`: whether the lock is surely still ours.
    """

    lost: threading.Event

    def __init__(self, client: Any, key: str | bytes, ttl_s: Time, wait_s: Time | None) -> None:
        super().__init__(client, key, ttl_s, wait_s)
        self.lost = threading.Event()

    def acquire(self) -> bool:
        """Wait for it; False where `wait_s` is over before."""
        claim, end = self._begin_acquire()
        if not self._take(claim, end):
            return False
        self._note_acquired(claim)
        self._renewing = RepeatingThread(
            lambda: self._renew(claim), self._renewal_pause_s(claim), "raftnet lock"
        )
        try:
            self._renewing.start()
        except BaseException:
            self.release()
            raise
        return True

    def release(self) -> None:
        """Let others have it. Where nobody answers, they get it when its time is over."""
        if (renewing := self._renewing) is not None and self._process == this_process():
            renewing.end()  # first, so that an interrupted release can be repeated
            self._renewing = None
            with contextlib.suppress(RaftnetError):
                self._client._perform_within(self._claim.release(), END_S)

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._timeout_error()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        try:
            held = self.held or self._process != this_process()
            self.release()
        except BaseException:  # after Ctrl-C the lock must not be renewed for ever
            self.release()
            raise
        if not held and error is None:
            self._report_loss()

    def _take(self, claim: LockClaim, end: float) -> bool:
        while not self._client._perform(claim.take()):
            if not self._wait_until_free(end):
                return False
        return True

    def _wait_until_free(self, end: float) -> bool:
        """Wait until the lock may be free. Returns False if the time `end` comes first."""
        if self._is_free(self._client.kv_get(self._key)):
            return True
        if clock() >= end:
            return False
        with self._client.watch(self._key, from_index=self._client.read_index) as events:
            while (event := events.take(max(end - clock(), 0.0))) is not None:
                if event.type in FREEING_EVENTS:
                    return True
        return False

    def _renew(self, claim: LockClaim) -> float:
        """Make one attempt, and return the pause before the next."""
        left_s, problem = claim.sure_until - clock(), None
        if left_s > 0:
            # On a slow network a call outlasts its time limit, but `lost` must be set in time.
            expiry = RepeatingThread(
                lambda: self._note_renewal(claim, None), left_s, "raftnet lock expiry"
            )
            with contextlib.suppress(NoThreadError):
                expiry.start()
            try:
                self._client._perform_within(claim.renew(), left_s)
            except RaftnetError as error:
                problem = error
            finally:
                expiry.end()
        self._note_renewal(claim, problem)
        return self._renewal_pause_s(claim, problem)


class Leadership(Lock):
    """What Client.leadership gives, and says: as a Lock, but for long, so that its end is no error:

    with client.leadership("scheduler") as leader:
        while not leader.lost.wait(1):
            ...
    """

    def _report_loss(self) -> None:
        """Raise nothing: the block is expected to check `lost` and end."""


class CommandLock(Lock):
    """The lock of `raftnet lock`, for one use. Once a node has answered, it waits through outages.
    It watches its key, so it notices a deletion at once. `on_busy` receives the current owner."""

    def __init__(
        self,
        client: Any,
        key: str,
        ttl_s: Time,
        wait_s: Time | None,
        on_busy: Callable[[str], None],
    ) -> None:
        super().__init__(client, key, ttl_s, wait_s)
        self._renew_every_s = self._ttl_s / _COMMAND_RENEWALS
        self._on_busy = on_busy
        nodes, nobody = client._nodes, client._nodes.nobody
        if nobody is not None:  # its text announces a time limit, which then no longer applies
            nodes.nobody = lambda text: None if nodes.was_reached else nobody(text)

    @property
    def expiry(self) -> float:
        """The time of `clock` before which the lock cannot expire."""
        return self._claim.sure_until

    @property
    def is_revoked(self) -> bool:
        """Whether the lock was lost before its expiry."""
        return self.lost.is_set() and clock() < self.expiry

    def acquire(self) -> bool:
        """Wait for the lock. Returns False if `wait_s` is over first."""
        if acquired := super().acquire():
            start_thread(threading.Thread(target=self._watch_key, name="raftnet lock", daemon=True))
        return acquired

    def _take(self, claim: LockClaim, end: float) -> bool:
        while True:
            try:
                return super()._take(claim, end)
            except NoAnswerError:
                if not self._client._nodes.was_reached or clock() >= end:
                    raise
                time.sleep(_RETRY_S)

    def _is_free(self, found: KeyItem | None) -> bool:
        if not (is_free := super()._is_free(found)):
            self._on_busy(self._holder)
        return is_free

    def _watch_key(self) -> None:
        # If the watch fails or misses the change, the next renewal notices the loss.
        with contextlib.suppress(RaftnetError):
            found, owner = self._client.kv_get(self._key), self._claim.owner
            if found is not None and found.text == owner:
                with self._client.watch(self._key, from_index=self._client.read_index) as events:
                    next(event for event in events if event.type != GONE and event.text != owner)
            self.lost.set()
