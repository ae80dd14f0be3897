"""The messages in the tabs of a queue's view: pages, searches, and the ids for a bulk action.

Everything is read from the leader's own state, which writes no log entry. Each step does a bounded
amount of work and returns a cursor, with which the dashboard continues.

A *tab* lists the messages in one state. A dead letter's `origin` is the queue that it came from. A
message's `history` lists events such as its failed attempts. `queue.inspect(limit, leader)` returns
the *replicated time* (the cluster's own clock, in ms, which stamps messages) and a page. The body
of a job's message is JSON with the name of a *task*, which is a worker's function, and arguments.
"""

import codecs
import re
import time
from typing import Any, NamedTuple

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.values.checks import U64_MAX, to_bytes
from raftnet.config import MachineConfig
from raftnet.report.celerycalls import celery_object
from raftnet.report.jsonforms import Object, printable
from raftnet.report.messagesearch import MessageSearch, list_messages
from raftnet.report.storedcalls import CALL_BYTES, stored_call
from raftnet.report.tasknames import task_object
from raftnet.web.dashboard.queues import link_to
from raftnet.web.dashboard.reasons import (
    DEFAULT_TEXTS,
    keys_of,
    last_reason,
    reason_of,
    search_text,
)
from raftnet.wire.listings import Listed
from raftnet.wire.queueresults import Event, Reason
from raftnet.workers.activity.tracebacks import failure_in

# For each tab, the state of the messages that the node is asked for.
STATES = {
    "ready": "ready",
    "scheduled": "scheduled",
    "retrying": "retrying",
    "running": "leased",
    "waiting": "waiting",
    "behind": "behind",
    "dead": "ready",
    "groups": "all",
    "unleased": "all",  # is not shown as a tab: the messages that a purge deletes
}
PAGE_MAX = MachineConfig().shown_count_max
REQUESTS_MAX = 10  # the most requests to the node for one HTTP request
PREVIEW_BYTES = 200
_PREVIEW_LINES = 3
_NEVER_ESCAPED = re.compile(r"[A-Za-z0-9_.:-]{1,200}")  # text that no JSON encoder escapes
_REPORTED_NAME_MAX = 100  # characters of a task's name that a worker reports to its pool


class Clock:
    """A converter from replicated time to wall-clock time."""

    def __init__(self, now_ms: int) -> None:
        self._start = time.time() - now_ms / 1000  # the Unix time at replicated time 0

    def time(self, ms: int) -> float | None:
        """Return seconds since 1970, or None if the time is unknown."""
        if not ms:
            return None
        return round(self._start + ms / 1000, 1)


class Selection(NamedTuple):
    """A tab, and filters for its messages. An empty field filters nothing out."""

    tab: str
    find: str = ""  # text in the body or in a reason; a number also selects that id
    reason: str = ""  # the key of a group of reasons (reasons.py)
    origin: bytes = b""  # the queue that a dead letter came from
    until_ms: int = 0  # only messages that were enqueued, and last failed, by this time
    group: bytes = b""
    task: str = ""  # the exact name, or the name that the task has in the pools' figures

    @property
    def preview_bytes(self) -> int:
        """The number of bytes to read of each body. A filter by task needs enough for the task's
        name, plus CALL_BYTES for its arguments."""
        if self.task:
            return CALL_BYTES + len(to_bytes(self.task))
        return PREVIEW_BYTES

    @property
    def id(self) -> int | None:
        """The id that `find` names, if it is a number."""
        is_number = self.find.isascii() and self.find.isdecimal() and len(self.find) <= 20  # a u64
        if is_number and 0 < int(self.find) <= U64_MAX:
            return int(self.find)
        return None

    def admits(self, message: Listed) -> bool:
        """Return whether a message passes the filters that the node does not apply itself."""
        if self.task and not _calls_task(message, self.task):
            return False
        if self.tab == "unleased" and message.state == "leased":
            return False
        changed_ms = message.sent_ms  # the time of its last event, or else of its enqueue
        if message.history:
            changed_ms = message.history[-1].ended_ms
        # A failure reason belongs to several groups of similar reasons, and `keys_of` names them.
        # `self.reason` names the selected group.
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
    # If the step used up its requests, the estimated fraction of the tab that it examined; else 0.
    share: float


async def select(
    queue: AsyncQueue, leader: str, selection: Selection, after: str | None, limit: int
) -> Selected:
    """Return up to `limit` selected messages after the cursor `after`. If the search text is a
    message's id, that message comes first, and does not count towards the limit."""
    state = STATES[selection.tab]
    wanted_id = selection.id
    # The node searches for only one text. `admits` applies the other filters here.
    search = None
    if selection.find:
        search = MessageSearch(selection.find, DEFAULT_TEXTS)
    text = search_text(selection.reason) or _task_search_text(selection.task)
    options: dict[str, Any] = {
        "state": state,
        "preview": selection.preview_bytes,
        "requests_max": 1,
        "group": selection.group or None,
        "find": search or text or None,
    }
    messages: list[Listed] = []
    if wanted_id and after is None:
        _, page = await queue.inspect(
            1, leader, state=state, id=wanted_id, preview=selection.preview_bytes
        )
        messages += filter(selection.admits, page)
        limit += len(messages)

    def is_match(message: Listed) -> bool:
        return message.id != wanted_id and selection.admits(message)

    is_filtered_here = selection.reason or selection.origin or selection.task
    # These two serve to estimate the progress, if the requests are used up before the end.
    messages_in_full_pages = 0  # the examined messages, whether they matched or not
    partial_page_count = 0  # the pages that the node ended early, at its work limit
    for _ in range(REQUESTS_MAX):
        needed = limit - len(messages)
        page_size = min(needed, PAGE_MAX)
        if is_filtered_here:  # many of the messages may be dropped, so read a large page
            page_size = PAGE_MAX
        now_ms, page = await list_messages(queue, page_size, leader, after=after, **options)
        positions = [position for position, message in enumerate(page) if is_match(message)]
        if len(positions) > needed:
            # Only a page's end has a cursor, so read a page that ends at the last needed match.
            last_needed = positions[needed - 1]
            _, page = await list_messages(queue, last_needed + 1, leader, after=after, **options)
        messages += filter(is_match, page)
        after = page.after
        total = page.by_state.get(state, sum(page.counts))  # the sum is for the state "all"
        if selection.group:
            # To select a group, `inspect` itself reads PAGE_MAX messages and drops the others.
            messages_in_full_pages += PAGE_MAX
        elif search and search.full_page:
            messages_in_full_pages += search.full_page
        elif len(page) == page_size:
            messages_in_full_pages += page_size
        else:
            partial_page_count += 1
        if after is None or len(messages) >= limit:
            return Selected(now_ms, messages, after, total, share=0)
    # Only a search that has used up its requests reports what fraction of the tab it examined.
    share = await _examined_share(queue, leader, after, messages_in_full_pages, partial_page_count)
    return Selected(now_ms, messages, after, total, share)


def _calls_task(message: Listed, task: str) -> bool:
    """Return whether a message calls this task. `task` is the exact name, or the name as a worker
    reports it in its statistics: shortened, and with unprintable characters escaped."""
    name = stored_call(message.message).task
    reported = name[:_REPORTED_NAME_MAX]
    if not reported.isprintable():
        reported = ascii(reported)[1:-1][:_REPORTED_NAME_MAX]  # [1:-1] drops the quotes
    return task in (name, reported)


def _task_search_text(task: str) -> bytes:
    """Return a text that occurs in every message for this task. The node searches for it, and so
    skips most other messages.

    `task` may come from a worker's statistics, which cut long names and escape unprintable
    characters."""
    if _NEVER_ESCAPED.fullmatch(task) and len(task) < _REPORTED_NAME_MAX:
        return f'"{task}"'.encode()
    # Use the longest part that certainly occurs unchanged in the message. A backslash starts an
    # escape, whose letters and digits are not part of the real name, so stop there.
    before_escapes, _, _ = task.partition("\\")
    parts: list[str] = _NEVER_ESCAPED.findall(before_escapes)
    return max(parts, key=len, default="").encode()


async def _examined_share(
    queue: AsyncQueue,
    leader: str,
    after: str | None,
    messages_in_full_pages: int,
    partial_page_count: int,
) -> float:
    """Estimate the fraction of a tab that one step of a search has examined. `after` is the cursor
    at which the step ended.

    A full page had as many messages as were requested. The node ended a partial page early, at its
    work limit, and does not say how many messages it examined for it. So assume that each of them
    took as much work as the next message will."""
    _, page = await queue.inspect(1, leader, after=after)  # the cursor also determines the state
    if not page:  # there is no message to base an estimate on
        return 0
    (sample,) = page
    # The node counts one unit of work for a message, for each KiB of it, and for each event.
    work_per_message = 1 + sample.size // 1_024 + len(sample.history)
    if sample.state == "delayed":
        total = page.counts.scheduled + page.counts.retrying
    else:
        total = getattr(page.counts, sample.state)
    in_partial_pages = partial_page_count * MachineConfig().page_work_max / work_per_message
    return (messages_in_full_pages + in_partial_pages) / total


def tab_of(message: Listed) -> str:
    """Return the name of the tab that shows a message in the queue that stores it. A dead letter is
    ready in its dead-letter queue, so the result for it is not "dead"."""
    if message.state == "delayed":
        if message.waiting:  # its consumer released it with a delay, as a waiting workflow does
            return "waiting"
        if message.retrying:
            return "retrying"
        return "scheduled"
    if message.state == "leased":
        return "running"
    return message.state


def message_object(message: Listed, clock: Clock) -> Object:
    """Return a message's row, with the start of its body."""
    body = message.message
    size = message.size  # `body` may be only the start
    lines = body[:PREVIEW_BYTES].split(b"\n")
    start = b"\n".join(lines[:_PREVIEW_LINES])
    is_cut = len(start) < size
    # An incremental decoder leaves out a last character that was cut in two.
    decoder = codecs.getincrementaldecoder("utf-8")("backslashreplace")
    row: Object = {
        "id": message.id,
        "size": size,
        "cut": is_cut,
        "text": decoder.decode(start, final=not is_cut),
        "priority": message.priority,
        "attempts": message.deliveries,
        "sent": clock.time(message.sent_ms),
        "expires": clock.time(message.expires_ms),
        "group": None,
        "origin": None,
        "last": None,
    }
    if message.group:
        row["group"] = printable(message.group)
    if message.origin:
        row["origin"] = link_to(message.origin)
    if message.history:
        last_event = message.history[-1]
        row["last"] = event_object(last_event, clock)
        if message.origin and not message.deliveries:  # a dead letter's own count restarts at 0
            row["attempts"] = last_event.deliveries
    # If the body is a call of a task, add the fields that describe the call.
    row |= task_object(body)
    row |= celery_object(body)
    row |= {
        "due": clock.time(message.due_ms),  # when its delay or its lease ends
        "taken": clock.time(message.taken_ms),  # when its lease began
        "consumer": printable(message.consumer),
    }
    return row


def event_object(event: Event, clock: Clock) -> Object:
    """Return one event of a message's history. `held` is how many seconds the consumer had the
    message. It and `attempt` are None if the event did not end a lease."""
    attempt = None
    held_s = None
    if event.taken_ms:  # when the lease began, or 0
        attempt = event.deliveries
        held_s = (event.ended_ms - event.taken_ms) / 1000
    return {
        "time": clock.time(event.ended_ms),
        "consumer": printable(event.consumer),
        "attempt": attempt,
        "held": held_s,
        "reason": reason_of(event),
        "failed": event.reason != Reason.REDRIVEN,
        "raised": bool(failure_in(event.text)),  # if so, a pool may have stored a traceback
    }
