"""The callers that still connect without TLS or with an old secret, for STATISTICS and `why`.

A *caller* is a client or another node, and is *plain* if it has no TLS. A connection from a node
has a `greeting`, which contains that node's address.
"""

from collections import Counter

from raftnet.server.network.connection import Connection
from raftnet.wire.statistics import OUTDATED_CALLERS, Table

_ROWS_MAX = 100
_KEPT_MS = 3_600_000  # a closed connection is listed this long, to notice occasional programs

_Caller = tuple[str, bool]  # its name, and whether it is plain (without TLS)


class OutdatedCallers:
    """The open and recently closed connections that have no TLS, or use an old secret.

    A client is listed as TOKEN@HOST, or as HOST if it has no named token.
    """

    def __init__(self) -> None:
        self._open: dict[Connection, _Caller] = {}
        self._ended_ms: dict[_Caller, int] = {}  # oldest first

    def opened(self, connection: Connection, token_name: str, is_plain: bool) -> None:
        """Record a new outdated connection. `token_name` is "" if it did not use a named token."""
        remote_address = connection.name
        host, _, _ = remote_address.rpartition(":")
        caller_name = host
        if token_name:
            caller_name = f"{token_name}@{host}"
        self._open[connection] = (caller_name, is_plain)

    def closed(self, connection: Connection, now_ms: int) -> None:
        """Record the end of a connection, if its caller is outdated.

        Only clients are remembered afterwards. A node always reconnects, and is listed again then.
        """
        caller = self._open.pop(connection, None)
        if caller is not None and connection.greeting is None:  # only a node has a greeting
            self._ended_ms.pop(caller, None)  # so that it moves to the end
            self._ended_ms[caller] = now_ms
            if len(self._ended_ms) > _ROWS_MAX:
                oldest = next(iter(self._ended_ms))
                del self._ended_ms[oldest]

    def table(self, now_ms: int) -> Table:
        """Return the table of the connected callers, followed by the most recently closed ones."""
        counts: Counter[_Caller] = Counter()
        for connection, (name, is_plain) in self._open.items():
            if connection.greeting is None:
                counts[name, is_plain] += 1
            else:  # a node is named by its own address
                counts[connection.greeting.address, is_plain] += 1

        columns = ("plain", "connections", "silent_ms")
        rows: dict[bytes, tuple[int, int, int]] = {}  # one for each name; the first entry wins
        for (name, is_plain), count in counts.items():
            # A table allows 255 bytes. Only a node's address can be longer, and closed callers are
            # never nodes.
            row_name = name.encode()[:255]
            rows.setdefault(row_name, (is_plain, count, 0))
        for (name, is_plain), ended_ms in reversed(self._ended_ms.items()):
            if now_ms - ended_ms < _KEPT_MS:
                rows.setdefault(name.encode(), (is_plain, 0, now_ms - ended_ms))
        return Table(OUTDATED_CALLERS, columns, list(rows.items())[:_ROWS_MAX])
