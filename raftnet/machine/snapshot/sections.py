"""The sections of the machine's state in a snapshot: for each, its items as bytes and back.

Rules: items are in one order that follows from the state alone. What follows from other items
(counts, sizes, who waits at a queue, the heap of deadlines) is not written but built again. Loaders
check what they read against all that was read before it: what cannot be the state of a machine is a
MalformedError. An item fits into a piece; what does not (the messages of a queue, the replies of a
session) goes on in the first item of the next piece, unless it is a single large message or reply.

To add a section: a generator of its items, a class that loads them, and a line in SECTIONS with a
new number and the version of the replicated state that it came with. Below that version it is not
written, so that older programs of a mixed cluster can load what this one wrote.
"""

from collections.abc import Callable, Iterator
from enum import IntEnum
from typing import NamedTuple, Protocol

from raftnet.errors import MalformedError
from raftnet.machine.contents.queue import Queue
from raftnet.machine.machinestate import MachineState
from raftnet.machine.snapshot import (capacitysections, jobsections, keysections, messagesection,
                                      queuesections, sentsection, sessionsections, shardsection,
                                      tokensection)
from raftnet.machine.snapshot.bodies import BodyReader, BodyWriter
from raftnet.machine.snapshot.queuesections import plain_of
from raftnet.machine.snapshot.sectionitems import (ascending, columns, name_item, take_column,
                                                   take_name)


class SectionNumber(IntEnum):
    """Every section, in the order in which they are written. Part of the layout: never renumber."""

    HEAD = 1            # the one item that every state begins with (pieces.py)
    QUEUES = 2
    WAITS = 3
    SESSIONS = 4
    COUNTERS = 5
    SETTINGS = 6
    LEVELS = 7
    MESSAGES = 8
    WAIT_LEASES = 9
    DEDUP = 10
    KEYS = 11
    CLOSED_SESSIONS = 12
    SENT = 13
    TOKENS = 14
    SUBSCRIPTIONS = 15
    SCHEDULES = 16
    SHARDS = 17
    THROTTLE = 18
    DEDUP_PERIODS = 19
    DIGESTS = 20
    END = 255           # how many items there were (pieces.py)


# --- queues: in order of their names, those that hold plain messages of priority 0


def _queue_items(machine: MachineState, bodies: BodyWriter) -> Iterator[bytes]:
    by_name = machine.executor.queues.by_name
    for name in sorted(by_name):
        plain = plain_of(by_name[name])
        if plain is not None:
            yield from columns(name_item(name), *plain, bodies)


class _QueueLoader:

    def __init__(self, machine: MachineState, bodies: BodyReader):
        self._bodies = bodies
        self._queues = machine.executor.queues
        self._next_message_id = machine.executor.next_message_id
        self._name = b""            # of the last item
        self._queue: Queue | None = None

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """Some messages, those of the queue before it where a piece begins; the offset behind."""
        name, offset = take_name(piece, offset)
        ids, messages, offset = take_column(piece, offset, self._bodies, name)
        if name > self._name:
            self._name = name
            self._queue = self._queues.make(name)
        elif name != self._name or not first:
            raise MalformedError("invalid snapshot: queues are out of order")
        queue = self._queue
        if not (ids and ascending(ids) and ids[-1] < self._next_message_id
                and ids[0] > (queue.ids[-1] if queue.ids else 0)):
            raise MalformedError("invalid snapshot: messages are out of order")
        queue.restore(ids, messages, self._bodies.taken_bytes)
        return offset

    def end(self) -> None:
        """Nothing is left over."""


class Loader(Protocol):
    """Loads the items of a section."""

    def item(self, piece: bytes, offset: int, first: bool) -> int:
        """One item, `first` of its piece or not; the offset behind it."""

    def end(self) -> None:
        """All pieces were there."""


class Section(NamedTuple):
    """Items of one kind."""

    number: int         # a SectionNumber
    since: int          # the version of the replicated state that it came with
    items: Callable[..., Iterator[bytes]]       # takes the machine, and so does `loader`
    loader: Callable[..., Loader]
    has_bodies: bool = False    # then they also take the snapshot's BodyWriter or BodyReader

    def encode(self, machine: MachineState, bodies: BodyWriter) -> Iterator[bytes]:
        """Return the section's items."""
        return self.items(machine, bodies) if self.has_bodies else self.items(machine)

    def make_loader(self, machine: MachineState, bodies: BodyReader) -> Loader:
        """Return a loader for the section's items."""
        return self.loader(machine, bodies) if self.has_bodies else self.loader(machine)


# In the order in which they are written: ascending numbers.
SECTIONS = (
    Section(SectionNumber.QUEUES, 1, _queue_items, _QueueLoader, has_bodies=True),
    Section(SectionNumber.WAITS, 1, sessionsections.wait_items, sessionsections.WaitLoader),
    Section(SectionNumber.SESSIONS, 1, sessionsections.session_items,
            sessionsections.SessionLoader),
    Section(SectionNumber.COUNTERS, 2, keysections.counter_items, keysections.CounterLoader),
    Section(SectionNumber.SETTINGS, 2, queuesections.settings_items, queuesections.SettingsLoader),
    Section(SectionNumber.LEVELS, 2, queuesections.level_items, queuesections.LevelLoader,
            has_bodies=True),
    Section(SectionNumber.MESSAGES, 2, messagesection.message_items, messagesection.MessageLoader,
            has_bodies=True),
    Section(SectionNumber.WAIT_LEASES, 2, queuesections.wait_lease_items,
            queuesections.WaitLeaseLoader),
    Section(SectionNumber.DEDUP, 2, queuesections.dedup_items, queuesections.DedupLoader),
    Section(SectionNumber.KEYS, 2, keysections.key_items, keysections.KeyLoader),
    Section(SectionNumber.CLOSED_SESSIONS, 3, sessionsections.closed_items,
            sessionsections.ClosedLoader),
    Section(SectionNumber.SENT, 3, sentsection.sent_items, sentsection.SentLoader),
    Section(SectionNumber.TOKENS, 4, tokensection.token_items, tokensection.TokenLoader),
    Section(SectionNumber.SUBSCRIPTIONS, 4, jobsections.subscription_items,
            jobsections.SubscriptionLoader),
    Section(SectionNumber.SCHEDULES, 4, jobsections.schedule_items, jobsections.ScheduleLoader),
    Section(SectionNumber.SHARDS, 4, shardsection.shard_items, shardsection.ShardLoader),
    Section(SectionNumber.THROTTLE, 5, capacitysections.throttle_items,
            capacitysections.ThrottleLoader),
    Section(SectionNumber.DEDUP_PERIODS, 5, capacitysections.period_items,
            capacitysections.PeriodLoader),
    Section(SectionNumber.DIGESTS, 7, sessionsections.digest_items, sessionsections.DigestLoader),
)


def sections_of(machine: MachineState) -> list[Section]:
    """Those of the machine's version of the replicated state."""
    return [section for section in SECTIONS if section.since <= machine.state_version]
