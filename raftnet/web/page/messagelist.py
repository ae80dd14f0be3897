"""The messages in the tabs of a queue's view: pages, searches, and the ids for a bulk action.

Everything is read from the leader's own state, which writes no log entry. Each call does a bounded
amount of work and returns a cursor, with which the dashboard continues.
"""

import codecs
import re
import time
from typing import Any, NamedTuple

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.values.checks import U64_MAX, to_bytes
from raftnet.client.values.tracebacks import failure_in
from raftnet.config import MachineConfig
from raftnet.report.celerycalls import celery_object
from raftnet.report.jsonforms import Object, printable
from raftnet.report.storedcalls import CALL_BYTES, stored_call
from raftnet.report.tasknames import task_object
from raftnet.web.page.queues import link_to
from raftnet.web.page.reasons import keys_of, last_reason, reason_of, search_text
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Event, Inspected, LeaseUnderWay, Reason

STATES = {
    "ready": "ready",
    "scheduled": "scheduled",
    "retrying": "retrying",
    "running": "leased",
    "waiting": "waiting",
    "behind": "behind",
    "dead": "ready",
    "groups": "all",
}  # by tab
PAGE_MAX = MachineConfig().shown_count_max
REQUESTS_MAX = 10  # to the node, for one HTTP request
PREVIEW_BYTES, _PREVIEW_LINES = 200, 3
_NEVER_ESCAPED = re.compile(r"[A-Za-z0-9_.:-]{1,200}")  # by any encoder of JSON
_FIGURES_NAME_MAX = 100  # characters of a task's name that a worker reports to its pool


class Clock:
    """A converter from replicated time to wall-clock time."""

    def __init__(self, now_ms: int) -> None:
        self._start = time.time() - now_ms / 1000

    def time(self, ms: int) -> float | None:
        """Return seconds since 1970, or None if the time is unknown."""
        return round(self._start + ms / 1000, 1) if ms else None


class Selection(NamedTuple):
    """Some messages of a tab. Empty fields select all."""

    tab: str
    find: str = ""  # in the body or a reason; a number also selects that id
    reason: str = ""  # the key of a group (reasons.py)
    origin: bytes = b""
    until_ms: int = 0  # only messages that were enqueued, and last failed, by this time
    group: bytes = b""
    task: str = ""  # the exact name, or the name that the task has in the pools' figures

    @property
    def preview_bytes(self) -> int:
        """The number of bytes to read of each body."""
        if self.task:
            return CALL_BYTES + len(to_bytes(self.task))
        return PREVIEW_BYTES

    @property
    def id(self) -> int | None:
        """The id that `find` names, if it is a number."""
        is_number = self.find.isascii() and self.find.isdecimal() and len(self.find) <= 20
        return int(self.find) if is_number and 0 < int(self.find) <= U64_MAX else None

    def admits(self, message: Listed) -> bool:
        """Apply the conditions that the node does not."""
        if self.task and not _calls_task(message, self.task):
            return False
        changed_ms = message.history[-1].ended_ms if message.history else message.sent_ms
        return (
            self.origin in (b"", message.origin)
            and changed_ms <= (self.until_ms or U64_MAX)
            and self.group in (b"", message.group)
            and (not self.reason or self.reason in keys_of(last_reason(message)))
        )


class Selected(NamedTuple):
    """The result of one step of a listing."""

    now_ms: int
    messages: list[Listed]
    after: str | None  # the cursor for the next step; None at the end
    total: int  # all messages of the tab
    share: float  # about this part of the tab was examined; 0 unless it must continue


async def select(
    queue: AsyncQueue, leader: str, selection: Selection, after: str | None, limit: int
) -> Selected:
    """Return up to `limit` selected messages after the cursor. The message with the selection's id
    comes first, in addition to them."""
    state, number = STATES[selection.tab], selection.id
    options: dict[str, Any] = {
        "state": state,
        "preview": selection.preview_bytes,
        "requests_max": 1,
        "group": selection.group or None,
        "find": (
            to_bytes(selection.find)
            or search_text(selection.reason)
            or _task_text(selection.task)
            or None
        ),
    }
    found: list[Listed] = []
    if number and after is None:
        _, page = await queue.inspect(
            1, leader, state=state, id=number, preview=selection.preview_bytes
        )
        found += filter(selection.admits, page)
        limit += len(found)
    is_filtered = selection.reason or selection.origin or selection.task
    full = partial = 0  # messages in full pages, and pages that the node ended early
    for _ in range(REQUESTS_MAX):
        wanted = limit - len(found)
        size = PAGE_MAX if is_filtered else min(wanted, PAGE_MAX)
        now_ms, page = await queue.inspect(size, leader, after=after, **options)
        places = [
            at for at, each in enumerate(page) if each.id != number and selection.admits(each)
        ]
        if len(places) > wanted:  # only a page's end has a cursor
            _, page = await queue.inspect(places[wanted - 1] + 1, leader, after=after, **options)
        found += [each for each in page if each.id != number and selection.admits(each)]
        after = page.after
        total = page.by_state.get(state, sum(page.counts))
        if selection.group or len(page) == size:
            full += PAGE_MAX if selection.group else size
        else:
            partial += 1
        if after is None or len(found) >= limit:
            return Selected(now_ms, found, after, total, 0)
    return Selected(now_ms, found, after, total, await _share(queue, leader, after, full, partial))


def _calls_task(message: Listed, task: str) -> bool:
    """Return whether a message calls the task, whose name a worker may have cut and escaped."""
    name = stored_call(message.message).task
    reported = name[:_FIGURES_NAME_MAX]
    if not reported.isprintable():
        reported = ascii(reported)[1:-1][:_FIGURES_NAME_MAX]
    return task in (name, reported)


def _task_text(task: str) -> bytes:
    """Return a text that every call of the task contains, so that the node skips most others."""
    if _NEVER_ESCAPED.fullmatch(task) and len(task) < _FIGURES_NAME_MAX:
        return f'"{task}"'.encode()
    before_escapes, _, _ = task.partition("\\")
    parts: list[str] = _NEVER_ESCAPED.findall(before_escapes)
    return max(parts, key=len, default="").encode()


async def _share(
    queue: AsyncQueue, leader: str, after: str | None, full: int, partial: int
) -> float:
    """Estimate a search's progress. The node does not say how many messages it examined, so assume
    that each took as much of a page's work limit as the next one will."""
    _, page = await queue.inspect(1, leader, after=after)
    if not page:
        return 0
    (sample,), counts = page, page.counts
    work = 1 + sample.size // 1_024 + len(sample.history)
    total = (
        counts.scheduled + counts.retrying
        if sample.state == "delayed"
        else getattr(counts, sample.state)
    )
    return (full + partial * MachineConfig().page_work_max / work) / total


def tab_of(message: Listed) -> str:
    """Return the tab that shows a message of the queue itself."""
    if message.state == "delayed":
        return "waiting" if message.waiting else "retrying" if message.retrying else "scheduled"
    return "running" if message.state == "leased" else message.state


def message_object(message: Inspected, clock: Clock) -> Object:
    """Return a message's row, with the start of its body."""
    size = message.size if isinstance(message, Listed) else len(message.message)
    start = b"\n".join(message.message[:PREVIEW_BYTES].split(b"\n")[:_PREVIEW_LINES])
    is_cut = len(start) < size
    last = message.history[-1] if message.history else None
    found = {
        "id": message.id,
        "size": size,
        "cut": is_cut,
        "text": codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start, not is_cut),
        "priority": message.priority,
        # A dead letter's own count starts at 0 again.
        "attempts": message.deliveries or (last.deliveries if last and message.origin else 0),
        "sent": clock.time(message.sent_ms),
        "expires": clock.time(message.expires_ms),
        "group": printable(message.group) if message.group else None,
        "origin": link_to(message.origin) if message.origin else None,
        "last": event_object(last, clock) if last else None,
    } | task_object(message.message)
    found |= celery_object(message.message)
    if isinstance(message, Listed):
        found |= {
            "due": clock.time(message.due_ms),
            "taken": clock.time(message.taken_ms),
            "consumer": printable(message.consumer),
        }
    return found


def lease_object(lease: LeaseUnderWay, clock: Clock) -> Object:
    """Return the row of a running message in a cluster that cannot list its body."""
    return {
        "id": lease.id,
        "attempts": lease.deliveries,
        "due": clock.time(lease.deadline_ms),
        "taken": clock.time(lease.taken_ms),
        "consumer": printable(lease.consumer),
    }


def event_object(event: Event, clock: Clock) -> Object:
    """Return one step of a message's history."""
    return {
        "time": clock.time(event.ended_ms),
        "consumer": printable(event.consumer),
        "attempt": event.deliveries if event.taken_ms else None,
        "held": (event.ended_ms - event.taken_ms) / 1000 if event.taken_ms else None,
        "reason": reason_of(event),
        "failed": event.reason != Reason.REDRIVEN,
        "raised": bool(failure_in(event.text)),
    }  # so a pool may have stored a traceback
