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

A listing is read one page at a time, as its events are taken. The watch then continues from the
index of the first page, and leaves out the changes that a later page has included. A watch with
`current` starts with a listing. Each of its listings also has the changes up to the index of the
last page, and ends with the event SYNCED, at which the caller has the keys as of that one index.

Going on later: a new watch that begins at the `index` of the event that was dealt with last, or
at `Watching.index` is told everything behind that event. Some of it may come twice: changes of the
same log entry, and after a GONE the listing, which begins anew where it was not taken to its end.
Versions tell: they rise with every change, so what has no higher version than the one that is known
of that key is no news. (A queue's size is told at the beginning of every watch.)

Elsewhere: the bodies (wire/watches.py), where to go and when again (link.py).
"""

import bisect
import itertools
import math
from collections import deque
from collections.abc import Callable, Iterator

from raftnet.client.blocking.link import Link
from raftnet.client.blocking.connectionpool import END_S
from raftnet.client.calls.routing import PAUSE_S_MAX
from raftnet.client.calls.operation import Steps, pause
from raftnet.client.core.clocks import clock
from raftnet.client.core.exchange import Read
from raftnet.client.core.networkerrors import is_foreign
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.process import this_process
from raftnet.client.core.session import REROUTED, Refusal
from raftnet.client.values.arguments import check_watch_options, flag
from raftnet.client.values.checks import key_name, queue_name, short_text
from raftnet.client.values.statuses import check_status
from raftnet.client.values.times import Time, to_seconds
from raftnet.client.values.watchevents import DELETED, EXPIRED, GONE, PUT, SIZE, SYNCED, WatchEvent
from raftnet.errors import ErrorCode, MalformedError, NoAnswerError, RefusedError
from raftnet.wire import frames, kvcommands, requests
from raftnet.wire.commands import Status
from raftnet.wire.frames import Kind
from raftnet.wire.slots import EVERY_SLOT, INDEX_BITS, slot_of, subject_of_prefix
from raftnet.wire.watches import (Change, EventType, WatchWhat, decode_watch_event, encode_unwatch,
                                  encode_watch)

KEY, PREFIX, QUEUE = WatchWhat
PAGE_KEYS = 1_000           # of a listing
OUTAGE_S = 5.0              # without a watch for so long: the caller is told
# A program that stops within a listing has discarded its keys, and resumes from this index, before
# which no key changes. From a later one, a node with a longer history would send only new changes.
_START = 1
_ASKED = "current"          # the reason for a listing that no missed change has caused
_NAMES = dict(zip(map(int, EventType), (PUT, DELETED, EXPIRED, SIZE), strict=True))
_SIZE = int(EventType.SIZE)
Event = WatchEvent          # its name in 0.4.0, which stored pickles have


class _Placed(Change):
    """A change that is the `place`th of its entry, of those that the watch is told."""

    place: int


class WatchExchange:
    """One watch without I/O, sent again wherever it is needed; an exchange for Link.turn."""

    known = True
    resume = None
    overdue = False

    def __init__(self, what: int, name: bytes, from_index: int, local: bool,
                 request_ids: Iterator[int], current: bool = False):
        # Its first WATCH then only finds out whether a node accepts it.
        self._lists_first = current and from_index <= _START
        # Everything up to this entry has come; 0: nothing yet.
        self.told = 0 if self._lists_first else from_index
        # And up to this one nothing waits to be taken.
        self.taken = _START if self._lists_first else from_index
        # The entry of the change that was taken last, and that it was so many-eth one of it; 0, 0:
        # that was of a listing.
        self.place = (0, 0)
        self.begun = False              # the node that was asked last has answered
        self.gone = ""                  # why pages of a listing must be read now
        self.changes: deque[_Placed] = deque()
        self.listing: deque[WatchEvent] = deque()    # what is left of one, before `changes`
        self._what = what
        self._name = name
        self._local = local
        self._request_ids = request_ids
        self._request_id = 0            # of the newest sending
        self._send = True
        self._newest: Change | None = None      # that was told
        self._counted = (0, 0)          # the entry of what came last, and how many changes of it
        self._current = current
        # The caller may have some keys, so a listing must begin with a GONE.
        self._has_keys = bool(from_index) or not current
        self._is_unfinished = self._lists_first     # the last event of a listing is not known yet
        self._after = b""               # the next page begins after this key
        # (`_after`, index) of each page that was read, until the watch has passed them all.
        self._pages: list[tuple[bytes, int]] = []

    @property
    def unanswered(self) -> bool:
        """Always: it has no end of its own."""
        return True

    @property
    def has_events(self) -> bool:
        """Whether `take` has an event to return."""
        # Without SYNCED, the listing's last key marks its end, and the next page may be empty.
        held_back = 1 if self._is_unfinished and not self._current else 0
        return bool(self.changes) or len(self.listing) > held_back

    @property
    def is_listing(self) -> bool:
        """Whether the last event of a listing has yet to be taken."""
        return self._is_unfinished or bool(self.listing)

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
        if request_id != self._request_id or self.gone:
            return None
        if kind == Kind.ERROR:
            code, leader, text = requests.decode_error(body)
            self.connection_lost()
            if code == ErrorCode.WATCH_GONE:
                if self._what != QUEUE:     # a queue needs no listing: its size is told at once
                    self.gone, self._pages, self._after = text or "gone", [], b""
                return None
            return Refusal(code, text, leader)
        if kind != Kind.WATCH_EVENT:
            raise MalformedError(f"unexpected reply: a frame of kind {kind}")
        index, changes = decode_watch_event(body)
        if changes is None:
            raise MalformedError("WATCH_EVENT: the node ended a watch that was not cancelled")
        told = max(self.told, index, 1)     # from 0 on would be from now on
        if self._lists_first:
            self.begun, self.told, self.gone, self._lists_first = True, told, _ASKED, False
            return None
        found, newest, counted = self._news(changes)
        has_passed_pages = not self._pages or told >= self._pages[-1][1]
        rest_of_listing = []
        if self._is_unfinished:
            rest_of_listing, found = self._rest_of_listing(found, has_passed_pages)
        is_idle = not (found or self.changes or self.is_listing)
        # Ctrl-C comes between calls: before all of this or behind it.
        self.begun = True
        self.listing += rest_of_listing
        self.changes += found
        self._newest, self._counted = newest, counted
        self.told = told
        if is_idle:
            self.taken = told
        if has_passed_pages:
            self._pages, self._is_unfinished = [], False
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
                is_new = not self._pages or change.index > self._listed_at(change.name)
            newest = change
            if is_new:
                found.append(_Placed(*change))
                found[-1].place = place
        return found, newest, (entry, place)

    def take(self) -> WatchEvent:
        """The next of `listing`, or else of `changes`."""
        changes, listing = self.changes, self.listing
        if listing:
            event = listing[0]
            self.place = (0, 0)
            del listing[0]      # no call from here on, see `receive`
            self.taken = event.index
            return event
        change = changes[0]
        # Of an entry with several changes, the last one alone completes it.
        taken = changes[1].index - 1 if len(changes) > 1 else self.told
        event = WatchEvent(_NAMES[change.type], change.name, change.version,
                           min(change.index, taken), change.value)
        self.place = change.index, change.place
        del changes[0]          # no call from here on, see `receive`
        self.taken = taken
        return event

    # --- listings

    def page_request(self) -> bytes:
        """While it is `gone`: the next reading command, to be asked as freshly as the watch."""
        if self._what == KEY:
            return kvcommands.encode_kv_get(self._name)
        return kvcommands.encode_kv_list(self._name, self._after, PAGE_KEYS)

    def add_page(self, index: int, status: int, payload: bytes) -> str:
        """Add the reply to `page_request` to `listing`. Returns what to tell the user, or ""."""
        pages = self._pages
        previous = pages[-1][1] if pages else index
        if index < previous or index >> INDEX_BITS != previous >> INDEX_BITS:
            # The keys have moved to another shard, or a `local` node has restarted. No watch would
            # report the changes between the two pages, so the listing begins again.
            self.gone, self._pages, self._after = "the listing was interrupted", [], b""
            return ""
        more, page = self._page(status, payload)
        found = [WatchEvent(PUT, key, version, _START, value, True) for key, version, value in page]
        text = ""
        if not pages:
            if self._has_keys:
                found.insert(0, WatchEvent(GONE, self._name, 0, _START, b""))
            if self.gone != _ASKED:
                text = (f"missed the changes after index {self.told} ({self.gone}); listing the "
                        f"current state as of index {index}")
        first = pages[0][1] if pages else max(index, _START)
        is_finished = not more and not self._current
        found = [*self.listing, *found]
        if is_finished:
            found[-1] = found[-1]._replace(index=first)
        self.listing = deque(found)     # no call from here on, see `receive`
        self._pages += [(self._after, index)]
        self._has_keys, self._is_unfinished, self._newest = True, not is_finished, None
        self.told, self.taken = first, _START
        if more:
            self._after = page[-1][0]
        else:
            self.gone = ""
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

    def _listed_at(self, key: bytes) -> int:
        """The index of the page that has this key, or would have it."""
        return self._pages[bisect.bisect_left(self._pages, (key,)) - 1][1]

    def _rest_of_listing(self, changes: list[_Placed],
                         has_passed_pages: bool) -> tuple[list[WatchEvent], list[_Placed]]:
        """With `current`: the events that bring the earlier pages up to the index of the last one,
        and the changes that follow that index."""
        until = self._pages[-1][1]
        rest = [WatchEvent(_NAMES[change.type], change.name, change.version, _START, change.value)
                for change in changes if change.index <= until]
        later = changes[len(rest):]
        if has_passed_pages:
            rest.append(WatchEvent(SYNCED, self._name, 0, max(until, _START), b""))
        return rest, later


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
        return self._exchange.is_listing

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
                 timeout_s: float, say: Callable[[str], None], client=None, current: bool = False):
        self._link = link
        self._client = client                       # None: it does not follow moves
        self._what = what
        self._name = name
        self._local = local
        self._say = say
        self._request_ids = itertools.count(1)
        self._exchange = WatchExchange(what, name, from_index, local, self._request_ids, current)
        self._first_answer_s = timeout_s            # the time left for it; runs only during calls
        self._deadline = math.inf                   # the end of that time, during a call
        self._lost_at: float | None = None          # since when nothing is watched; None: told

    def __enter__(self) -> "Watching":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """End the watch, and its connection."""
        self._link.close()

    def __iter__(self) -> "Watching":
        return self

    def __next__(self) -> WatchEvent:
        event = self.take()
        assert event is not None, "without a limit it waits for one"
        return event

    def take(self, wait_s: Time = math.inf) -> WatchEvent | None:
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
            if self._exchange.gone:     # it is asked for again after the listing
                self._unwatch()
                self._exchange.connection_lost()
        except BaseException:
            self.close()
            raise

    def _unwatch(self) -> None:
        """Send UNWATCH without waiting for a reply. If that fails, close the connection."""
        connection = self._link.connection
        if connection is None:
            return
        frame = frames.encode_frame(Kind.UNWATCH, next(self._request_ids) & 0xFFFFFFFF,
                                    encode_unwatch(self._exchange._request_id))
        try:
            connection.send(frame, clock() + END_S)
        except BaseException as error:
            self._link.close()          # which also ends the watch
            # Ignore only a network error. A *foreign* OSError was raised by the program itself,
            # such as a TimeoutError from a signal handler.
            if not isinstance(error, OSError) or is_foreign(error):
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
                self._list_page()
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

    def _list_page(self) -> None:
        if warning := self._exchange.add_page(*self._read(self._exchange.page_request())):
            self._say(warning)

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


def checked_current(what: int, current: object) -> bool:
    """Whether the watch starts with the current keys; raises MalformedError."""
    current = flag(current, "current")
    if current and what != PREFIX:
        start = "key starts with its current value" if what == KEY else "queue starts with its size"
        raise MalformedError(f"current is only for a prefix: omit it, because a watch of a {start}")
    return current


def slot_of_watch(client, what: int, name: bytes) -> int:
    """The slot of what is watched, or EVERY_SLOT. A node narrows a prefix to that of a token."""
    return _slot_of(what, name, client._nodes.grant.prefix)


def _slot_of(what: int, name: bytes, prefix: bytes) -> int:
    return slot_of(name if what != PREFIX else subject_of_prefix(max(name, prefix, key=len)))


def watch(client, what: int, name: bytes, from_index: int = 0, local: str | None = None,
          say: Callable[[str], None] = lambda text: None, current: bool = False) -> Watching:
    """Watch a key, a prefix (0 to 255 bytes) or a queue, from now on, or the changes after an
    index. `local`: that node's own state, leader or not. Of a queue, its size is told."""
    check_watch_options(from_index, local)
    current = checked_current(what, current)
    link = (Link(client._routes.owner_of(slot_of_watch(client, what, name))) if local is None
            else client._template.sibling(local))
    found = Watching(link, what, name, from_index, local is not None, client.timeout_s, say, client,
                     current)
    if not found._exchange.told:
        found._start()
    return found
