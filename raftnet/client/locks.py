"""Lock and Leadership: a right that one program has at a time, for a blocking client. Their rules
are in lockstate.py. A thread renews them."""

import contextlib
import threading
from typing import Any, Self

from raftnet.client.blocking.repeating import RepeatingThread
from raftnet.client.blocking.stopping import END_S
from raftnet.client.calls.locks import LockClaim
from raftnet.client.core import forks
from raftnet.client.core.clocks import clock
from raftnet.client.lockstate import FREEING_EVENTS, LockState
from raftnet.client.values.times import Time
from raftnet.errors import RaftnetError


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
        while not self._client._perform(claim.take()):
            if not self._wait_until_free(end):
                return False
        self._note_acquired(claim)
        self._renewing = RepeatingThread(lambda: self._renew(claim), self._renew_every_s,
                                         "raftnet lock")
        return True

    def release(self) -> None:
        """Let others have it. Where nobody answers, they get it when its time is over."""
        renewing, self._renewing = self._renewing, None
        if renewing is not None and self._forks == forks.count:
            renewing.end()
            with contextlib.suppress(RaftnetError):
                self._client._perform_within(self._claim.release(), END_S)

    def __enter__(self) -> Self:
        if not self.acquire():
            raise self._timeout_error()
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        held = self.held or self._forks != forks.count
        self.release()
        if not held and error is None:
            self._report_loss()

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

    def _renew(self, claim: LockClaim) -> None:
        left_s, problem = claim.sure_until - clock(), None
        if left_s > 0:
            try:
                self._client._perform_within(claim.renew(), min(left_s, self._renew_every_s))
            except RaftnetError as error:       # retried in the next round
                problem = error
        self._note_renewal(claim, problem)


class Leadership(Lock):
    """What Client.leadership gives, and says: as a Lock, but for long, so that its end is no error:

        with client.leadership("scheduler") as leader:
            while not leader.lost.wait(1):
                ...
    """

    def _report_loss(self) -> None:
        """Raise nothing: the block is expected to check `lost` and end."""
