"""The data and routes for the dashboard's view of one queue.

Everything is read from the leader's own state, which writes no log entry. While a cluster has nodes
that cannot list messages, the results have `limited` and only the first messages.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Awaitable
from typing import TypeVar

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls.jobdetails import unstarted_of, waits_of
from raftnet.client.calls.topics import as_text
from raftnet.client.running import perform
from raftnet.client.values.checks import U64_MAX, short_text, to_bytes
from raftnet.client.values.statuses import is_too_old
from raftnet.errors import MalformedError, RefusedError
from raftnet.report.jobtexts import waits_text
from raftnet.report.jsonforms import Object, default_dead_letter, printable
from raftnet.report.storedcalls import stored_call
from raftnet.report.tasknames import task_object
from raftnet.report.textrows import setting_rows
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.envelopes import without_envelope
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter
from raftnet.web.http.messages import Problem, Response
from raftnet.web.page import deadletters
from raftnet.web.page.jobs import jobs_object
from raftnet.web.page.messagelist import (
    PAGE_MAX,
    REQUESTS_MAX,
    STATES,
    Clock,
    Selection,
    event_object,
    lease_object,
    message_object,
    select,
    tab_of,
)
from raftnet.web.page.previews import body_previews
from raftnet.web.page.queues import figures, link_to
from raftnet.web.page.routing import number_up_to, page_route, stream_of
from raftnet.web.page.stream import Stream
from raftnet.wire.listings import Listed
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Bound, Description, Inspected
from raftnet.wire.reservedkeys import JobKeys

_SHOWN = 25  # messages per page
_T = TypeVar("_T")


async def _if_supported(listing: Awaitable[_T]) -> _T | None:
    """Return the listing's result, or None if a node is too old for it."""
    try:
        return await listing
    except RefusedError as error:
        if not is_too_old(error):
            raise
        return None


def _current_ms(stream: Stream, entry_ms: int) -> int:
    """Estimate the replicated time from the time of the last log entry."""
    report = stream.report
    told = report.leader.numbers.get("replicated_ms") if report and report.leader else None
    if report is None or told is None:
        return entry_ms
    return max(entry_ms, told + int(1000 * (time.time() - report.moment.time)))


def dead_queue(call: Call, name: bytes, description: Description) -> AsyncQueue | None:
    """Return the dead-letter queue of the queue with this name and description."""
    dead = description.settings[Setting.DEAD_LETTER] or default_dead_letter(name)
    assert isinstance(dead, bytes)
    return None if dead in (b"", name) else call.client.queue(as_text(dead))


def _link(queue: AsyncQueue) -> Object:
    return link_to(to_bytes(queue.name))


# --- the queue


async def get_queue(call: Call) -> Response:
    """Return a queue's figures, the counts of its tabs, and its settings."""
    stream, queue, name = stream_of(call), call.queue, call.names["queue"]
    leader = await stream.leader()
    description, numbers, listed = await asyncio.gather(
        queue.describe(leader),
        figures(stream, name),
        _if_supported(queue.inspect(1, leader, state="ready", preview=1)),
    )
    first: list[Inspected] = list(listed[1]) if listed else []
    idle_s = 0.0
    if not listed or description.bound == Bound.RATE:
        entry_ms, first = await queue.inspect(1, leader)
        idle_s = (_current_ms(stream, entry_ms) - entry_ms) / 1000 if entry_ms else 0.0
    dead = dead_queue(call, name, description)
    stored = await dead.describe(leader) if dead else None
    dead_letters = stored.ready if stored else 0
    unlisted = stored.leased + stored.delayed + stored.behind if stored else 0
    told = stream.report and stream.report.leader
    jobs = await jobs_object(
        call.client, queue.name, description, leader, told.numbers if told else {}, idle_s
    )
    holds_dead = any(each.origin for each in first)
    return answers.document(
        jobs
        | numbers
        | _link(queue)
        | {
            "now": time.time(),
            "configured": description.configured,
            "ready": description.ready,
            "leased": description.leased,
            "delayed": description.delayed,
            "waiting": description.waiting,
            "dead_letters": dead_letters,
            "limited": not listed,
            "paused": bool(description.settings.get(Setting.PAUSED)),
            "tabs": {
                "ready": description.ready,
                "running": description.leased,
                **{
                    tab: listed and listed[1].by_state[tab]
                    for tab in ("scheduled", "retrying", "waiting")
                },
                "behind": description.behind,
                "dead": dead_letters,
            },
            "settings": {
                option: printable(value) if isinstance(value, bytes) else value
                for option, value in setting_rows(description.settings, queue.name, True)
            },
            "dead": dead and _link(dead) | {"count": dead_letters, "unlisted": unlisted},
            "holds_dead": holds_dead,
            "owner": await _owner(call, leader) if holds_dead or not first else None,
        }
    )


async def _owner(call: Call, leader: str) -> Object | None:
    """Return the queue NAME, if the call names NAME.dead and that is its dead-letter queue."""
    name = call.names["queue"].rpartition(b".")[0]
    if not name or default_dead_letter(name) != call.names["queue"]:
        return None
    owner = call.client.queue(as_text(name))
    dead = dead_queue(call, name, await owner.describe(leader))
    return _link(owner) if dead and dead.name == call.queue.name else None


# --- its messages


def _selection(call: Call) -> Selection:
    given = call.given
    return Selection(
        given.get("tab", "ready"),
        given.get("find", ""),
        given.get("reason", ""),
        given.get("origin", b""),
        given.get("until", 0),
        given.get("group", b""),
        given.get("task", ""),
    )


async def _source(call: Call, tab: str, leader: str) -> AsyncQueue:
    """Return the queue that stores the messages of a tab. Raises Problem if there is none."""
    if tab != "dead":
        return call.queue
    dead = dead_queue(call, call.names["queue"], await call.queue.describe(leader))
    if dead is None:
        raise Problem(404, "this queue has no dead-letter queue")
    return dead


async def list_messages(call: Call) -> Response:
    """Return the next messages of a tab. There may be fewer than `limit` before the end."""
    stream, selection, after = stream_of(call), _selection(call), call.given.get("after") or None
    leader = await stream.leader()
    queue = await _source(call, selection.tab, leader)
    found = await _if_supported(
        select(queue, leader, selection, after, call.given.get("limit") or _SHOWN)
    )
    if found is None:
        return answers.document(
            {
                "queue": _link(queue),
                "limited": True,
                "after": None,
                "messages": await _first_messages(stream, queue, selection.tab, leader),
            }
        )
    clock = Clock(found.now_ms)
    messages = await body_previews(queue, leader, found.messages, selection.preview_bytes)
    rows = await asyncio.gather(*(_row(call, queue, each, clock) for each in messages))
    if selection.task:
        for row, message in zip(rows, messages, strict=True):
            row["task"] = selection.task
            row["call"] = f"{selection.task}({stored_call(message.message).arguments})"
    return answers.document(
        {
            "queue": _link(queue),
            "after": found.after,
            "total": found.total,
            "share": found.share,
            "messages": rows,
            "elsewhere": None if after else await _elsewhere(call, selection, leader),
        }
    )


async def _row(call: Call, queue: AsyncQueue, message: Listed, clock: Clock) -> Object:
    """Return a message's row. A workflow's due time is only its next check, so name its wait."""
    row, now = message_object(message, clock), time.time()
    if message.waiting and task_object(message.message):
        job = JobKeys(queue.name, message.id)
        if unstarted := await perform(call.client, lambda _: unstarted_of(job)):
            row["waits"] = unstarted.text
        else:
            waits = await perform(call.client, lambda _: waits_of(job, now))
            row["waits"] = None if waits is None else waits_text(waits, now)
    return row


async def _first_messages(stream: Stream, queue: AsyncQueue, tab: str, leader: str) -> list[Object]:
    """Return as much of a tab as older nodes can list."""
    if tab == "running":
        entry_ms, leases = await queue.leases(_SHOWN, leader)
        return [lease_object(each, Clock(_current_ms(stream, entry_ms))) for each in leases]
    if STATES[tab] == "ready":
        entry_ms, first = await queue.inspect(_SHOWN, leader)
        clock = Clock(_current_ms(stream, entry_ms))
        return [message_object(without_envelope(each), clock) for each in first]
    return []


async def _elsewhere(call: Call, selection: Selection, leader: str) -> str | None:
    """Return the other tab that has the message with the selection's id."""
    if selection.id is None or selection.group:
        return None
    _, page = await call.queue.inspect(1, leader, id=selection.id, preview=1)
    tab = tab_of(page[0]) if page else None
    if not page and (
        dead := dead_queue(call, call.names["queue"], await call.queue.describe(leader))
    ):
        _, page = await dead.inspect(1, leader, state="ready", id=selection.id, preview=1)
        tab = "dead" if page else None
    return None if tab == selection.tab else tab


async def list_ids(call: Call) -> Response:
    """Return the next ids for a bulk action, and how many of them come from each queue. Pass
    `until` of the first result to the later requests, to leave out newer messages."""
    selection = _selection(call)
    leader = await stream_of(call).leader()
    queue = await _source(call, selection.tab, leader)
    if not selection.until_ms:
        now_ms, _ = await queue.inspect(1, leader, state="ready", preview=1)
        selection = selection._replace(until_ms=now_ms)
    found = await select(
        queue, leader, selection, call.given.get("after") or None, REQUESTS_MAX * PAGE_MAX + 1
    )
    origins = Counter(each.origin for each in found.messages if each.origin)
    return answers.document(
        {
            "queue": _link(queue),
            "after": found.after,
            "until": selection.until_ms,
            "share": found.share,
            "ids": [each.id for each in found.messages],
            "origins": [[printable(name), count] for name, count in origins.items()],
        }
    )


async def get_reasons(call: Call) -> Response:
    """Return the counts of a tab's dead letters by reason."""
    stream, selection = stream_of(call), _selection(call)
    queue = await _source(call, selection.tab, await stream.leader())
    return answers.document(
        await _if_supported(deadletters.summary(stream, queue, selection.origin))
    )


async def get_message(call: Call) -> Response:
    """Return the whole body and history of a message in any state."""
    stream, queue = stream_of(call), call.queue
    number = number_up_to(U64_MAX)(call.names["id"].decode(errors="replace"))
    leader = await stream.leader()
    listed = await _if_supported(queue.inspect(1, leader, id=number))
    now_ms, messages = listed or await queue.inspect(_SHOWN, leader)
    message = next((each for each in messages if each.id == number), None)
    if message is None:
        raise Problem(404, f"Message {number} is no longer in this queue.")
    clock = Clock(now_ms if listed else _current_ms(stream, now_ms))
    return answers.document(
        {
            "text": printable(without_envelope(message).message),
            "history": [event_object(each, clock) for each in message.history],
        }
    )


def _tab(text: str) -> str:
    if text not in STATES:
        raise MalformedError(f"expected one of {', '.join(STATES)}, got {text[:50]!a}")
    return text


def _find(text: str) -> str:
    short_text(text, "the search text is too long")
    return text


_TAB = Parameter("tab", _tab, "the tab whose messages are listed")
_ORIGIN = Parameter("origin", to_bytes, "only the dead letters of this queue")
_SELECTION = (
    _TAB,
    _ORIGIN,
    Parameter("find", _find, "only messages with this text or id"),
    Parameter("reason", str, "only messages in the group with this key"),
    Parameter("group", short, "only the messages of this group"),
    Parameter("task", str, "only the calls of the task with exactly this name"),
    Parameter("after", str, "the `after` value of the previous result"),
)

ROUTES = (
    page_route("/page/queues/{queue}", get_queue),
    page_route(
        "/page/queues/{queue}/messages",
        list_messages,
        *_SELECTION,
        Parameter("limit", number_up_to(100), "maximum number of messages"),
    ),
    page_route("/page/queues/{queue}/messages/{id}", get_message),
    page_route(
        "/page/queues/{queue}/ids",
        list_ids,
        *_SELECTION,
        Parameter("until", number_up_to(U64_MAX), "the `until` value of the first result"),
    ),
    page_route("/page/queues/{queue}/reasons", get_reasons, _TAB, _ORIGIN),
)
