"""The locks of a MemoryClient. They never wait, and are also renewed in virtual time."""

from raftnet.client import Leadership, Lock, LockError, StateRefusedError
from raftnet.client.calls import keys
from raftnet.client.calls.locks import LockClaim
from raftnet.client.internal.running import perform
from raftnet.limits import MachineConfig

_TTL_S_MAX = MachineConfig().ttl_ms_max / 1000


class MemoryLock(Lock):
    """A Lock that raises LockError instead of waiting for its owner."""

    def renew_ahead(self, seconds: float) -> None:
        """Keep the lock while this much virtual time passes."""
        ttl_s = min(seconds + self._ttl_s, _TTL_S_MAX)
        claim = self._claim
        renewal = keys.put(self._key, claim.owner, ttl_s, {"equals": claim.owner})
        try:
            perform(self._client, lambda _: renewal)
        except StateRefusedError as error:
            self._note_renewal(claim, error)

    def _take(self, claim: LockClaim, end: float) -> bool:
        if perform(self._client, lambda _: self._acquiring(claim, end=0.0)):  # does not wait
            return True
        if self._wait_s == 0:
            return False
        raise LockError(
            f"the lock {self._name} is held by {claim.holder}, and a test cannot wait "
            "for it: release it first, or pass wait_s=0"
        )


class MemoryLeadership(MemoryLock, Leadership):
    """A Leadership that raises LockError instead of waiting for the current leader."""
