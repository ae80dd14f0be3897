"""LockState: what a Lock and an AsyncLock have in common, which is all but waiting.

Rules: what is asked for: calls/locks.py. Whoever waits for a lock watches its key. The owner renews
it in the background, and notes when it is lost. The child of a fork has none of its parent's.
"""

import math
import os
from typing import Any

from raftnet.client import watching
from raftnet.client.calls.locks import Hold
from raftnet.client.core import forks
from raftnet.client.core.clocks import clock
from raftnet.client.values.checks import milliseconds
from raftnet.client.values.messages import KeyItem
from raftnet.client.values.receipts import default_consumer
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import LockError, RaftnetError, StateRefusedError

RENEWALS = 3                # within the time to live
FREES = (watching.DELETED, watching.EXPIRED, watching.GONE)     # events after which it may be free


class LockState:
    """`number`: the fencing number; `lost`: the event that says that it was lost."""

    lost: Any

    def __init__(self, client: Any, key: str | bytes, ttl_s: Time, wait_s: Time | None) -> None:
        self.number = 0
        self._client = client
        self._key = key
        self._ttl_s = to_seconds(ttl_s, "ttl_s")
        self._renew_every_s = self._ttl_s / RENEWALS
        self._wait_s = None if wait_s is None else milliseconds(wait_s, "wait_s") / 1000
        self._hold = self._new_hold()       # wrong arguments are told here and now
        self._renewing: Any = None          # has `end`
        self._forks = forks.count
        self._holder = ""                   # who has it, as far as we saw

    def _new_hold(self) -> Hold:
        return Hold(self._key, f"{default_consumer()} {os.urandom(8).hex()}", self._ttl_s)

    @property
    def held(self) -> bool:
        """Ask before each step that must not be done by two."""
        return (self._renewing is not None and not self.lost.is_set()
                and clock() < self._hold.sure_until and self._forks == forks.count)

    @property
    def condition(self) -> dict[str, str | bytes]:
        """{"kv": KEY, "equals": OWNER}."""
        return {"kv": self._key, "equals": self._hold.owner}

    @property
    def _name(self) -> str:
        return self._key if isinstance(self._key, str) else self._key.decode("utf-8", "replace")

    # --- to get it

    def _wanted(self) -> tuple[Hold, float]:
        """(what to take, until when to wait for it)."""
        if self._renewing is not None and self._forks == forks.count:
            raise LockError(f"this object has the lock {self._name} already: whoever else wants it "
                            "needs a lock object of its own")
        return self._new_hold(), math.inf if self._wait_s is None else clock() + self._wait_s

    def _is_free(self, found: KeyItem | None) -> bool:
        """Whether what its key has says so."""
        if found is None:
            return True
        if not found.expires_ms:
            raise LockError(f"the key {self._name} has a value that stays for ever, and no lock "
                            "does: another name is needed")
        self._holder = found.text.partition(" ")[0]
        return False

    def _taken(self, hold: Hold) -> None:
        self._hold, self.number, self._forks = hold, hold.number, forks.count
        self.lost.clear()

    def _not_free(self) -> LockError:
        return LockError(f"the lock {self._name} was not free within {self._wait_s:g} s: "
                         f"{self._holder} has it")

    # --- while it is ours

    def _renewed(self, hold: Hold, error: RaftnetError | None) -> None:
        """A renewal is over, with that error, or there was no time for one."""
        is_lost = isinstance(error, StateRefusedError) or clock() >= hold.sure_until
        if is_lost and hold is self._hold and self._renewing is not None:
            self.lost.set()
            self._renewing.end()

    # --- the end

    def _tell_loss(self) -> None:
        raise LockError(f"the lock {self._name} was lost before its block ended, and others may "
                        f"have had it meanwhile: was this program, or the network, held up for "
                        f"{self._ttl_s:g} s?")
