"""The bodies of STATISTICS and STATISTICS_REPLY (peers.md, Operator frames).

A reply consists of tables of numbers. Each table, column and row has a name, so later versions can
add more, and a reader skips those that it does not know. A reader also ignores any bytes after the
last field of a body.
"""

import struct
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnet.wire.fields import encode_text, take, take_text
from raftnet.wire.requests import pack_string, unpack_flag, unpack_head, unpack_string

NOT_KNOWN = 2**64 - 1  # sent in place of a number that the node does not know

# The names of the tables.
NUMBERS = "numbers"
LIMITS = "limits"
PEERS = "peers"
DURATIONS = "durations"
QUEUES = "queues"
ALL_QUEUES = "all_queues"
OUTDATED_CALLERS = "outdated_callers"
EXPIRING_TOKENS = "expiring_tokens"

EXPIRING_MS = 7 * 86_400_000  # EXPIRING_TOKENS has the tokens in use that expire within this time
DEAD_READY = "dead_ready"  # a column of ALL_QUEUES: the part of `ready` that is in NAME.dead
OTHER_DEAD_READY = "other_dead_ready"  # the same for dead-letter queues with other names

_PAGE = struct.Struct(">IB")
_U16 = struct.Struct(">H")
_U32 = struct.Struct(">I")
_U64 = struct.Struct(">Q")


class Page(NamedTuple):
    """Selects the queues whose statistics a node returns."""

    limit: int = 0  # the maximum number of queues; 0: none
    has_ready: bool = False  # only queues with ready messages
    order: str = ""  # one of QUEUE_COLUMNS, the largest number first; "": by name
    prefix: bytes = b""  # only queues whose names start with this
    part: bytes = b""  # only queues whose names contain this
    after: bytes = b""  # only queues that sort after this one
    after_number: int = 0  # that queue's value in the column `order`
    fold_dead: bool = False  # list NAME in place of its dead-letter queue NAME.dead


NO_QUEUES = Page()


class Table(NamedTuple):
    """A table of numbers with named columns and rows."""

    name: str
    columns: Sequence[str]
    rows: Sequence[tuple[bytes, Sequence[int]]]  # each has a name, and a number for each column


class Limit(NamedTuple):
    """How much of one of a node's limits is in use: `used` of `maximum`. `name` says which limit,
    for example "keys_max" for the number of keys. raftnet/limits.py describes most of them."""

    name: str
    used: int
    maximum: int

    @property
    def percent(self) -> int:
        """`used` as a percentage of `maximum`, rounded down. It is 0 if `maximum` is 0."""
        if not self.maximum:
            return 0
        return 100 * self.used // self.maximum


class PeerStatistics(NamedTuple):
    """Another member of the cluster, as seen by the node that was asked. A field is None if that
    node does not know the value; most are known only to the leader.

    `voter`: 1 for a voting member, 0 for a learner.
    `reachable`: 1 if the member was heard from within an election timeout.
    `match_index`: the last log entry that the member is known to have on disk.
    `next_index`: the next log entry that the leader will send it.
    `lag`: the number of the leader's log entries that the member lacks.
    `silent_ms`: the time since the member was last heard from.
    `rtt_ms`, `rtt_slow_ms`: the median round-trip time, and its 90th percentile.
    `loss_permille`: the lost heartbeats per 1,000.
    """

    address: str
    node_id: int | None = None
    voter: int | None = None
    reachable: int | None = None
    match_index: int | None = None
    next_index: int | None = None
    lag: int | None = None
    silent_ms: int | None = None
    rtt_ms: int | None = None
    rtt_slow_ms: int | None = None
    loss_permille: int | None = None


PEER_COLUMNS = PeerStatistics._fields[1:]


class _QueueFields(NamedTuple):
    """The items of the tuple QueueStatistics. Programs unpack that tuple, so a new column must
    become an attribute instead of an item."""

    name: str  # invalid UTF-8 is decoded with "surrogateescape"
    ready: int | None = None
    ready_bytes: int | None = None
    leased: int | None = None
    delayed: int | None = None
    waiting: int | None = None
    held_bytes: int | None = None
    dead_letters: int | None = None
    oldest_ready_ms: int | None = None
    enqueued: int | None = None  # the first of EVENT_COLUMNS
    delivered: int | None = None
    acknowledged: int | None = None
    returned: int | None = None
    dead_lettered: int | None = None
    dropped: int | None = None
    redriven: int | None = None
    returned_nack: int | None = None
    returned_lease_expired: int | None = None
    dead_lettered_delivery_limit: int | None = None
    dead_lettered_ttl: int | None = None
    dead_lettered_overflow: int | None = None
    dropped_ttl: int | None = None
    dropped_purge: int | None = None


class QueueStatistics(_QueueFields):
    """The statistics of one queue. A field is None if the node does not report it.

    These fields count the messages now in the queue: `ready`, `leased`, `delayed`, and `behind`
    (waiting for an earlier message of their group). `ready_bytes` is the size of the ready
    messages, and `held_bytes` that of all messages.

    `waiting`: the number of consumers that wait for a message.
    `dead_letters`: the number of messages in this queue's dead-letter queue.
    `oldest_ready_ms`: how long the oldest ready message has been ready; 0 if none is ready.
    `paused`: 1 if the queue is paused.

    The other fields count events since the node started: `enqueued`, `delivered`, `acknowledged`,
    `returned` (to the queue, for a retry), `dead_lettered`, `dropped` and `redriven` (moved back
    from a dead-letter queue). Fields such as `returned_nack` split these counts by cause.
    """

    behind: int | None = None
    paused: int | None = None

    @classmethod
    def of(cls, name: str, columns: Mapping[str, int | None]) -> QueueStatistics:
        """Return a queue's statistics from its values by field name. Unknown names are ignored."""
        statistics = cls(name, *map(columns.get, cls._fields[1:]))
        # These two fields are ordinary attributes of this subclass, not items of the tuple.
        statistics.behind = columns.get(BEHIND)
        statistics.paused = columns.get(PAUSED)
        return statistics

    def columns(self) -> dict[str, int | None]:
        """Return all fields except `name` as a dict, including `behind` and `paused`, which are not
        items of the tuple."""
        return dict(zip(QUEUE_COLUMNS, (*self[1:], self.behind, self.paused), strict=True))


OLDEST_READY_MS = "oldest_ready_ms"
BEHIND = "behind"
PAUSED = "paused"
QUEUE_COLUMNS = (*QueueStatistics._fields[1:], BEHIND, PAUSED)
EVENT_COLUMNS = QUEUE_COLUMNS[QUEUE_COLUMNS.index("enqueued") : QUEUE_COLUMNS.index(BEHIND)]


@dataclass(slots=True)
class Statistics:
    """One node's statistics, returned by Client.statistics.

    `address`, `version`: the node's address, and its version of raftnet.
    `numbers`, `limits`, `peers`, `queues`, `all_queues`: the statistics; see each property.
    `tables`: the raw data, including tables that this version of the client does not know.
    `received_s`: None, except inside `raftnet why` and the dashboard, which compare the nodes'
        clocks.
    """

    address: str
    version: str  # of the program
    tables: list[Table]
    # Set by a reader that compares the nodes' clocks, by its own monotonic clock.
    received_s: float | None = field(default=None, compare=False, repr=False)

    def rows(self, name: str) -> dict[bytes, dict[str, int | None]]:
        """Return one of `tables`, such as "queues" or "durations", as {row: {column: number}}. A
        number is None if the node does not know it. Returns {} if there is no such table."""
        for table in self.tables:
            if table.name == name:
                return {row: _by_column(table.columns, numbers) for row, numbers in table.rows}
        return {}

    @property
    def numbers(self) -> dict[str, int]:
        """A dict of the node's counters and gauges, such as "uptime_ms", "term", "is_leader" and
        "leader_changes". docs/internals/peers.md lists all of them."""
        numbers = {}
        for name, row in self.rows(NUMBERS).items():
            value = row.get("value")
            if value is not None:
                numbers[name.decode(errors="replace")] = value
        return numbers

    @property
    def limits(self) -> list[Limit]:
        """A list with a Limit for each of the node's limits, which says how much of it is in
        use."""
        return [
            Limit(name.decode(errors="replace"), row.get("used") or 0, row.get("maximum") or 0)
            for name, row in self.rows(LIMITS).items()
        ]

    @property
    def peers(self) -> list[PeerStatistics]:
        """A list with the PeerStatistics of each other member of the cluster."""
        return [
            PeerStatistics(name.decode(errors="replace"), *map(row.get, PEER_COLUMNS))
            for name, row in self.rows(PEERS).items()
        ]

    @property
    def queues(self) -> list[QueueStatistics]:
        """A list with the QueueStatistics of each requested queue, in the requested order."""
        return [
            QueueStatistics.of(name.decode("utf-8", "surrogateescape"), row)
            for name, row in self.rows(QUEUES).items()
        ]

    @property
    def all_queues(self) -> dict[str, int | None]:
        """A dict of totals, such as {"queues": 3, "ready": 120, ...}. "queues" is the number of
        queues that match the request, even if it has returned only some of them. The other items
        are the sums of their QueueStatistics."""
        return self.rows(ALL_QUEUES).get(b"", {})


def _by_column(columns: Sequence[str], numbers: Sequence[int]) -> dict[str, int | None]:
    """Return the numbers of a row by their column, with None for NOT_KNOWN."""
    values: dict[str, int | None] = {}
    for column, number in zip(columns, numbers, strict=True):
        if number == NOT_KNOWN:
            values[column] = None
        else:
            values[column] = number
    return values


# --- encoding and decoding


def encode_statistics(page: Page = NO_QUEUES) -> bytes:
    """Return the body of a STATISTICS request."""
    fields = [
        _PAGE.pack(page.limit, page.has_ready),
        encode_text(page.order.encode()),
        encode_text(page.prefix),
        encode_text(page.part),
        encode_text(page.after),
        _U64.pack(page.after_number),
    ]
    if page.fold_dead:  # this last field is optional
        fields.append(b"\1")
    return b"".join(fields)


def decode_statistics(body: bytes) -> Page:
    """Decode the body of a STATISTICS request, which selects a page of the list of queues. Raises
    MalformedError."""
    limit, only_with_ready_messages = unpack_head(_PAGE, body, "STATISTICS")
    order, offset = take_text(body, _PAGE.size)
    prefix, offset = take_text(body, offset)
    search_text, offset = take_text(body, offset)
    # The page starts after the queue that has this name, and this number in the column `order`.
    after, offset = take_text(body, offset)
    (after_number,), offset = take(_U64, body, offset)
    # The last field is optional: whether to list NAME in place of its dead-letter queue NAME.dead.
    fold_dead = body[offset : offset + 1] == b"\1"
    return Page(
        limit,
        unpack_flag(only_with_ready_messages),
        order.decode(errors="replace"),
        prefix,
        search_text,
        after,
        after_number,
        fold_dead,
    )


def encode_statistics_reply(statistics: Statistics) -> bytes:
    """Return the body of a STATISTICS_REPLY."""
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
    """Decode the body of a STATISTICS_REPLY. Raises MalformedError."""
    address, offset = unpack_string(body, 0)
    version, offset = unpack_string(body, offset)
    (count,), offset = take(_U16, body, offset)
    tables = []
    for _ in range(count):
        table, offset = _take_table(body, offset)
        tables.append(table)
    return Statistics(address, version, tables)


def _take_table(body: bytes, offset: int) -> tuple[Table, int]:
    """Decode the table at `offset`, and return it with the offset of the next field."""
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
