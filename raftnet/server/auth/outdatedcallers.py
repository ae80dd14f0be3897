"""The callers that still connect without TLS or with an old secret, for STATISTICS and `why`."""

from collections import Counter

from raftnet.server.network.connection import Connection
from raftnet.wire.statistics import OUTDATED_CALLERS, Table

_ROWS_MAX = 100
_KEPT_MS = 3_600_000  # so that a program that runs now and then is noticed too

_Caller = tuple[str, bool]  # its name, and whether it is plain


class OutdatedCallers:
    """The open connections of such callers, and when their closed ones ended."""

    def __init__(self) -> None:
        self._open: dict[Connection, _Caller] = {}
        self._ended_ms: dict[_Caller, int] = {}  # oldest first

    def opened(self, connection: Connection, token_name: str, is_plain: bool) -> None:
        """Record a connection. `token_name` is "" for root."""
        host = connection.name.rpartition(":")[0]
        self._open[connection] = (f"{token_name}@{host}" if token_name else host, is_plain)

    def closed(self, connection: Connection, now_ms: int) -> None:
        """Record the end of any connection. A node always reconnects, so it is not remembered."""
        caller = self._open.pop(connection, None)
        if caller is not None and connection.greeting is None:
            self._ended_ms.pop(caller, None)
            self._ended_ms[caller] = now_ms
            if len(self._ended_ms) > _ROWS_MAX:
                del self._ended_ms[next(iter(self._ended_ms))]

    def table(self, now_ms: int) -> Table:
        """Return the connected callers, and then the most recent others."""
        counts = Counter(
            caller if connection.greeting is None else (connection.greeting.address, caller[1])
            for connection, caller in self._open.items()
        )
        rows: dict[bytes, tuple[int, int, int]] = {}
        for (name, is_plain), count in counts.items():
            rows.setdefault(name.encode()[:255], (is_plain, count, 0))
        for (name, is_plain), ended_ms in reversed(self._ended_ms.items()):
            if now_ms - ended_ms < _KEPT_MS:
                rows.setdefault(name.encode(), (is_plain, 0, now_ms - ended_ms))
        return Table(
            OUTDATED_CALLERS, ("plain", "connections", "silent_ms"), list(rows.items())[:_ROWS_MAX]
        )
