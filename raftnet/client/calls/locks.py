"""Requests for locks and leaderships. A lock is a key with a time to live and a value that is
unique to its owner.

Rules: the owner renews the key, and relies on it for one time to live from sending the newest
renewal, by its own clock. The cluster's time may stand still, so the key may live longer, never
shorter. The fencing number is the key's version at acquisition, and increases with every owner.
Renewals change the version, so conditions on the owner compare the value.
"""

import contextlib

from raftnet.client.calls import keys
from raftnet.client.calls.steps import Command, Steps
from raftnet.client.calls.transactions import ABSENT
from raftnet.client.core.clocks import clock, wall_clock
from raftnet.client.values.checks import bounded_milliseconds
from raftnet.errors import LockError, MalformedError, StateRefusedError
from raftnet.wire.commands import Status
from raftnet.wire.kvcommands import Condition, ConditionKind

# The fraction of the time to live that must be left after each attempt to take a lock. The first is
# strict, as one renewal is cheap; the others allow for a slow network.
_SHARES_LEFT = (0.9, 0.5, 0.5, 0.5, 0.5)


class LockClaim:
    """One owner's claim to a lock. `number` is the fencing number. `sure_until` is the time, by
    `clock`, until which the lock cannot have expired."""

    def __init__(self, key: str | bytes, owner: str, ttl_s: float) -> None:
        if not bounded_milliseconds(ttl_s, "ttl_s", "ttl_ms_max"):
            raise MalformedError(
                "ttl_s must be greater than 0; otherwise the lock would never be "
                "released if its owner crashed"
            )
        self.key = key
        self.owner = owner
        self.number = 0
        self.sure_until = 0.0
        self._sure_until_wall = 0.0  # the same time, by the wall clock
        self._ttl_s = ttl_s
        self._ours = Condition(ConditionKind.EQUALS, owner.encode())

    @property
    def is_sure(self) -> bool:
        """Whether the lock cannot have expired. Only the wall clock may show that this machine was
        suspended. If that clock was merely set forward, the next renewal makes this true again."""
        return clock() < self.sure_until and wall_clock() < self._sure_until_wall

    def take(self) -> Steps[bool]:
        """Try to acquire the lock. Return True if this owner has it, with most of its time to live
        left, and False if another owner has it.

        If the reply was so slow that too little time is left, the lock is renewed. Raises LockError
        if the cluster always answers too slowly for `ttl_s`.
        """
        is_ours = False
        for share in _SHARES_LEFT:
            if is_ours:
                is_ours = yield from self._try_to_renew()
            if not is_ours:
                is_ours = yield from self._create()
            if not is_ours:
                return False
            if self.is_sure and self.sure_until - clock() > share * self._ttl_s:
                return True
        with contextlib.suppress(StateRefusedError):  # the lock may have expired already
            yield self.release()
        raise LockError(
            f"ttl_s {self._ttl_s:g} is too short for the lock {self.key!r}, because "
            "the cluster takes more than half that time to reply: increase ttl_s"
        )

    def _create(self) -> Steps[bool]:
        """Create the lock's key if it is absent. Return whether this owner has the lock
        afterwards."""
        sent_at = clock()
        sent_at_wall = wall_clock()
        try:
            self.number = yield keys.put(self.key, self.owner, self._ttl_s, ABSENT)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            if error.value != self._ours.value:
                return False
            # An earlier request took the lock, and its answer was lost: the time left is unknown.
            self.number = error.version or 0
            self.sure_until = 0.0
        else:
            self.sure_until = sent_at + self._ttl_s
            self._sure_until_wall = sent_at_wall + self._ttl_s
        return True

    def _try_to_renew(self) -> Steps[bool]:
        """Renew the lock. Return False if this owner no longer has it."""
        try:
            yield self.renew()
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            return False
        return True

    def renew(self) -> Command[int]:
        """Renew the lock. A StateRefusedError means that it is lost."""
        sent_at = clock()
        sent_at_wall = wall_clock()
        put = keys.put(self.key, self.owner, self._ttl_s, self._ours)

        def read(status: int, payload: bytes) -> int:
            version = put.read(status, payload)
            self.sure_until = sent_at + self._ttl_s
            self._sure_until_wall = sent_at_wall + self._ttl_s
            return version

        return put._replace(read=read)

    def release(self) -> Command[int | None]:
        """Release the lock."""
        return keys.delete(self.key, self._ours)
