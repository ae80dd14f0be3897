"""LockState: the logic that Lock and AsyncLock share, which is everything except waiting.

A lock is stored as a key. Each `acquire` makes a new *claim*, which stands for one owner and builds
its requests (calls/locks.py). Waiters line up at the leader. The owner renews the lock in the
background, and keeps trying until it expires. A forked child owns none of its parent's locks.
"""

import math
import os
from typing import Any

from raftnet.client.calls.locks import LockClaim
from raftnet.client.calls.operation import Steps
from raftnet.client.core.authentication import is_shut_out
from raftnet.client.core.clocks import clock
from raftnet.client.core.process import this_process
from raftnet.client.core.renewals import retry_pause_s
from raftnet.client.values.checks import milliseconds, short_name
from raftnet.client.values.receipts import default_consumer
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import LockError, RaftnetError, StateRefusedError

RENEWALS = 3  # per time to live


class LockState:
    """The state of a lock. `number` is the fencing number; the event `lost` is set on loss."""

    lost: Any

    def __init__(self, client: Any, key: str | bytes, ttl_s: Time, wait_s: Time | None) -> None:
        short_name(key, "the name of a lock's key")  # only to raise for an invalid name
        self.number = 0
        self._client = client
        self._key = key
        self._ttl_s = to_seconds(ttl_s, "ttl_s")
        self._renew_every_s = self._ttl_s / RENEWALS
        self._wait_s: float | None = None
        if wait_s is not None:
            self._wait_s = milliseconds(wait_s, "wait_s") / 1000  # this also checks the range
        self._claim = self._new_claim()  # raises now if `ttl_s` is out of range
        self._newest_claim = self._claim  # of the latest `acquire`, even if that has failed
        self._renewing: Any = None  # the thread or task that renews the lock; `end()` stops it
        self._process = this_process()
        self._fatal_error_text = ""  # why the client can never renew the lock

    def _new_claim(self) -> LockClaim:
        return LockClaim(self._key, f"{default_consumer()} {os.urandom(8).hex()}", self._ttl_s)

    @property
    def held(self) -> bool:
        """Whether the lock is certainly still held. Check it before each action that two owners
        must not both perform. This sends no request."""
        return (
            self._renewing is not None  # the lock was acquired, and has not been released
            and not self.lost.is_set()
            and self._claim.is_sure  # its last renewal is so recent that it cannot have expired
            and self._process == this_process()  # a forked child does not own its parent's lock
        )

    @property
    def condition(self) -> dict[str, str | bytes]:
        """A condition that is true while this object holds the lock. With
        `client.execute(operations, when=[lock.condition])`, a transaction runs only under the lock.
        The value is `{"kv": KEY, "equals": OWNER}`."""
        return {"kv": self._key, "equals": self._claim.owner}

    @property
    def _name(self) -> str:
        return self._claim.name

    # --- acquiring

    def _begin_acquire(self) -> tuple[LockClaim, float]:
        """Return a new claim and the deadline for acquiring it."""
        is_acquired = self._renewing is not None  # from `acquire` until `release`
        if is_acquired and self._process == this_process():
            raise LockError(
                f"this object already holds the lock {self._name}: create a separate "
                "lock object for each thread or task"
            )
        claim = self._newest_claim = self._new_claim()
        if self._wait_s is None:
            return claim, math.inf
        return claim, clock() + self._wait_s

    def _acquiring(self, claim: LockClaim, end: float) -> Steps[bool]:
        """Return the operation that takes the lock, and waits until the time `end` at most."""
        return claim.acquire(self._client._client_state, end, self._client.timeout_s)

    def _note_acquired(self, claim: LockClaim) -> None:
        """Record that `claim` has taken the lock."""
        # Ctrl-C can interrupt any call. Make this one first, so that the assignments stay together.
        process = this_process()
        self._claim = claim
        self.number = claim.number
        self._process = process
        self._fatal_error_text = ""
        # Call `clear` only if needed: if Ctrl-C interrupts it, the Event's mutex can stay locked.
        if self.lost.is_set():
            self.lost.clear()

    def _timeout_error(self) -> LockError:
        return LockError(
            f"timed out after {self._wait_s:g} s waiting for the lock {self._name}, "
            f"which is held by {self._newest_claim.holder}"
        )

    # --- renewing

    def _renewal_pause_s(self, claim: LockClaim, error: RaftnetError | None = None) -> float:
        """Return the time until the next renewal.

        If the last renewal failed with `error`, retry soon. Otherwise the interval counts from when
        the last renewal was sent, so a slow renewal is followed by another at once.
        """
        # `sure_until` is the time at which the last successful renewal was sent, plus `ttl_s`.
        left_s = max(claim.sure_until - clock(), 0.0)
        if error is not None:
            return min(retry_pause_s(self._renew_every_s), left_s)
        age_s = self._ttl_s - left_s
        return max(self._renew_every_s - age_s, 0.0)

    def _note_renewal(self, claim: LockClaim, error: RaftnetError | None) -> None:
        """Set `lost` if the renewal was refused, or if the lock's time has run out."""
        fatal_error_text = ""
        if is_shut_out(error):  # the client's token was refused, or its cluster was replaced
            fatal_error_text = str(error)
        is_key_lost = isinstance(error, StateRefusedError)  # the key no longer names this owner
        is_lost = fatal_error_text or is_key_lost or clock() >= claim.sure_until
        # Meanwhile, another thread may have released the lock, or acquired it with a new claim.
        renewing = self._renewing
        if is_lost and claim is self._claim and renewing is not None:
            self._fatal_error_text = fatal_error_text
            self.lost.set()
            renewing.end()

    # --- releasing

    def _report_loss(self) -> None:
        """Raise the LockError for a lock that was lost inside its `with` block."""
        if self._fatal_error_text:  # the client's token was refused, or its cluster was replaced
            raise LockError(
                f"the lock {self._name} was lost before the end of its `with` block: "
                f"{self._fatal_error_text}"
            )
        raise LockError(
            f"the lock {self._name} was lost before the end of its `with` block, so "
            "another owner may have acquired it; this process or the network may have "
            f"stalled for {self._ttl_s:g} s"
        )
