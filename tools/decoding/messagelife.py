"""One message's life, from the log: when it came, who took it, how its deliveries ended, when it
became a dead letter or was sent back, or where it waits.

Rules: entries are applied as a node applies them. Where the message is before and after an entry
says whether anything happened to it; how it happened is taken from the message's own history and
from the results of the requests, never from requests alone. So what time brings about is told too.
Looking costs a look-up an entry; only where something happened is the message searched for. Replies
that are repeated for a retry change nothing. What happened before the files begin is not told.

Each event is a line: what, after which entry or command, its term, replicated time, queue, more.

Elsewhere: where it is (messagespot.py), the requests of an entry (messagetouches.py).
"""

from collections.abc import Iterator

from raftnet.config import Config
from raftnet.errors import StorageError
from raftnet.machine.contents.message import later
from raftnet.machine.machine import Applied
from raftnet.machine.paging.page import Body
from raftnet.node.snapshots.rebuild import Rebuilt, rebuild
from raftnet.raft.entry import Entry
from raftnet.wire.queueresults import Event, Reason
from raftnet.wire.text.describevalues import describe_bytes, describe_name, describe_tags
from tools.decoding.messagespot import (IS_BEHIND, IS_DELAYED, IS_LEASED, IS_READY, Spot, behind,
                                        delivery, find, is_at, position)
from tools.decoding.messagetouches import (ACKED, CAME, CANCELLED, EXTENDED, LEASED, NACKED,
                                           PROMOTED, PURGED, REDRIVEN, REJECTED, RELEASED,
                                           RESCHEDULED, TAKEN, Touch, touches)
from tools.decoding.readonlydisk import Progress, open_data
from tools.decoding.statetext import applying, certainty_lines

WAITS, GONE, EXPIRED, DEAD, READY = "waits", "gone", "expired", "dead", "ready"
INDENT = "    "
_MOVES = {Reason.TTL_EXPIRED: "its time to live ended", Reason.OVERFLOW: "its queue was full"}
_RECORDED_AS = {NACKED: Reason.NACKED, REJECTED: Reason.REJECTED}       # in the message's history


def message_lines(path: str, message_id: int, index: int | None) -> Iterator[str]:
    """The life of a message up to the entry at `index` (None: the last in the log). Raises
    CorruptFileError, and StorageError where index or message are not held."""
    progress = Progress()
    with open_data(path, progress) as disk:
        life = MessageLife(message_id, progress)
        rebuilt = rebuild(disk, Config(), index, watch=life.watch, whole=True)
        next_id = rebuilt.machine.executor.next_message_id
        if message_id >= next_id:
            raise StorageError(f"{disk.directory}: there is no message {message_id} up to entry "
                               f"{rebuilt.index}; the next id is {next_id}")
        if life.other is not None:
            raise StorageError(f"{disk.directory}: there is no message {message_id}: entry "
                               f"{life.other} used that number for the new position of another "
                               "message")
        yield f"message {message_id}" + (
            "" if life.message is None else f" {describe_bytes(bytes(life.message))}")
        for event in (*life.events, *life.now(rebuilt)):
            yield INDENT + event
        yield from certainty_lines(rebuilt)


class MessageLife:
    """Watches a rebuild for one message."""

    def __init__(self, message_id: int, progress: Progress):
        self.events: list[str] = []             # a line each, in their order
        self.message: Body | None = None        # None: not seen
        self.other: int | None = None           # the entry that gave its number to something else
        self._id = message_id
        self._came = False                      # its id was given
        self._spot: Spot | None = None          # where it is; None: not there yet, or gone
        self._last_delivery = 0                 # those up to it were told
        self._tell = applying(progress)

    def watch(self, rebuilt: Rebuilt, entry: Entry | None, applied: Applied | None) -> None:
        """As `rebuild` calls it."""
        if entry is None:
            self._begin(rebuilt)
            return
        self._tell(rebuilt, entry, applied)
        if not self._came:
            if rebuilt.machine.executor.next_message_id > self._id:
                self._come(rebuilt, entry, applied)
        elif self._spot is not None and not is_at(rebuilt.machine, self._spot):
            self._follow(rebuilt, touches(entry, applied, self._id))

    def now(self, rebuilt: Rebuilt) -> Iterator[str]:
        """Where it is after the last entry, if it is anywhere."""
        spot = self._spot
        if spot is None:
            return
        if not is_at(rebuilt.machine, spot):
            yield _unknown(rebuilt)
            return
        queue = rebuilt.machine.executor.queues.by_name[spot.queue]
        rest = (position(queue, spot) if spot.where == IS_READY else
                behind(spot) if spot.where == IS_BEHIND else
                f"delayed until {spot.until_ms} ms" if spot.where == IS_DELAYED else
                f"leased, {delivery(spot)} until {spot.until_ms} ms")
        yield _line(WAITS, f"after entry {rebuilt.index}", rebuilt, spot.queue, rest)

    def _begin(self, rebuilt: Rebuilt) -> None:
        self._came = rebuilt.machine.executor.next_message_id > self._id
        if not self._came:
            return
        self._spot = spot = find(rebuilt.machine, self._id)
        text = f"{CAME:5} up to entry {rebuilt.index}, with which these files begin"
        if spot is None:
            text += ", and was gone by then"
        else:
            self.message, self._last_delivery = spot.body, spot.delivery
            text += f": queue {describe_name(spot.queue)}"
            if spot.where == IS_BEHIND:
                text += f", {behind(spot)}"
            elif spot.where != IS_READY:
                text += f", {spot.where} until {spot.until_ms} ms"
        self.events.append(text)

    def _come(self, rebuilt: Rebuilt, entry: Entry, applied: Applied) -> None:
        self._came = True
        found = touches(entry, applied, self._id)
        came = next((at for at, touch in enumerate(found) if touch.event == CAME), None)
        after = find(rebuilt.machine, self._id)
        touch = (_without_request(rebuilt, after, found) if came is None else
                 _in_its_queue(rebuilt, after, found[came]))
        if touch is None:
            self.other = entry.index
            return
        self.message = touch.message
        due_ms = later(rebuilt.machine.time_ms, touch.span_ms) if touch.span_ms else 0
        self._spot = Spot(IS_DELAYED if due_ms else IS_READY, touch.queue, self._id,
                          touch.priority, touch.message, None, due_ms)
        more = [text for text in (
            describe_tags(touch.group, touch.keep_ms).lstrip(),
            touch.priority and f"priority {touch.priority}", touch.ttl_ms
            and f"ttl {touch.ttl_ms} ms", due_ms and f"delayed until {due_ms} ms") if text]
        self.events.append(_line(CAME, f"entry {touch.place}", rebuilt, touch.queue,
                                 " ".join([*more, touch.who])))
        self._follow(rebuilt, found if came is None else found[came + 1:])

    # --- an entry in which something happened

    def _follow(self, rebuilt: Rebuilt, found: list[Touch]) -> None:
        after = find(rebuilt.machine, self._id)
        told = [] if after is None or after.more is None else [
            event for event in after.more.history if event.index == rebuilt.index]
        story = _Story(self.events, rebuilt, self._spot, after, told, found)
        self._last_delivery = story.tell(self._last_delivery)
        self._spot = after


def _in_its_queue(rebuilt: Rebuilt, after: Spot | None, came: Touch) -> Touch:
    """Return the touch with the queue that got the message. The result of an enqueue to a topic has
    the ids of the first subscriber's copies."""
    if after is not None and not (after.more and after.more.history):       # it has not moved
        return came._replace(queue=after.queue)
    named = rebuilt.machine.executor.queues.by_name.get(came.queue)
    return came._replace(queue=named.subscribers[0]) if named and named.subscribers else came


def _without_request(rebuilt: Rebuilt, after: Spot | None, found: list[Touch]) -> Touch | None:
    """Return the arrival of a message whose id is in no result, or None if there is no trace."""
    came = Touch(CAME, place=str(rebuilt.index), who="from a topic or a schedule")
    taken = next((touch for touch in found if touch.event in (LEASED, TAKEN)), None)
    if after is None:
        return taken and came._replace(queue=taken.queue, message=taken.message)
    is_delayed = after.where == IS_DELAYED and taken is None
    return came._replace(queue=taken and taken.queue or after.queue, message=after.body,
                         priority=after.priority, group=after.more.group if after.more else b"",
                         span_ms=after.until_ms - rebuilt.machine.time_ms if is_delayed else 0)


class _Story:
    """What happened to the message in one entry, told in its order: `at` is where it has come to by
    what was told, and is compared with where it is in the end."""

    def __init__(self, events: list[str], rebuilt: Rebuilt, before: Spot, after: Spot | None,
                 told: list[Event], found: list[Touch]):
        self._events = events
        self._rebuilt = rebuilt
        self._time_ms = rebuilt.machine.time_ms
        self._at: Spot | None = before
        self._after = after
        self._told = told               # by its own history, in this entry, not yet used
        self._found = found             # touches that are still to come
        self._moves = [touch for touch in found if touch.event in (PURGED, REDRIVEN)]

    def tell(self, last_delivery: int) -> int:
        """All of it; the last delivery, after that before the entry."""
        while self._found and self._at is not None:
            touch = self._found.pop(0)
            if touch.event == LEASED:
                if touch.delivery > last_delivery:
                    last_delivery = touch.delivery
                    self._lease(touch)
            elif touch.event in (TAKEN, CANCELLED):
                self._become_ready(touch)
                self._say(touch.event, touch.queue or self._at.queue, touch.who, touch.place)
                self._at = None
            elif touch.event == PROMOTED:
                if self._at.where != IS_LEASED:     # else the reply is repeated for a retry
                    self._say(PROMOTED, touch.queue, touch.who, touch.place)
                    self._at = self._at._replace(where=IS_READY, until_ms=0)
            elif touch.event == RESCHEDULED and self._at.where != IS_LEASED:
                self._say(RESCHEDULED, touch.queue, f"delay {touch.span_ms} ms {touch.who}",
                          touch.place)
                self._at = self._at._replace(where=IS_DELAYED)
            elif self._at.where == IS_LEASED and touch.delivery == self._at.delivery:
                self._end_or_extend(touch)
            elif touch.may_be_late and self._is_resumed(touch):
                self._at = self._at._replace(where=IS_LEASED, delivery=touch.delivery)
                self._end_or_extend(touch)
        while self._told and self._at is not None:
            self._by_history(self._told.pop(0))
        self._compare()
        return last_delivery if self._after is None else max(last_delivery, self._after.delivery)

    def _say(self, event: str, queue: bytes, rest: str, place: str = "") -> None:
        self._events.append(_line(event, f"entry {place or self._rebuilt.index}", self._rebuilt,
                                  queue, rest))

    # --- by requests

    def _lease(self, touch: Touch) -> None:
        after = self._after
        if not touch.queue and after is not None and after.delivery == touch.delivery:
            touch = touch._replace(queue=after.queue)       # a wait's result does not tell it
        self._become_ready(touch)
        at = self._at
        deadline_ms = None if touch.span_ms is None else later(self._time_ms, touch.span_ms)
        consumer = touch.text
        if after is not None and after.delivery == touch.delivery:
            deadline_ms, consumer = after.until_ms, after.consumer
        queue = touch.queue or at.queue
        self._at = at._replace(where=IS_LEASED, queue=queue, delivery=touch.delivery,
                               consumer=consumer, until_ms=deadline_ms or 0)
        until = "" if deadline_ms is None else f" until {deadline_ms} ms"
        self._say(LEASED, queue, f"{delivery(self._at)}{until} {touch.who}", touch.place)

    def _is_resumed(self, touch: Touch) -> bool:
        """Return whether a late receipt took effect now. Its reply may be repeated for a retry."""
        ended = any(each.delivery == touch.delivery for each in self._found)
        return self._at.where == IS_READY and (
            touch.event == ACKED or ended
            or self._after is not None and self._after.delivery == touch.delivery)

    def _become_ready(self, touch: Touch) -> None:
        """What must have happened before somebody could take it."""
        while self._told and (self._at.where == IS_LEASED
                              or touch.queue and touch.queue != self._at.queue):
            self._by_history(self._told.pop(0))
        if self._at.where == IS_LEASED:
            self._expire()
        elif self._at.where in (IS_DELAYED, IS_BEHIND) and touch.event != CANCELLED:
            self._end_wait()
        if touch.queue and touch.queue != self._at.queue:
            # its history went with it: it may have been sent back, or else was a dead letter
            mover = self._mover(REDRIVEN)
            self._move(REDRIVEN if mover else DEAD, "", mover, touch.queue)

    def _end_or_extend(self, touch: Touch) -> None:
        at = self._at
        if touch.event == ACKED:
            self._say(ACKED, at.queue, f"{delivery(at)} {touch.who}", touch.place)
            self._at = None
        elif touch.event == EXTENDED:
            self._at = at._replace(until_ms=later(self._time_ms, touch.span_ms))
            self._say(EXTENDED, at.queue, f"{delivery(at)} until {self._at.until_ms} ms "
                      f"{touch.who}", touch.place)
        elif touch.event in (NACKED, RELEASED, REJECTED):
            if self._told and self._told[0].reason == _RECORDED_AS.get(touch.event):
                self._told.pop(0)
            text = f" {describe_bytes(touch.text)}" if touch.text else ""
            rest = f"{delivery(at)}{text}"
            self._at = at._replace(where=IS_READY, until_ms=0, delivery=0, consumer=b"")
            if touch.dead:
                self._say(touch.event, at.queue, f"{rest} {touch.who}", touch.place)
                self._move(DEAD, "it was rejected" if touch.event == REJECTED
                           else "deliveries are at their limit", touch)
                return
            if touch.span_ms != 0:
                self._at = self._delayed_by(touch.span_ms)
                rest += ("" if not self._at.until_ms else
                         f", delayed until {self._at.until_ms} ms")
            self._say(touch.event, at.queue, f"{rest} {touch.who}", touch.place)

    def _delayed_by(self, span_ms: int | None) -> Spot:
        """Delayed by so much, or (None) by a back-off that only the state tells."""
        after = self._after
        if after is not None and after.where == IS_DELAYED and after.place == self._at.place:
            return after
        if span_ms is None:
            return self._at
        return self._at._replace(where=IS_DELAYED, until_ms=later(self._time_ms, span_ms))

    # --- by time, and by what moves many messages

    def _by_history(self, event: Event) -> None:
        if self._at.where in (IS_DELAYED, IS_BEHIND) and event.reason != Reason.TTL_EXPIRED:
            self._end_wait()
        if event.reason in (Reason.LEASE_EXPIRED, Reason.NACKED):
            self._expire(event.ended_ms)
            if self._began_anew(event.deliveries):
                self._move(DEAD, "deliveries are at their limit")
        elif event.reason == Reason.REDRIVEN:
            self._move(REDRIVEN, "", self._mover(REDRIVEN))
        else:
            self._move(DEAD, _MOVES.get(event.reason, f"reason {event.reason}"))

    def _expire(self, ended_ms: int | None = None) -> None:
        at = self._at
        ended_ms = at.until_ms if ended_ms is None else ended_ms
        self._say(EXPIRED, at.queue, f"{delivery(at)}: its lease ended at {ended_ms} ms")
        self._at = at._replace(where=IS_READY, delivery=0, consumer=b"")

    def _end_wait(self) -> None:
        why = "its delay is over" if self._at.where == IS_DELAYED else "its turn has come"
        self._at = self._at._replace(where=IS_READY)
        self._say(READY, self._at.queue, why)

    def _began_anew(self, deliveries: int) -> bool:
        """Its deliveries are counted from 0 again, so it changed its queue."""
        for touch in self._found:
            if touch.event == LEASED:
                return touch.deliveries <= deliveries
        if self._told:
            return self._told[0].deliveries < deliveries
        return self._after is not None and self._after.deliveries < deliveries

    def _move(self, event: str, why: str, touch: Touch | None = None, queue: bytes = b"") -> None:
        before = self._at.queue
        if not queue and not self._told:        # else it moved on: only the last queue is known
            queue = next((touch.queue for touch in self._found if touch.event in (LEASED, TAKEN)),
                         b"") or (self._after.queue if self._after is not None else b"")
        self._at = self._at._replace(where=IS_READY, queue=queue, delivery=0, consumer=b"")
        rest = (f"from {describe_name(before)}" if before else "") + (f", {why}" if why else "")
        if touch is not None:
            rest += f" {touch.who}"
        self._say(event, queue, rest.strip(), touch.place if touch is not None else "")

    def _mover(self, event: str) -> Touch | None:
        """The first command of that kind that did something to the queue."""
        for touch in self._moves:
            if touch.event == event and touch.queue == self._at.queue:
                return touch
        return None

    # --- in the end

    def _compare(self) -> None:
        at, after = self._at, self._after
        if at is None:
            return
        if after is None:
            self._vanish(at)
        elif after.where == IS_LEASED:
            if at.delivery != after.delivery:
                self._say(LEASED, after.queue, f"{delivery(after)} until {after.until_ms} ms")
        elif at.where == IS_LEASED:
            self._expire()
        elif at.queue and at.queue != after.queue:      # by a RECEIVE, which adds no event
            self._move(DEAD, "deliveries are at their limit")
        elif at.where in (IS_DELAYED, IS_BEHIND) and after.where == IS_READY:
            self._end_wait()
        elif at.where != IS_BEHIND and after.where == IS_BEHIND:
            self._say(WAITS, after.queue, behind(after))

    def _vanish(self, at: Spot) -> None:
        """How it went, where nobody was given it."""
        if at.where == IS_LEASED and at.until_ms <= self._time_ms:
            self._expire()
        leased = self._at.where == IS_LEASED
        touch = next((touch for touch in self._moves if touch.event == PURGED
                      and touch.queue == self._at.queue and (touch.leased or not leased)), None)
        if touch is not None:
            self._say(PURGED, at.queue, touch.who, touch.place)
        elif at.more is not None and 0 < at.more.expires_ms <= self._time_ms:
            self._say(GONE, at.queue, "its time to live ended")
        else:
            self._events.append(_unknown(self._rebuilt))


def _line(event: str, place: str, rebuilt: Rebuilt, queue: bytes, rest: str) -> str:
    where = f"queue {describe_name(queue)}" if queue else "another queue"
    return (f"{event:5} {place} term {rebuilt.term} time {rebuilt.machine.time_ms} ms {where} "
            f"{rest}").rstrip()


def _unknown(rebuilt: Rebuilt) -> str:
    return f"{GONE:5} by entry {rebuilt.index}: the replies do not say how"
