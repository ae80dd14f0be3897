"""The bodies of STATISTICS and STATISTICS_REPLY (peers.md, Operator frames).

All that is told are numbers in tables. Each table, each column and each row has a name. So later
versions may add some, and a reader passes over those that it does not know. Behind the last field
of a body there may be more, which nobody looks at.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.wire.fields import encode_text, take, take_text
from raftnet.wire.requests import pack_string, unpack_flag, unpack_head, unpack_string

NOT_KNOWN = 2**64 - 1  # in the place of a number
NUMBERS, LIMITS, PEERS, DURATIONS, QUEUES, ALL_QUEUES = (
    "numbers",
    "limits",
    "peers",
    "durations",
    "queues",
    "all_queues",
)
OUTDATED_CALLERS = "outdated_callers"
EXPIRING_TOKENS = "expiring_tokens"
EXPIRING_MS = 7 * 86_400_000  # that table has the tokens in use that expire within this time
DEAD_READY = "dead_ready"  # a column of ALL_QUEUES: the part of `ready` that is in NAME.dead
OTHER_DEAD_READY = "other_dead_ready"  # the same for dead-letter queues with other names

_PAGE = struct.Struct(">IB")
_U16 = struct.Struct(">H")
_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")


class Page(NamedTuple):
    """Which queues are to be told."""

    limit: int = 0  # at most so many; 0: none
    has_ready: bool = False  # only those with ready messages
    order: str = ""  # one of QUEUE_COLUMNS, the largest number first; "": by name
    prefix: bytes = b""  # of their names
    part: bytes = b""  # the same, anywhere in them
    after: bytes = b""  # only those behind this queue ...
    after_number: int = 0  # ... which had that number in the column of the order
    fold_dead: bool = False  # list NAME in place of its dead-letter queue NAME.dead


NO_QUEUES = Page()


class Table(NamedTuple):
    """Numbers with names."""

    name: str
    columns: Sequence[str]
    rows: Sequence[tuple[bytes, Sequence[int]]]  # name, a number for each column


class Limit(NamedTuple):
    """How near a limit is. `name` is that of raftnet/config.py, where it has one."""

    name: str
    used: int
    maximum: int

    @property
    def percent(self) -> int:
        """So much of it is used, rounded down."""
        return 100 * self.used // self.maximum if self.maximum else 0


class PeerStatistics(NamedTuple):
    """Another member, as the node that was asked knows it. None: it does not, or does not lead."""

    address: str
    node_id: int | None = None
    voter: int | None = None  # 0: a learner
    reachable: int | None = None  # 1: heard within an election timeout
    match_index: int | None = None  # known to be durable there
    next_index: int | None = None  # the next entry that the leader sends
    lag: int | None = None  # entries of the leader's log that are not there yet
    silent_ms: int | None = None
    rtt_ms: int | None = None  # the usual round trip
    rtt_slow_ms: int | None = None  # nine of ten are not slower
    loss_permille: int | None = None  # of heartbeats


PEER_COLUMNS = PeerStatistics._fields[1:]


class _QueueFields(NamedTuple):
    """The items of QueueStatistics. Programs unpack it, so new columns become attributes."""

    name: str  # bytes that are no UTF-8: as surrogateescape has them
    ready: int | None = None
    ready_bytes: int | None = None
    leased: int | None = None
    delayed: int | None = None
    waiting: int | None = None  # consumers
    held_bytes: int | None = None  # of all messages
    dead_letters: int | None = None  # all messages in the queue for its dead letters
    oldest_ready_ms: int | None = None  # without its delay; 0: nothing is ready
    enqueued: int | None = None  # the first of EVENT_COLUMNS
    delivered: int | None = None
    acknowledged: int | None = None
    returned: int | None = None
    dead_lettered: int | None = None
    dropped: int | None = None
    redriven: int | None = None
    returned_nack: int | None = None  # of those above, by reason
    returned_lease_expired: int | None = None
    dead_lettered_delivery_limit: int | None = None
    dead_lettered_ttl: int | None = None
    dead_lettered_overflow: int | None = None
    dropped_ttl: int | None = None
    dropped_purge: int | None = None


class QueueStatistics(_QueueFields):
    """A queue's message counts, and its event counters since the node started (peers.md, Queue
    statistics). A value is None if the node does not report it."""

    behind: int | None = None  # messages that wait for their turn in a group
    paused: int | None = None  # 1: the queue is paused

    @classmethod
    def of(cls, name: str, columns: Mapping[str, int | None]) -> "QueueStatistics":
        """Return the statistics with these values. Unknown columns are ignored."""
        made = cls(name, *map(columns.get, cls._fields[1:]))
        made.behind, made.paused = columns.get(BEHIND), columns.get(PAUSED)
        return made

    def columns(self) -> dict[str, int | None]:
        """Return the values of all QUEUE_COLUMNS, including those that are not in the tuple."""
        return dict(zip(QUEUE_COLUMNS, (*self[1:], self.behind, self.paused), strict=True))


OLDEST_READY_MS, BEHIND, PAUSED = "oldest_ready_ms", "behind", "paused"
QUEUE_COLUMNS = (*QueueStatistics._fields[1:], BEHIND, PAUSED)
EVENT_COLUMNS = QUEUE_COLUMNS[QUEUE_COLUMNS.index("enqueued") : QUEUE_COLUMNS.index(BEHIND)]


@dataclass(slots=True)
class Statistics:
    """What a node tells of itself; in `tables` is all of it, also what this program is too old to
    know."""

    address: str
    version: str  # of the program
    tables: list[Table]
    # Set by a reader that compares the nodes' clocks, by its own monotonic clock.
    received_s: float | None = field(default=None, compare=False, repr=False)

    def rows(self, name: str) -> dict[bytes, dict[str, int | None]]:
        """A table by row and column, in its order; {} where there is none."""
        for table in self.tables:
            if table.name == name:
                return {
                    row: {
                        column: None if number == NOT_KNOWN else number
                        for column, number in zip(table.columns, numbers, strict=True)
                    }
                    for row, numbers in table.rows
                }
        return {}

    @property
    def numbers(self) -> dict[str, int]:
        """Counters and gauges of the node (peers.md, Node statistics)."""
        return {
            name.decode(errors="replace"): value
            for name, row in self.rows(NUMBERS).items()
            if (value := row.get("value")) is not None
        }

    @property
    def limits(self) -> list[Limit]:
        """How near each limit is."""
        return [
            Limit(name.decode(errors="replace"), row.get("used") or 0, row.get("maximum") or 0)
            for name, row in self.rows(LIMITS).items()
        ]

    @property
    def peers(self) -> list[PeerStatistics]:
        """The other members."""
        return [
            PeerStatistics(name.decode(errors="replace"), *map(row.get, PEER_COLUMNS))
            for name, row in self.rows(PEERS).items()
        ]

    @property
    def queues(self) -> list[QueueStatistics]:
        """Those that were asked for, in the order that was."""
        return [
            QueueStatistics.of(name.decode("utf-8", "surrogateescape"), row)
            for name, row in self.rows(QUEUES).items()
        ]

    @property
    def all_queues(self) -> dict[str, int | None]:
        """`queues`: how many there are of those that were asked for, whatever the limit; and the
        sums of their numbers."""
        return self.rows(ALL_QUEUES).get(b"", {})


# --- bytes


def encode_statistics(page: Page = NO_QUEUES) -> bytes:
    """Body of STATISTICS."""
    return b"".join(
        (
            _PAGE.pack(page.limit, page.has_ready),
            encode_text(page.order.encode()),
            encode_text(page.prefix),
            encode_text(page.part),
            encode_text(page.after),
            _U64.pack(page.after_number),
            b"\1" * page.fold_dead,
        )
    )


def decode_statistics(body: bytes) -> Page:
    """Raises MalformedError."""
    limit, has_ready = unpack_head(_PAGE, body, "STATISTICS")
    order, offset = take_text(body, _PAGE.size)
    prefix, offset = take_text(body, offset)
    part, offset = take_text(body, offset)
    after, offset = take_text(body, offset)
    (after_number,), offset = take(_U64, body, offset)
    return Page(
        limit,
        unpack_flag(has_ready),
        order.decode(errors="replace"),
        prefix,
        part,
        after,
        after_number,
        body[offset : offset + 1] == b"\1",
    )


def encode_statistics_reply(statistics: Statistics) -> bytes:
    """Body of STATISTICS_REPLY."""
    pieces = [
        pack_string(statistics.address),
        pack_string(statistics.version),
        _U16.pack(len(statistics.tables)),
    ]
    for name, columns, rows in statistics.tables:
        pieces += [
            encode_text(name.encode()),
            _U16.pack(len(columns)),
            *[encode_text(column.encode()) for column in columns],
            _U32.pack(len(rows)),
        ]
        pack = struct.Struct(f">{len(columns)}Q").pack
        for row, numbers in rows:
            pieces += (encode_text(row), pack(*numbers))
    return b"".join(pieces)


def decode_statistics_reply(body: bytes) -> Statistics:
    """Raises MalformedError."""
    address, offset = unpack_string(body, 0)
    version, offset = unpack_string(body, offset)
    (count,), offset = take(_U16, body, offset)
    tables = []
    for _ in range(count):
        table, offset = _take_table(body, offset)
        tables.append(table)
    return Statistics(address, version, tables)


def _take_table(body: bytes, offset: int) -> tuple[Table, int]:
    name, offset = take_text(body, offset)
    (column_count,), offset = take(_U16, body, offset)
    columns = []
    for _ in range(column_count):
        column, offset = take_text(body, offset)
        columns.append(column.decode(errors="replace"))
    (row_count,), offset = take(_U32, body, offset)
    layout = struct.Struct(f">{column_count}Q")
    rows = []
    for _ in range(row_count):
        row, offset = take_text(body, offset)
        numbers, offset = take(layout, body, offset)
        rows.append((row, numbers))
    return Table(name.decode(errors="replace"), columns, rows), offset
