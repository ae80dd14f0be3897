"""Watching a key, a prefix or a queue: events as they happen, for as long as the caller wants them.

Rules: a watch has a link of its own, so that the client can be used meanwhile. Where the node leads
no more, the connection ends or is silent, it goes on at whoever leads then, from the index that was
told last; an event that was told before is left out by its version, which rises with every change
of the store. Where the changes since that index are gone, the caller is given an event GONE
(what it knew may be old), then all that is there now, as `listed`, by a read as fresh as the watch,
and what follows that read. The time limit counts until the first answer; after that a watch is
patient for ever. If its name moves to another shard, it goes on there, with a GONE.

A watch without an index has begun when `watch` returns, so it reports every change that follows a
later read. A watch from an index misses nothing either way, and begins when it is first read.

Going on later: a new watch that begins at `Event.index`, of the event that was dealt with last, or
at `Watching.index` is told everything behind that event. Some of it may come twice: changes of the
same log entry, and after a GONE the listing, which begins anew where it was not taken to its end.
Versions tell: they rise with every change, so what has no higher version than the one that is known
of that key is no news. (A queue's size is told at the beginning of every watch.)

Elsewhere: the bodies (wire/watches.py), where to go and when again (link.py).
"""

import itertools
import math
from collections import deque
from collections.abc import Callable, Generator, Iterator
from typing import NamedTuple

from raftnet.client.blocking.link import Link
from raftnet.client.calls.routing import PAUSE_S_MAX
from raftnet.client.calls.steps import Steps, pause
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Read
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import this_process
from raftnet.client.core.session import REROUTED, Refusal
from raftnet.client.values.arguments import check_watch_options
from raftnet.client.values.checks import key_name, queue_name, short_text
from raftnet.client.values.statuses import check_status
from raftnet.client.values.times import Time, to_seconds
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError
from raftnet.wire import frames, kvcommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.slots import EVERY_SLOT, slot_of, subject_of_prefix
from raftnet.wire.watches import (Change, EventType, WatchWhat, decode_sizes, decode_watch_event,
                                  encode_watch)

KEY, PREFIX, QUEUE = WatchWhat
PUT, DELETED, EXPIRED, SIZE = (kind.name.lower() for kind in EventType)
GONE = "gone"               # changes were missed: what was told before may hold no more
PAGE_KEYS = 1_000           # of a listing
OUTAGE_S = 5.0              # without a watch for so long: the caller is told
# A program that stops within a listing has discarded its keys, and resumes from this index, before
# which no key changes. From a later one, a node with a longer history would send only new changes.
_START = 1
_NAMES = {int(kind): kind.name.lower() for kind in EventType}
_SIZE = int(EventType.SIZE)


class Event(NamedTuple):
    """What happened."""

    type: str               # PUT, DELETED, EXPIRED, SIZE or GONE
    name: bytes             # of the key or queue; GONE: of what is watched
    version: int            # of the change, or that the listed key has; SIZE: messages ready
    index: int              # a watch that begins here is told all that follows this event
    value: bytes            # PUT: the key's; else see `sizes`
    listed: bool = False    # it is what a listing found, not a change

    @property
    def text(self) -> str:
        """The value as UTF-8, as that of a message."""
        return self.value.decode("utf-8", "surrogateescape")

    @property
    def sizes(self) -> tuple[int, int, int]:
        """Of a SIZE: messages leased, delayed, and the bytes of those that are ready."""
        return decode_sizes(self.value)


class _Placed(Change):
    """A change that is the `place`th of its entry, of those that the watch is told."""

    place: int


class WatchExchange:
    """One watch without I/O, sent again wherever it is needed; an exchange for Link.turn."""

    known = True
    resume = None
    overdue = False

    def __init__(self, what: int, name: bytes, from_index: int, local: bool,
                 request_ids: Iterator[int]):
        self.told = from_index          # everything up to this entry has come; 0: nothing yet
        self.taken = from_index         # and up to this one nothing waits to be taken
        # The entry of the change that was taken last, and that it was so many-eth one of it; 0, 0:
        # that was of a listing.
        self.place = (0, 0)
        self.begun = False              # the node that was asked last has answered
        self.gone = ""                  # why what follows `told` cannot be had
        self.changes: deque[_Placed] = deque()
        self.listing: deque[Event] = deque()    # what is left of one, behind `changes`
        self._what = what
        self._name = name
        self._local = local
        self._request_ids = request_ids
        self._request_id = 0            # of the newest sending
        self._send = True
        self._newest: Change | None = None      # that was told
        self._counted = (0, 0)          # the entry of what came last, and how many changes of it
        self._listed: dict[bytes, int] = {}     # versions that a listing told ahead of the watch
        self._listed_until = 0          # the index of that listing's end

    @property
    def unanswered(self) -> bool:
        """Always: it has no end of its own."""
        return True

    @property
    def has_events(self) -> bool:
        """Whether `take` has an event to return."""
        return bool(self.changes or self.listing)

    def output(self, now: float) -> bytes:
        """The WATCH, where it must be sent (again)."""
        if not self._send or self.gone:
            return b""
        self._send = False
        self._counted = (0, 0)          # an entry that was cut off is told again as a whole
        # another id each time: what an earlier sending brought is not taken for this one's
        self._request_id = next(self._request_ids) & 0xFFFFFFFF
        return frames.encode_frame(Kind.WATCH, self._request_id, encode_watch(
            self._local, self._what, self.told, self._name))

    def connection_lost(self) -> None:
        """It must be sent again."""
        self._send, self.begun = True, False

    def receive(self, kind: int, request_id: int, body: bytes) -> Refusal | None:
        """Take one frame from the node; raises MalformedError for what is no such event."""
        if request_id != self._request_id:
            return None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            self.connection_lost()
            if code == ErrorCode.WATCH_GONE:
                self.gone = text or "gone"
                return None
            return Refusal(code, text, leader)
        if kind != Kind.WATCH_EVENT:
            raise MalformedError(f"unexpected reply: a frame of kind {kind}")
        index, changes = decode_watch_event(body)
        if changes is None:
            raise MalformedError("WATCH_EVENT: the node ended a watch that was not cancelled")
        found, newest, counted = self._news(changes)
        told = max(self.told, index, 1)     # from 0 on would be from now on
        # Ctrl-C comes between calls: before all of this or behind it.
        self.begun = True
        self.changes += found
        self._newest, self._counted = newest, counted
        self.told = told
        if not self.changes:
            self.taken = told
        if self._listed and self.told >= self._listed_until:
            self._listed.clear()
        return None

    def movable_slot(self, prefix: bytes) -> int | None:
        """The slot of what is watched, if it has one."""
        slot = _slot_of(self._what, self._name, prefix)
        return None if slot == EVERY_SLOT else slot

    def leave(self, shard: int) -> Refusal:
        """The error MOVED."""
        return REROUTED

    def _news(self, changes: list[Change],
              ) -> tuple[list[_Placed], Change | None, tuple[int, int]]:
        """Those that were not told before, the newest that was told then, and `_counted`."""
        found, newest = [], self._newest
        entry, place = self._counted
        for change in changes:
            entry, place = change.index, place + 1 if change.index == entry else 1
            if change.type == _SIZE:
                is_new = newest is None or newest[2::2] != change[2::2]
            elif newest is not None and change.version <= newest.version:
                continue
            else:
                is_new = change.version > self._listed.get(change.name, 0)
            newest = change
            if is_new:
                found.append(_Placed(*change))
                found[-1].place = place
        return found, newest, (entry, place)

    def take(self) -> Event:
        """The next of `changes`, or else of `listing`."""
        changes, listing = self.changes, self.listing
        if not changes:
            event = listing[0]
            self.place = (0, 0)
            del listing[0]      # no call from here on, see `receive`
            self.taken = event.index
            return event
        change = changes[0]
        # Of an entry with several changes, the last one alone completes it.
        taken = changes[1].index - 1 if len(changes) > 1 else self.told
        event = Event(_NAMES[change.type], change.name, change.version, min(change.index, taken),
                      change.value)
        self.place = change.index, change.place
        del changes[0]          # no call from here on, see `receive`
        self.taken = taken
        return event

    # --- after a gap

    def list_again(self) -> Generator[bytes, tuple[int, int, bytes], str]:
        """Where it is `gone`: put all that is there now into `listing`. Yields reading commands,
        each to be asked as freshly as the watch, and is sent the (index, status, payload) of each.
        Returns what to tell the user, or ""."""
        if self._what == QUEUE:
            self.go_on(self.told, {}, 0)               # its size is told at once
            return ""
        first = until = 0
        items: list[tuple[bytes, int, bytes]] = []
        ahead: dict[bytes, int] = {}
        after, more = b"", True
        while more:
            until, status, payload = yield (
                kvcommands.encode_kv_get(self._name) if self._what == KEY
                else kvcommands.encode_kv_list(self._name, after, PAGE_KEYS))
            more, page = self._page(status, payload)
            first = first or until
            items += page
            if until > first:
                ahead |= {name: version for name, version, _ in page}
            after = page[-1][0] if page else b""
        text = (f"missed the changes after index {self.told} ({self.gone}); listing the current "
                f"state as of index {first}")
        found = [Event(GONE, self._name, 0, _START, b""),
                 *(Event(PUT, name, version, _START, value, True)
                   for name, version, value in items)]
        found[-1] = found[-1]._replace(index=first)
        self.listing += found
        self.taken = _START
        self.go_on(first, ahead, until)
        return text

    def _page(self, status: int, payload: bytes) -> tuple[bool, list[tuple[bytes, int, bytes]]]:
        """(whether more follow, [(key, version, value)]) of one read."""
        if status != Status.OK:
            return False, []
        if self._what == KEY:
            found = kvcommands.decode_kv_get_result(payload)
            return False, [(self._name, found.version, found.value)]
        more, page = kvcommands.decode_kv_list_result(payload)
        return more and bool(page), page

    def go_on(self, index: int, listed: dict[bytes, int], until: int) -> None:
        """After a listing: from `index` on. It was read page by page up to `until`: these versions
        were told by it and are behind `index`, perhaps."""
        self.gone, self.told = "", index
        self._listed, self._listed_until = listed, until


class Outages:
    """How far a watch is, and what it says of outages, in either client of the library."""

    _exchange: WatchExchange
    _say: Callable[[str], None]
    _lost_at: float | None          # since when nothing is watched; None: told

    @property
    def index(self) -> int:
        """Everything up to this entry has been given out."""
        return self._exchange.taken

    @property
    def place(self) -> tuple[int, int] | None:
        """(entry, N): the newest event was the Nth change of that entry of the log that this watch
        is about. Whoever watches from the entry before, and leaves out N, goes on behind it. None:
        it was of a listing."""
        place = self._exchange.place
        return place if place[0] else None

    @property
    def is_listing(self) -> bool:
        """Whether more of a listing follows, without which the events of it are worth nothing."""
        return bool(self._exchange.listing)

    def _follow(self, client, error: RefusedError, nodes: Nodes, end: float,
                deadline: float) -> Steps[Nodes]:
        """Return the shard to ask after this error from `nodes`, by the time `end`; or raise the
        error. Before its first answer, a watch gives up at `deadline`."""
        exchange = self._exchange
        slot = slot_of_watch(client, exchange._what, exchange._name)
        if exchange._local or slot == EVERY_SLOT or not client._routes.should_follow(error):
            raise error
        exchange.connection_lost()
        limit_s = min(min(end, deadline) - clock(), OUTAGE_S)
        try:
            return (yield from client._router(limit_s - client.timeout_s).follow([slot], nodes))
        except NoAnswerError:
            if clock() + OUTAGE_S / 10 >= deadline:
                raise
            self._tell_outage()
            yield pause(max(0.0, min(end - clock(), PAUSE_S_MAX)))
            return client._routes.owner_of(slot)

    def _tell_outage(self) -> None:
        now = clock()
        if self._lost_at is None:
            self._lost_at = now
        elif now - self._lost_at > OUTAGE_S:
            self._say(f"cluster unavailable; the watch resumes from index {self.index} as soon as "
                      "there is a leader")
            self._lost_at = math.inf


class Watching(Outages):
    """The events of one watch, without end: an iterator and a context manager. A new watch that
    begins at its `index` misses nothing, whenever that is read.

    Raises NoAnswerError where nobody answers within `timeout_s` at the beginning, RefusedError for
    what no retry can heal. `say` gets a line when changes were missed, and when the outage of a
    watch lasts.
    """

    def __init__(self, link: Link, what: int, name: bytes, from_index: int, local: bool,
                 timeout_s: float, say: Callable[[str], None], client=None):
        self._link = link
        self._client = client                       # None: it does not follow moves
        self._what = what
        self._name = name
        self._local = local
        self._say = say
        self._request_ids = itertools.count(1)
        self._exchange = WatchExchange(what, name, from_index, local, self._request_ids)
        self._first_answer_s = timeout_s            # the time left for it; runs only during calls
        self._deadline = math.inf                   # the end of that time, during a call
        self._lost_at: float | None = None          # since when nothing is watched; None: told

    def __enter__(self) -> "Watching":
        return self

    def __exit__(self, *_) -> None:
        self.close()

    def close(self) -> None:
        """End the watch, and its connection."""
        self._link.close()

    def __iter__(self) -> "Watching":
        return self

    def __next__(self) -> Event:
        event = self.take()
        assert event is not None, "without a limit it waits for one"
        return event

    def take(self, wait_s: Time = math.inf) -> Event | None:
        """The next event; None where none came within that time. The watch goes on. With 0, it
        returns an event that has already arrived. A short wait can last about two seconds if the
        watch has to connect."""
        exchange = self._exchange
        wait_s = to_seconds(wait_s, "wait_s")
        if not exchange.has_events:
            self._wait_until(lambda: exchange.has_events, wait_s)
        return exchange.take() if exchange.has_events else None

    def _start(self) -> None:
        """Wait until a node has accepted the watch."""
        try:
            self._wait_until(lambda: self._exchange.told > 0, math.inf)
        except BaseException:
            self.close()
            raise

    def _wait_until(self, is_done: Callable[[], bool], wait_s: float) -> None:
        """Run the watch until `is_done`, or until `wait_s` is over and all input has been read."""
        began = clock()
        end = began + wait_s
        # Connecting and greeting need their time, or short waits would never find a new leader.
        limit = max(end, began + 2 * self._link.timeouts.dial_s(self._link.address))
        self._deadline = began + self._first_answer_s
        try:
            while not is_done() and clock() < limit:
                self._advance(end, limit)
                if clock() >= end and not self._link.is_readable and not self._exchange.gone:
                    return
        finally:
            self._first_answer_s = self._deadline - clock()

    def _advance(self, end: float, limit: float) -> None:
        """Take one step. It waits for events until `end`, and may use the time until `limit` to
        connect."""
        try:
            if self._exchange.gone:
                self._list_again()
            else:
                self._turn(end, limit)
        except NoAnswerError:
            if not end <= clock() < self._deadline or self._link.process != this_process():
                raise                                   # else only this wait is over
        except RefusedError as error:
            if self._client is None:
                raise
            nodes = self._client._perform(
                self._follow(self._client, error, self._link.nodes, limit, self._deadline))
            self._link.close()
            self._link = Link(nodes)

    def _turn(self, end: float, limit: float) -> None:
        exchange, link = self._exchange, self._link
        give_up_at = self._deadline + link.timeouts.extra_s
        try:
            if link.connection is not None and clock() < end:
                link.resume_wait()
                link.turn(exchange, min(end, give_up_at))
            else:
                link.turn(exchange, min(limit, give_up_at), block=False)
                link.check_silence(exchange, min(limit, give_up_at))
        except BaseException:
            exchange.connection_lost()      # the link has ended it; whoever goes on asks again
            raise
        if exchange.begun:
            self._deadline, self._lost_at = math.inf, None
        elif exchange.gone:
            self._deadline = math.inf
        elif self._deadline == math.inf:
            self._tell_outage()

    def _list_again(self) -> None:
        steps = self._exchange.list_again()
        try:
            command = next(steps)
            while True:
                command = steps.send(self._read(command))
        except StopIteration as end:
            if end.value:
                self._say(end.value)

    def _read(self, command: bytes) -> tuple[int, int, bytes]:
        """(index, status, payload) of a reading command, as fresh as the watch is."""
        read = Read(Kind.READ, requests.encode_read(self._local, command), Kind.READ_REPLY,
                    next(self._request_ids) & 0xFFFFFFFF)
        self._link.finish(read, math.inf)
        index, status, payload = requests.decode_read_reply(read.answer)
        check_status(status, payload)
        return index, status, payload


def named(key: str | bytes | None, prefix: str | bytes | None,
          queue: str | None) -> tuple[int, bytes]:
    """(what, name) of the one that is given; raises MalformedError."""
    if [key, prefix, queue].count(None) != 2:
        raise MalformedError("watch requires exactly one of key, prefix and queue")
    if queue is not None:
        return QUEUE, queue_name(queue, "queue")
    return (KEY, key_name(key)) if key is not None else (PREFIX, short_text(prefix, "prefix"))


def slot_of_watch(client, what: int, name: bytes) -> int:
    """The slot of what is watched, or EVERY_SLOT. A node narrows a prefix to that of a token."""
    return _slot_of(what, name, client._nodes.grant.prefix)


def _slot_of(what: int, name: bytes, prefix: bytes) -> int:
    return slot_of(name if what != PREFIX else subject_of_prefix(max(name, prefix, key=len)))


def watch(client, what: int, name: bytes, from_index: int = 0, local: str | None = None,
          say: Callable[[str], None] = lambda text: None) -> Watching:
    """Watch a key, a prefix (0 to 255 bytes) or a queue, from now on, or the changes after an
    index. `local`: that node's own state, leader or not. Of a queue, its size is told."""
    check_watch_options(from_index, local)
    link = (Link(client._routes.owner_of(slot_of_watch(client, what, name))) if local is None
            else client._template.sibling(local))
    found = Watching(link, what, name, from_index, local is not None, client.timeout_s, say, client)
    if not from_index:
        found._start()
    return found
