"""ReferenceQueues: what becomes of messages, written for the reader and for nothing else.

The specification as a program: plain lists and dicts, sorted where order matters, no index, no
short cut. It shares no code with raftnet/machine. A message is in exactly one place: ready, delayed
or behind others of its group in a queue, or leased; else it is gone, and `gone` says why.
"""

from copy import copy
from dataclasses import dataclass, field, replace
from typing import NamedTuple, Self

from raftnet.config import MachineConfig, WireConfig
from raftnet.wire import jobs
from raftnet.wire.queuecommands import SETTING_DEFAULTS, Expired, Setting
from raftnet.wire.queueresults import Event, Outcome, Reason, encode_tags
from raftnet.wire.throttle import Allowance
from tools.simulation.referencekeys import ReferenceKeys

DEAD_ENDING = b".dead"
NAME_BYTES_MAX = 255
JOB_NAME_BYTES_MAX = 229
RETURNED_BYTES = 12         # what a message costs beside its bytes in the room of a reply
SENT_SINCE = 3              # version of the replicated state in which messages keep that


@dataclass(frozen=True, eq=False)
class Message:
    """A message, wherever it is; what happens to it makes a new one of it."""

    id: int
    place: int                  # the order of delivery within a priority
    body: bytes
    priority: int = 0
    deliveries: int = 0
    expires_ms: int = 0         # 0: never
    origin: bytes = b""
    history: tuple[Event, ...] = ()
    sent_ms: int = 0            # 0: not known
    released: bool = False      # by a RELEASE; REDRIVE_WITH no longer skips it for free
    group: bytes = b""
    keep_ms: int = 0            # above 0, it is a job
    inside: bool = False        # it has one of the places of its group
    retrying: bool = False      # its current or last delay followed a delivery
    waiting: bool = False       # that delivery ended with a RELEASE, since state version 5
    waited: bool = False        # such a delay has ended, since state version 7
    receipt: int = 0            # its last delivery, if that had the option LATE and still counts
    turn: int = 0               # its order in its group, from a batch until it is ready again

    @property
    def rank(self) -> int:
        """Its order among the messages that are behind in its group."""
        return self.turn or self.place

    @property
    def tags(self) -> bytes:
        """Its group and keep time, as results encode them."""
        return encode_tags(self.group, self.keep_ms)

    @property
    def size(self) -> int:
        """The bytes that it takes in a reply, without the fixed overhead."""
        return len(self.body) + len(self.tags)


@dataclass(frozen=True)
class Lease:
    """A delivery under way."""

    message: Message
    queue: bytes
    delivery: int
    deadline_ms: int
    taken_ms: int
    consumer: bytes


@dataclass
class Wait:
    """A dequeue, or with `lease_ms` a lease, that has no answer yet."""

    session: bytes
    first: int
    deadline_ms: int
    queue: bytes
    count: int
    lease_ms: int = 0
    consumer: bytes = b""
    tells_sent: bool = False    # a lease, with the newer form of result
    options: int = 0            # of a RECEIVE


class Known(NamedTuple):
    """A deduplication id."""

    message_id: int
    expires_ms: int
    first_ms: int       # its expiry before any window was shortened
    period: int = 0     # equal for the ids that a shorter window first affected together; 0: none


@dataclass
class Queue:
    """What is in a queue, but for what is leased."""

    ready: list[Message] = field(default_factory=list)
    delayed: list[tuple[int, Message]] = field(default_factory=list)    # (due ms, message)
    settings: dict[int, int | bytes] | None = None                      # None: never configured
    dedup: dict[bytes, Known] = field(default_factory=dict)
    behind: list[Message] = field(default_factory=list)     # of all groups, in any order
    free_ns: int = 0                                        # the state of its rate


def default_dead_letters(name: bytes) -> bytes:
    """Empty: the queue has none."""
    if name.endswith(DEAD_ENDING) or len(name + DEAD_ENDING) > NAME_BYTES_MAX:
        return b""
    return name + DEAD_ENDING


class ReferenceQueues(ReferenceKeys):
    """All queues, leases, waits and subscriptions. Jobs write keys."""

    def __init__(self, config: MachineConfig, wire: WireConfig):
        super().__init__(config, wire)
        self.next_number = 1                    # the next message id and place
        self.next_delivery = 1
        self.queues: dict[bytes, Queue] = {}
        self.leases: dict[int, Lease] = {}      # by delivery
        self.waits: list[Wait] = []             # in the order of asking
        self.ended: list[tuple[Wait, tuple[int, bytes]]] = []
        self.subscriptions: list[tuple[bytes, bytes]] = []      # (topic, queue)
        # Queues of which anything was changed, in that order: somebody may be served there.
        self.touched: list[bytes] = []
        self.gone: dict[int, str] = {}          # message id -> why
        self.came: dict[int, bytes] = {}        # message id -> the queue into which it came
        self.allowance = Allowance()            # the rest of the last THROTTLE
        self.credits: dict[bytes, int] = {}     # of the queues that were used since then

    # --- transactions

    def copy(self) -> Self:
        """Return a copy of the whole state, for `undo`."""
        other = copy(self)
        vars(other).update({name: value.copy() for name, value in vars(self).items()
                            if isinstance(value, list | dict)})
        other.queues = {name: Queue(list(queue.ready), list(queue.delayed), queue.settings,
                                    dict(queue.dedup), list(queue.behind), queue.free_ns)
                        for name, queue in self.queues.items()}
        return other

    def undo(self, before: Self) -> None:
        """Return to a copy. What the request has used up stays used."""
        staying = ("room", "withheld", "moves", "copies", "listings", "touched")
        vars(self).update(vars(before) | {name: getattr(self, name) for name in staying})

    # --- looking

    def queue(self, name: bytes) -> Queue:
        """Of that name; an empty one where there is none."""
        return self.queues.get(name) or Queue()

    def setting(self, name: bytes, setting: Setting):
        """Its value for that queue."""
        settings = self.queue(name).settings
        if settings is not None and setting in settings:
            return settings[setting]
        if setting == Setting.DELIVERY_LIMIT and not default_dead_letters(name):
            return 0
        return SETTING_DEFAULTS[setting]

    def dead_letters_of(self, name: bytes) -> bytes:
        """The queue that gets its dead letters; empty: none does."""
        return self.setting(name, Setting.DEAD_LETTER) or default_dead_letters(name)

    def in_order(self, name: bytes) -> list[Message]:
        """The ready messages in the order of delivery."""
        return sorted(self.queue(name).ready, key=lambda m: (-m.priority, m.place))

    def leased(self, name: bytes) -> list[Lease]:
        """The deliveries of that queue, the oldest first."""
        return sorted((lease for lease in self.leases.values() if lease.queue == name),
                      key=lambda lease: lease.delivery)

    def held(self, name: bytes) -> list[Message]:
        """All messages of that queue."""
        queue = self.queue(name)
        return (queue.ready + queue.behind + [message for _, message in queue.delayed]
                + [lease.message for lease in self.leased(name)])

    def waiting(self, name: bytes) -> list[Wait]:
        """Who waits there, in the order of asking."""
        return [wait for wait in self.waits if wait.queue == name]

    def subscribers(self, topic: bytes) -> list[bytes]:
        """Return the queues that subscribe to a name, in byte order."""
        return sorted(name for other, name in self.subscriptions if other == topic)

    def groups(self, name: bytes) -> list[bytes]:
        """Return the group of each message that is inside one."""
        return [message.group for message in self.held(name) if message.inside]

    # --- the throttle

    def credit(self, name: bytes) -> int:
        """Return how many messages the throttle lets a queue lease, or make dead letters."""
        spare, few, queues, _ = self.allowance
        if not few:
            return 2**64
        return self.credits.get(name, max(few, spare // 4) if queues else 0)

    def add_credit(self, name: bytes, change: int) -> None:
        """Spend or return credits. A queue draws its share when it is first used."""
        spare, few, queues, reply_bytes = self.allowance
        if few:
            credit = self.credit(name)
            if name not in self.credits and queues:
                self.allowance = Allowance(max(0, spare - credit), few, queues - 1, reply_bytes)
            self.credits[name] = credit + change

    def buries_expired(self, name: bytes) -> bool:
        """Return whether messages of the queue become dead letters at the end of their time."""
        expired = self.setting(name, Setting.EXPIRED)
        return (expired == Expired.DEAD_LETTER
                or expired == Expired.AUTO and bool(self.setting(name, Setting.DEAD_LETTER)))

    def is_throttled(self, name: bytes, is_lease: bool) -> bool:
        """Return whether the throttle keeps the queue from delivering a message."""
        queue = self.queue(name)
        return bool(self.allowance.few) and (
            is_lease and not self.credit(name) or self.buries_expired(name)
            and any(0 < one.expires_ms <= self.now_ms for one in queue.ready + queue.behind))

    # --- coming

    def number(self) -> int:
        """The next of the counter for ids and places."""
        self.next_number += 1
        return self.next_number - 1

    def make(self, name: bytes, touch: bool = True) -> Queue:
        """The queue of that name, new where there was none. One with nothing in it counts as none
        (`settle`)."""
        if touch:
            self.touched.append(name)
        return self.queues.setdefault(name, Queue())

    def settle(self) -> None:
        """A queue in which nothing is does not exist."""
        for name in list(self.queues):
            if self.is_vacant(name):
                del self.queues[name]

    def is_vacant(self, name: bytes) -> bool:
        """Nothing is there, not even settings."""
        queue = self.queue(name)
        return not (self.held(name) or self.waiting(name) or queue.dedup or self.subscribers(name)
                    or queue.settings is not None)

    def add(self, name: bytes, body: bytes, send: jobs.Send) -> int:
        """Add a new message, and return its id. Its time to live begins when its delay ends."""
        number = self.number()
        self.came[number] = name
        ttl_ms = send.ttl_ms or self.setting(name, Setting.TTL_MS)
        self.enter(name, Message(
            number, number, body, send.priority, group=send.group, keep_ms=send.keep_ms,
            expires_ms=self.now_ms + send.delay_ms + ttl_ms if ttl_ms else 0,
            sent_ms=self.now_ms if self.state_version >= SENT_SINCE else 0), send.delay_ms)
        return number

    # --- groups and jobs

    def why_no_jobs(self, name: bytes, count: int) -> bytes:
        """Return the limit that forbids so many new jobs in this queue, or b""."""
        if self.subscribers(name):
            return b"a topic takes no jobs"
        if name.endswith(DEAD_ENDING):
            return b"a dead-letter queue takes no jobs"
        if len(name) > JOB_NAME_BYTES_MAX:
            return b"the name of a queue with jobs has at most 229 bytes"
        return b"keys_max" if len(self.keys) + count > self.config.keys_max else b""

    def enter(self, name: bytes, message: Message, delay_ms: int = 0) -> None:
        """Add a new or redriven message."""
        if message.keep_ms:
            self.put_key(jobs.job_key(name, message.id), b"pending")
        if delay_ms:
            self.make(name).delayed.append((self.now_ms + delay_ms, message))
        else:
            self._join(name, message)

    def _join(self, name: bytes, message: Message) -> None:
        """Make a message ready, unless it must first wait for its turn in its group."""
        queue = self.make(name)
        if not message.group or message.inside or message.origin:
            queue.ready.append(message)
        elif self._has_place(name, message.group) and not self.behind(name, message.group):
            queue.ready.append(replace(message, inside=True))
        else:
            queue.behind.append(message)

    def _has_place(self, name: bytes, group: bytes) -> bool:
        limit = self.setting(name, Setting.GROUP_LIMIT)
        return not limit or self.groups(name).count(group) < limit

    def behind(self, name: bytes, group: bytes) -> list[Message]:
        """Return the messages that wait for their turn in a group, in order."""
        return sorted((message for message in self.queue(name).behind if message.group == group),
                      key=lambda message: message.rank)

    def _rejoin(self, name: bytes, message: Message) -> None:
        """Put a message that returns from a batch behind. That frees its place in the group."""
        self.make(name).behind.append(replace(message, inside=False))
        self._let_in(name, message.group)

    def _let_in(self, name: bytes, group: bytes) -> None:
        queue = self.queues[name]
        for following in self.behind(name, group)[:2]:
            if self._has_place(name, group):
                queue.behind.remove(following)
                queue.ready.append(replace(following, place=self.number(), inside=True, turn=0))

    def _leave(self, name: bytes, message: Message, state: bytes, text: bytes) -> None:
        """Store the outcome of a message that was removed, and let up to two of its group in."""
        key = jobs.job_key(name, message.id)
        if message.keep_ms and not message.origin and self.item(key) is not None:
            self.put_key(key, state + b"\n" + text if text else state, message.keep_ms)
        if message.inside:
            self._let_in(name, message.group)

    def complete(self, name: bytes, message: Message, how: str, state: bytes = b"done",
                 result: bytes = b"") -> None:
        """Record that a consumer took a message for good."""
        self.gone[message.id] = how
        self._leave(name, message, state, result)

    def fail(self, name: bytes, message: Message, word: bytes, reason: bytes = b"") -> None:
        """Record that a message left its queue in any other way."""
        texts = [word, *(event.text for event in message.history), reason]
        self._leave(name, message, b"failed", [text for text in texts if text][-1])

    # --- moving

    def event(self, message: Message, reason: Reason) -> Event:
        """What becomes of a message that is not leased."""
        return Event(0, self.now_ms, self.index, message.deliveries, int(reason), b"", b"")

    def with_event(self, message: Message, event: Event) -> tuple[Event, ...]:
        """Its history with this one more. Since version 3 the first event stays, and of the others
        the oldest go until number and texts are within their limits; but the newest stays too."""
        config, history = self.config, [*message.history, event]
        if self.state_version < 3:
            return tuple(history[-config.history_max:])
        while len(history) > 2 and (
                len(history) > config.history_max
                or sum(len(e.consumer + e.text) for e in history) > config.history_text_bytes_max):
            del history[1]
        return tuple(history)

    def bury(self, name: bytes, dead: bytes, message: Message, event: Event | None) -> None:
        """A message of the queue `name` becomes a dead letter, however full their queue is."""
        self.move(dead, message, message.origin or name, event)

    def move(self, to: bytes, message: Message, origin: bytes, event: Event | None) -> None:
        """To the end of another queue, as if it were new there, but for its id and history."""
        ttl_ms = self.setting(to, Setting.TTL_MS)
        message = replace(message, place=self.number(), deliveries=0, origin=origin, inside=False,
                          expires_ms=self.now_ms + ttl_ms if ttl_ms else 0, receipt=0, turn=0,
                          history=self.with_event(message, event) if event else message.history)
        if origin:
            self.make(to).ready.append(message)
        else:
            self.enter(to, replace(message, keep_ms=0) if self.why_no_jobs(to, 1) else message)

    def time_out(self, name: bytes, message: Message) -> None:
        """Its time has ended: it is dropped, or a dead letter where the settings say so or work has
        begun, unless the end of its time is the last that happened to it."""
        self.fail(name, message, b"expired")
        has_begun = not message.origin and (message.deliveries or message.history or message.waited)
        is_kept = self.buries_expired(name) or (
            has_begun and self.state_version >= 7
            and self.setting(name, Setting.EXPIRED) == Expired.AUTO)
        dead = is_kept and self.dead_letters_of(name)
        if dead and (not message.history or message.history[-1].reason != Reason.TTL_EXPIRED):
            self.bury(name, dead, message, self.event(message, Reason.TTL_EXPIRED))
        else:
            self.gone[message.id] = "expired"

    # --- deliveries

    def lease(self, name: bytes, message: Message, lease_ms: int, consumer: bytes,
              receipt: int = 0, turn: int = 0) -> Lease:
        """Begin a delivery of a message that was taken out of the queue."""
        message = replace(message, deliveries=message.deliveries + 1, receipt=receipt, turn=turn)
        lease = Lease(message, name, self.next_delivery, self.now_ms + lease_ms, self.now_ms,
                      consumer)
        self.next_delivery += 1
        self.add_credit(name, -1)
        self.leases[lease.delivery] = lease
        return lease

    def find(self, message_id: int, delivery: int) -> Lease | None:
        """The lease of that receipt. Past its deadline it has ended, whether or not that was
        carried out."""
        lease = self.leases.get(delivery)
        if lease is None or lease.message.id != message_id or lease.deadline_ms <= self.now_ms:
            return None
        return lease

    def ack(self, lease: Lease, state: bytes = b"done", result: bytes = b"") -> Outcome:
        """End a delivery for good."""
        del self.leases[lease.delivery]
        name = lease.queue
        # As in the machine, an ack that cannot help a waiter does not serve those that are due.
        if (self.in_list or lease.message.tags or not self.leased(name)
                or self.setting(name, Setting.LEASED_MAX) or self.allowance.few):
            self.touched.append(name)
        self.add_credit(name, 1)
        self.complete(name, lease.message, "acknowledged", state, result)
        return Outcome.DONE

    def extend(self, lease: Lease, lease_ms: int) -> Outcome:
        """The lease ends so long from now."""
        self.leases[lease.delivery] = replace(lease, deadline_ms=self.now_ms + lease_ms)
        return Outcome.DONE

    def give_back(self, lease: Lease, ended_ms: int, reason: Reason, text: bytes,
                  delay_ms: int | None, is_late: bool = False) -> Outcome:
        """A delivery ended without success: the message is ready again at its old place, or later;
        or it is a dead letter; or its time has ended meanwhile. `is_late`: the option LATE, if the
        lease has it, applies to this end."""
        name = lease.queue
        message = lease.message if is_late else replace(lease.message, receipt=0)
        del self.leases[lease.delivery]
        self.make(name)
        event = Event(lease.taken_ms, ended_ms, self.index, message.deliveries, int(reason),
                      lease.consumer, text)
        dead, limit = self.dead_letters_of(name), self.setting(name, Setting.DELIVERY_LIMIT)
        if dead and (reason == Reason.REJECTED or 0 < limit <= message.deliveries
                     and not message.receipt):
            self.fail(name, message, b"dead", text)
            self.bury(name, dead, message, event)
            return Outcome.DEAD_LETTERED
        message = replace(message, history=self.with_event(message, event), waiting=False)
        if delay_ms is None:
            delay_ms = min(self.setting(name, Setting.BACKOFF_MAX_MS),
                           self.setting(name, Setting.BACKOFF_MS) * 2 ** (message.deliveries - 1))
        return self.come_back(name, message, delay_ms)

    def release(self, lease: Lease, delay_ms: int) -> Outcome:
        """End a delivery without counting it or recording an event."""
        del self.leases[lease.delivery]
        message = replace(lease.message, deliveries=lease.message.deliveries - 1, released=True,
                          waiting=self.state_version >= 5, receipt=0)
        return self.come_back(lease.queue, message, delay_ms)

    def come_back(self, name: bytes, message: Message, delay_ms: int) -> Outcome:
        """Return a message to its queue, now or after a delay, unless its time to live is over."""
        queue = self.make(name)
        if message.turn:        # a batch leaves no late receipt, and a dead letter is in no group
            message = replace(message, receipt=0, turn=0 if message.origin else message.turn)
        if 0 < message.expires_ms <= self.now_ms:
            self.time_out(name, replace(message, waited=message.waited or bool(delay_ms)))
        elif delay_ms:
            due_ms = self.now_ms + delay_ms
            message = replace(message, retrying=True)
            if not message.deliveries and message.place == message.id:
                message = replace(message, place=self.number())     # as the machine marks a retry
            # Its time may end before: then that is the end of the delay.
            queue.delayed.append((min(due_ms, message.expires_ms or due_ms), message))
        elif message.turn:
            self._rejoin(name, message)
        else:
            queue.ready.append(message)
        return Outcome.DONE

    # --- time

    def expire(self) -> None:
        """What is due by now, at most so many of each kind with one entry, by time and number."""
        for lease in self.first_due((lease.deadline_ms, lease.delivery, lease)
                                    for lease in self.leases.values()):
            self.give_back(lease, lease.deadline_ms, Reason.LEASE_EXPIRED, b"", 0, is_late=True)
        for name, message in self.first_due(
                (due_ms, message.place, (name, message))
                for name, queue in self.queues.items() for due_ms, message in queue.delayed):
            self.end_delay(name, message)
        for _ in range(self.config.expiries_per_entry_max):     # each may give another a new place
            due = self.first_due((message.expires_ms, message.place, (name, messages, message))
                                 for name, queue in self.queues.items()
                                 if self.credit(name) or not self.buries_expired(name)
                                 for messages in (queue.ready, queue.behind)
                                 for message in messages if message.expires_ms)
            if not due:
                break
            name, messages, message = due[0]
            messages.remove(message)
            if self.buries_expired(name):
                self.add_credit(name, -1)
            self.touched.append(name)
            self.time_out(name, message)
        self._forget_ids()

    def _forget_ids(self) -> None:
        """Forget deduplication ids. Those of one period go in the order of their first times."""
        for _ in range(self.config.expiries_per_entry_max):
            firsts = {(name, one.period): (one.expires_ms, one.message_id, (name, dedup_id))
                      for name, queue in self.queues.items() for dedup_id, one in sorted(
                          queue.dedup.items(), key=lambda pair: (-pair[1].first_ms, -pair[1][0]))}
            if not (due := self.first_due(firsts.values())):
                break
            del self.make(due[0][0]).dedup[due[0][1]]

    def shorten_window(self, name: bytes, window_ms: int) -> None:
        """Let the queue's ids expire within a new window. The ids since the last change keep their
        times if those of seven earlier changes are still there."""
        dedup = self.queue(name).dedup
        periods = {one.period for one in dedup.values()} - {0}
        for dedup_id, one in dedup.items():
            if one.period or len(periods) < 7:
                dedup[dedup_id] = one._replace(
                    expires_ms=min(one.expires_ms, self.now_ms + window_ms),
                    period=one.period or self.next_number)

    def end_delay(self, name: bytes, message: Message) -> None:
        """It is ready now, behind all others of its priority; or its time has ended."""
        queue = self.make(name)
        queue.delayed = [one for one in queue.delayed if one[1].id != message.id]
        if message.waiting and self.state_version >= 7:
            message = replace(message, waited=True)
        if 0 < message.expires_ms <= self.now_ms:
            self.time_out(name, message)
        elif message.turn:
            self._rejoin(name, replace(message, place=self.number()))
        else:
            self._join(name, replace(message, place=self.number()))

    # --- whether the model is in order itself

    def check(self) -> None:
        """Each message that came is in exactly one place."""
        places = [m.id for queue in self.queues.values() for m in queue.ready + queue.behind]
        places += [m.id for queue in self.queues.values() for _, m in queue.delayed]
        places += [lease.message.id for lease in self.leases.values()]
        places += self.gone
        assert sorted(places) == sorted(self.came), "work conservation in the model"
