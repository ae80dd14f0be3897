"""Message: one that is more than an id and its bytes.

Rules: never changed; what happens to a message makes a new one of it, so that undoing means to put
the old one back. An ordinary message (queue.py) becomes one with its first delivery. A plain
message has no deliveries, expiry, origin, history or tags, and its place is its id; senttimes.py
knows when it was sent. A ready Message looks like a plain one only after a RELEASE.
"""

from raftnet.machine.contents.history import WAITED, History, unpack
from raftnet.machine.paging.page import Body
from raftnet.wire.queueresults import Event
from raftnet.wire.receives import encode_row_end

U64_MAX = 0xFFFF_FFFF_FFFF_FFFF     # of the numbers and times in snapshots and results
_KEEP_BYTES = 8


class Message:
    """A message with all that is known of it."""

    __slots__ = ("place", "id", "body", "priority", "deliveries", "expires_ms", "origin", "events",
                 "sent_ms", "ready_ms", "tags", "receipt", "turn")

    def __init__(self, place: int, message_id: int, body: Body, priority: int, deliveries: int,
                 expires_ms: int, origin: bytes, events: History, sent_ms: int = 0,
                 ready_ms: int = 0, tags: bytes = b"", receipt: int = 0, turn: int = 0):
        self.place = place              # order of delivery within the priority; each is given once
        self.id = message_id
        self.body = body
        self.priority = priority        # the highest comes first
        self.deliveries = deliveries    # how often it was leased in this queue
        self.expires_ms = expires_ms    # replicated time; 0: never
        self.origin = origin            # where it became a dead letter first; empty: it is none
        self.events = events            # its history, packed
        self.sent_ms = sent_ms          # replicated time of its enqueue; 0: not known
        # When its last delay ended or it was redriven; 0: use sent_ms. For statistics only: it is
        # no part of the replicated state or of a snapshot.
        self.ready_ms = ready_ms
        self.tags = tags                # group and keep time (queueresults.encode_tags), or empty
        # Both are 0 unless its last delivery was a RECEIVE (operations/receives.py).
        self.receipt = receipt          # with the option LATE: the number of that delivery
        self.turn = turn                # with the option BATCH: its order within its group

    @property
    def history(self) -> tuple[Event, ...]:
        """Its events, the oldest first."""
        return unpack(self.events)

    @property
    def group(self) -> bytes:
        """The name of its group; empty if it has none."""
        return self.tags[1:-_KEEP_BYTES]

    @property
    def keep_ms(self) -> int:
        """How long its outcome is stored; 0 if it is no job."""
        return int.from_bytes(self.tags[-_KEEP_BYTES:])

    @property
    def rank(self) -> int:
        """Its order among the messages that are behind in its group."""
        return self.turn or self.place

    def row_end(self) -> bytes:
        """Return the bytes that follow a leased message in the result of its lease."""
        return encode_row_end(self.tags, self.origin, self.history) if self.receipt else self.tags

    def at(self, place: int, ready_ms: int, turn: int = 0) -> "Message":
        """Return the same message with a new place."""
        return Message(place, self.id, self.body, self.priority, self.deliveries, self.expires_ms,
                       self.origin, self.events, self.sent_ms, ready_ms, self.tags, 0, turn)

    def delivered(self, receipt: int, turn: int) -> "Message":
        """Return the message as a RECEIVE leases it."""
        return Message(self.place, self.id, self.body, self.priority, self.deliveries + 1,
                       self.expires_ms, self.origin, self.events, self.sent_ms, self.ready_ms,
                       self.tags, receipt, turn)

    def waited(self) -> "Message":
        """Return the same message, with a history that shows that work on it has begun."""
        return Message(self.place, self.id, self.body, self.priority, self.deliveries,
                       self.expires_ms, self.origin, self.events or WAITED, self.sent_ms,
                       self.ready_ms, self.tags, self.receipt, self.turn)

    def with_body(self, body: Body) -> "Message":
        """Return the same message with its body stored elsewhere."""
        return Message(self.place, self.id, body, self.priority, self.deliveries, self.expires_ms,
                       self.origin, self.events, self.sent_ms, self.ready_ms, self.tags)

    def expiring(self, expires_ms: int) -> "Message":
        """Return the same message with a new expiry time."""
        return Message(self.place, self.id, self.body, self.priority, self.deliveries, expires_ms,
                       self.origin, self.events, self.sent_ms, self.ready_ms, self.tags)


class Waiting(Message):
    """A delayed message that was released. The copy that ends its delay is a Message again."""

    __slots__ = ()


def group_of(tags: bytes) -> bytes:
    """Return the name of the group in a message's tags; empty if it has none."""
    return tags[1:-_KEEP_BYTES]


def later(now_ms: int, span_ms: int) -> int:
    """That time from now, as far as times can be told."""
    return min(now_ms + span_ms, U64_MAX)
