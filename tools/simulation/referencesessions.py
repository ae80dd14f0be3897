"""ReferenceSessions: how far each session has come, and what is kept for its retries, naively.

Before version 3 of the replicated state a closed session was as any other, and a reply to a LEASE
was kept whole.
"""

import functools
from dataclasses import dataclass, field

from raftnet.config import MachineConfig
from raftnet.wire import commands, requests
from raftnet.wire.commands import Status
from raftnet.wire.operations import Operation
from raftnet.wire.transactions import decode_transact

REPLY_BYTES = 100  # what a kept reply counts beside its bytes
REFERENCE = bytes(12)  # and what stands in it for the messages of a LEASE
_REVOKING = (Operation.TOKEN_DELETE, Operation.TOKEN_COPY)
_REMOVING = (
    Operation.PURGE,
    Operation.PURGE_WITH,
    Operation.DELETE_QUEUE,
    Operation.CANCEL_MESSAGES,
    Operation.SUBSCRIBE,
    Operation.SCHEDULE,
)

Result = tuple[int, bytes]


@dataclass(slots=True)
class Kept:
    """What is kept of a request."""

    pieces: list[bytes]
    version: int  # of the replicated state when it was executed
    told: list[Result] | None = None  # None: it waits
    is_brief: bool = False  # the reply has no more than the first id

    def size(self) -> int:
        """What it counts."""
        if self.told is None:
            return REPLY_BYTES
        if self.is_brief:
            return REPLY_BYTES + len(requests.encode_reply_enqueued(1, 1, 1))
        return REPLY_BYTES + _reply_length(tuple(self.pieces), tuple(self.told), self.version)


@functools.lru_cache(maxsize=4096)  # each request adds up all kept replies again
def _reply_length(pieces: tuple[bytes, ...], told: tuple[Result, ...], version: int) -> int:
    results = list(told)
    if version >= 3:
        results = [_without_messages(*one) for one in zip(pieces, told)]
    return len(requests.encode_reply_results(1, results))


def _without_messages(piece: bytes, result: Result) -> Result:
    """That of a LEASE tells only which deliveries it gave."""
    status, payload = result
    operation = piece[0] if piece and status == Status.OK else 0
    if operation in (Operation.LEASE, Operation.LEASE_WITH, Operation.RECEIVE):
        return status, REFERENCE
    if operation in (Operation.EXECUTE, Operation.TRANSACT):
        inner = (
            commands.decode_execute(piece)
            if operation == Operation.EXECUTE
            else decode_transact(piece)[1]
        )
        results = zip(inner, commands.decode_execute_result(payload))
        return status, commands.encode_execute_result([_without_messages(*one) for one in results])
    return result


@dataclass(slots=True)
class Session:
    """An open one."""

    last: int = 0
    used_ms: int = 0
    kept: dict[int, Kept] = field(default_factory=dict)  # by first sequence
    digest: int = 0  # of its first request

    @property
    def waits(self) -> bool:
        """Whether an answer is still to come."""
        return any(kept.told is None for kept in self.kept.values())

    def forget_acknowledged(self, acknowledged: int) -> None:
        """From the front, what was received; one that waits was not, nor what is behind it."""
        for first in sorted(self.kept):
            kept = self.kept[first]
            if kept.told is None or first + len(kept.pieces) - 1 > acknowledged:
                break
            del self.kept[first]


@dataclass(slots=True)
class Closed:
    """What is known of a closed one."""

    name: bytes
    last: int  # 0: it has gone on since
    closed_ms: int


class ReferenceSessions:
    """All of them."""

    def __init__(self, config: MachineConfig) -> None:
        self.open: dict[bytes, Session] = {}  # the longest unused first
        self.closed: list[Closed] = []  # in the order in which they were closed
        self._config = config

    def last(self, name: bytes) -> int | None:
        """Its last sequence; None: it is not known."""
        if name in self.open:
            return self.open[name].last
        return next((one.last for one in self.closed if one.name == name and one.last), None)

    def kept_bytes(self) -> int:
        """What all kept replies count."""
        return sum(kept.size() for session in self.open.values() for kept in session.kept.values())

    def is_full(self, version: int, operation: int) -> bool:
        """Whether no other session may open, with a request that begins so."""
        config = self._config
        most = config.sessions_max + (config.waiters_max if version >= 3 else 0)
        if version >= 5:
            if (
                operation in _REVOKING
                or operation in _REMOVING
                and (len(self.open) < most + config.sessions_max)
            ):
                return False
            return len(self.open) >= most or self.kept_bytes() >= 2 * config.kept_reply_bytes_max
        return len(self.open) >= most or self.kept_bytes() >= config.kept_reply_bytes_max

    def begin(self, name: bytes) -> Session:
        """The session of that name: open, closed until now, or new."""
        if name not in self.open:
            self.open[name] = Session(self.last(name) or 0)
            for one in self.closed:
                if one.name == name:
                    one.last = 0
        return self.open[name]

    def use(self, name: bytes, now_ms: int) -> None:
        """Its time begins anew."""
        session = self.open.pop(name)
        session.used_ms = now_ms
        self.open[name] = session

    def close(self, name: bytes, version: int) -> None:
        """It stays known until its time is over."""
        if version >= 3 and len(self.closed) < self._config.closed_sessions_max:
            session = self.open.pop(name)
            self.closed.append(Closed(name, session.last, session.used_ms))

    def expire(self, now_ms: int) -> None:
        """Forget those that were unused for too long, as many of each kind as an entry may."""
        until_ms = now_ms - self._config.session_expiry_ms
        most = self._config.expiries_per_entry_max
        expired = [
            name
            for name, session in self.open.items()
            if session.used_ms <= until_ms and not session.waits
        ]
        for name in expired[:most]:
            del self.open[name]
        self.closed = [one for one in self.closed[:most] if one.closed_ms > until_ms] + self.closed[
            most:
        ]
