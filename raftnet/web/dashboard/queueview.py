"""The data and routes for the dashboard's view of one queue.

The view has a *tab* for each state of a message, and one for the queue's dead letters. Everything
is read from the leader's own state, which writes no log entry.

`call` is the HTTP request, with its path parameters in `names` and its query parameters in `given`.
`stream` polls the cluster for all dashboards, and `stream.report` is its newest poll. A dead
letter's `origin` is the queue that it came from. `queue.inspect(limit, leader)` returns the
*replicated time*, which is the cluster's own clock in ms, and a page of messages. With `preview=1`
it reads only one byte of each body. An *envelope* holds the SQS attributes before a body.
"""

import asyncio
import time
from collections import Counter
from collections.abc import Mapping

from raftnet.client.aio.queue import AsyncQueue
from raftnet.client.calls.topics import as_text
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import U64_MAX, short_text, to_bytes
from raftnet.errors import MalformedError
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
from raftnet.web.dashboard import deadletters
from raftnet.web.dashboard.categories import AFTER, page_of
from raftnet.web.dashboard.jobs import LIST_ROUTE, jobs_object
from raftnet.web.dashboard.messagefacts import classes_of, facts_of, version_of
from raftnet.web.dashboard.messagelist import (
    PAGE_MAX,
    REQUESTS_MAX,
    STATES,
    Clock,
    Selection,
    event_object,
    message_object,
    select,
    tab_of,
)
from raftnet.web.dashboard.previews import body_previews
from raftnet.web.dashboard.queues import figures, link_to
from raftnet.web.dashboard.routing import number_up_to, page_route, stream_of
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem, Response
from raftnet.wire.listings import Listed
from raftnet.wire.queuecommands import Setting
from raftnet.wire.queueresults import Bound, Description, Inspected
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.jobdetails import unstarted_of, waits_of

_SHOWN = 25  # messages per page


def _current_ms(stream: Stream, last_entry_ms: int) -> int:
    """Estimate the current replicated time. `last_entry_ms` is the time of the last log entry,
    which is old if the cluster is idle. So also take the time in the leader's latest statistics,
    add their age, and return the later of the two."""
    report = stream.report
    if report is None or not report.leader:
        return last_entry_ms
    reported_ms = report.leader.numbers.get("replicated_ms")
    if reported_ms is None:
        return last_entry_ms
    report_age_ms = int(1000 * (time.time() - report.moment.time))
    return max(last_entry_ms, reported_ms + report_age_ms)


def dead_queue(call: Call, name: bytes, description: Description) -> AsyncQueue | None:
    """Return the dead-letter queue of the queue with this name and description, or None if the
    queue has no separate one."""
    dead = description.settings[Setting.DEAD_LETTER] or default_dead_letter(name)
    assert isinstance(dead, bytes)
    if dead in (b"", name):
        return None
    return call.client.queue(as_text(dead))


def _link(queue: AsyncQueue) -> Object:
    return link_to(to_bytes(queue.name))


# --- the queue


async def get_queue(call: Call) -> Response:
    """Return a queue's figures, the counts of its tabs, and its settings."""
    stream = stream_of(call)
    queue = call.queue
    name = call.names["queue"]
    leader = await stream.leader()
    description, queue_figures, (_, page) = await asyncio.gather(
        queue.describe(leader),
        figures(stream, name),
        queue.inspect(1, leader, state="ready", preview=1),
    )

    first_ready: list[Inspected] = list(page)  # at most one message
    listed_counts = {tab: page.by_state[tab] for tab in ("scheduled", "retrying", "waiting")}
    idle_s = 0.0  # the time since the last log entry
    is_rate_limited = description.bound == Bound.RATE  # as of the last log entry
    if is_rate_limited:
        # Without options, `inspect` returns the time of the last log entry, which shows whether the
        # rate limit still applies.
        last_entry_ms, first_ready = await queue.inspect(1, leader)
        if last_entry_ms:
            idle_s = (_current_ms(stream, last_entry_ms) - last_entry_ms) / 1000

    dead = dead_queue(call, name, description)
    dead_letters = 0
    dead_link = None
    if dead:
        dead_description = await dead.describe(leader)
        dead_letters = dead_description.ready  # the tab lists only the ready ones
        unlisted = dead_description.leased + dead_description.delayed + dead_description.behind
        dead_link = _link(dead) | {
            "count": dead_letters,
            "unlisted": unlisted,
            "configured": dead_description.configured,
        }

    leader_statistics: Mapping[str, int] = {}
    if stream.report and stream.report.leader:
        leader_statistics = stream.report.leader.numbers
    groups_limits_and_schedules = await jobs_object(
        call.client, queue.name, description, leader, leader_statistics, idle_s
    )
    holds_dead = any(message.origin for message in first_ready)
    document = groups_limits_and_schedules | queue_figures | _link(queue)
    document |= {
        "now": time.time(),
        "configured": description.configured,
        "ready": description.ready,
        "leased": description.leased,
        "delayed": description.delayed,
        "waiting": description.waiting,  # consumers; the tab of that name counts messages
        "dead_letters": dead_letters,
        "paused": bool(description.settings.get(Setting.PAUSED)),
        "tabs": {
            "ready": description.ready,
            "running": description.leased,
            **listed_counts,
            "behind": description.behind,  # messages that wait for their turn in a group
            "dead": dead_letters,
        },
        "settings": _settings_object(description, queue.name),
        "dead": dead_link,
        "holds_dead": holds_dead,
        "owner": None,  # set below
    }
    # If the queue has a dead letter or no ready message, it may be another queue's dead-letter
    # queue. That other queue is its `owner`.
    if holds_dead or not first_ready:
        document["owner"] = await _owner(call, leader)
    return answers.document(document)


def _settings_object(description: Description, queue_name: str) -> Object:
    """Return a queue's settings as the options of `configure`, with readable values."""
    settings: Object = {}
    for option, value in setting_rows(description.settings, queue_name, readable=True):
        if isinstance(value, bytes):
            settings[option] = printable(value)
        else:
            settings[option] = value
    return settings


async def _owner(call: Call, leader: str) -> Object | None:
    """If the requested queue is named NAME.dead and is the dead-letter queue of NAME, return a link
    to NAME. Otherwise return None."""
    owner_name, _, _ = call.names["queue"].rpartition(b".")
    if not owner_name or default_dead_letter(owner_name) != call.names["queue"]:
        return None
    owner = call.client.queue(as_text(owner_name))
    dead = dead_queue(call, owner_name, await owner.describe(leader))
    if dead and dead.name == call.queue.name:
        return _link(owner)
    return None


# --- its messages


def _selection(call: Call) -> Selection:
    """Return the selection of messages that the request's parameters describe."""
    given = call.given
    return Selection(
        tab=given.get("tab", "ready"),
        find=given.get("find", ""),
        reason=given.get("reason", ""),
        origin=given.get("origin", b""),
        # Leave out messages that were enqueued or failed after this replicated time. 0: no limit.
        until_ms=given.get("until", 0),
        group=given.get("group", b""),
        task=given.get("task", ""),
    )


async def _queue_of_tab(call: Call, tab: str, leader: str) -> AsyncQueue:
    """Return the queue that stores the messages of a tab. Raises Problem if there is none."""
    if tab != "dead":
        return call.queue
    dead = dead_queue(call, call.names["queue"], await call.queue.describe(leader))
    if dead is None:
        raise Problem(404, "this queue has no dead-letter queue")
    return dead


async def list_messages(call: Call) -> Response:
    """Return the next messages of a tab. There may be fewer than `limit` before the end."""
    stream = stream_of(call)
    selection = _selection(call)
    after = call.given.get("after") or None
    limit = call.given.get("limit") or _SHOWN
    leader = await stream.leader()
    queue = await _queue_of_tab(call, selection.tab, leader)
    selected = await select(queue, leader, selection, after, limit)
    clock = Clock(selected.now_ms)
    messages = await body_previews(queue, leader, selected.messages, selection.preview_bytes)
    rows = await asyncio.gather(
        *(_message_row(call, queue, message, clock) for message in messages)
    )
    all_facts = await facts_of(call, queue, messages)
    for row, facts, message in zip(rows, all_facts, messages, strict=True):
        row |= facts | {"version": version_of(message)}
    if selection.task:  # the jobs of one task are listed, so show each as `task(arguments)`
        for row, message in zip(rows, messages, strict=True):
            row["task"] = selection.task
            row["call"] = f"{selection.task}({stored_call(message.message).arguments})"
    other_tab = None
    if not after:  # only on the first page
        other_tab = await _other_tab_with_searched_id(call, selection, leader)
    return answers.document(
        {
            "queue": _link(queue),
            "after": selected.after,
            "total": selected.total,
            "share": selected.share,  # the fraction of the tab that an unfinished search examined
            "messages": rows,
            "elsewhere": other_tab,  # if the search text is the id of a message in that tab
        }
    )


async def _message_row(call: Call, queue: AsyncQueue, message: Listed, clock: Clock) -> Object:
    """Return a message's row. For a waiting workflow, `waits` says what the workflow waits for,
    because its due time is only the time of its next check. `clock` converts the message's
    timestamps."""
    row = message_object(message, clock)
    now = time.time()  # the steps of a workflow have Unix times
    body = message.message
    is_waiting_job = message.waiting and task_object(body)  # released with a delay; names a task
    if is_waiting_job:
        job = JobKeys(queue.name, message.id)
        start_failure = await perform(call.client, lambda _: unstarted_of(job))
        if start_failure:  # the job waits because a worker could not start it
            row["waits"] = start_failure.text
            return row
        waits = await perform(call.client, lambda _: waits_of(job, now))
        if waits is None:  # the job has no steps that can be read
            row["waits"] = None
        else:
            row["waits"] = waits_text(waits, now)
    return row


async def _other_tab_with_searched_id(call: Call, selection: Selection, leader: str) -> str | None:
    """If the user searches for a message id, and that message is in another tab, return that tab.
    Otherwise return None. A listing of one group's messages gets no such hint."""
    if selection.id is None or selection.group:  # `id` is the search text, if that is a number
        return None
    tab = None
    _, page = await call.queue.inspect(1, leader, id=selection.id, preview=1)
    if page:
        tab = tab_of(page[0])
    else:
        dead = dead_queue(call, call.names["queue"], await call.queue.describe(leader))
        if dead:
            _, page = await dead.inspect(1, leader, state="ready", id=selection.id, preview=1)
            if page:
                tab = "dead"
    if tab == selection.tab:
        return None
    return tab


async def list_ids(call: Call) -> Response:
    """Return the next ids of the selected messages, for a bulk action. `origins` counts the dead
    letters among them by the queue that they came from, and `classes` has their facts.

    The first response has `until`, the time of the selection. The dashboard passes it to its later
    requests, so that they leave out messages that have arrived since."""
    selection = _selection(call)
    leader = await stream_of(call).leader()
    queue = await _queue_of_tab(call, selection.tab, leader)
    if not selection.until_ms:
        now_ms, _ = await queue.inspect(1, leader, state="ready", preview=1)  # only for the time
        selection = selection._replace(until_ms=now_ms)
    after = call.given.get("after") or None
    # Get as many ids as possible. `select` cannot reach this limit, so it uses all its requests.
    limit = REQUESTS_MAX * PAGE_MAX + 1
    selected = await select(queue, leader, selection, after, limit)
    origins = Counter(message.origin for message in selected.messages if message.origin)
    return answers.document(
        {
            "queue": _link(queue),
            "after": selected.after,
            "until": selection.until_ms,
            "share": selected.share,  # the fraction of the tab that an unfinished step examined
            "ids": [message.id for message in selected.messages],
            "origins": [[printable(name), count] for name, count in origins.items()],
            "classes": await classes_of(call, queue, selected.messages),
        }
    )


async def get_reasons(call: Call) -> Response:
    """Return the counts of a tab's dead letters, with one page of their reasons."""
    stream = stream_of(call)
    selection = _selection(call)
    queue = await _queue_of_tab(call, selection.tab, await stream.leader())
    summary = await deadletters.summary(stream, queue, selection.origin)
    return answers.document(summary | page_of(summary["groups"], call.given.get("after", 0)))


async def get_message(call: Call) -> Response:
    """Return the whole body, the history and the facts of a message in any state."""
    stream = stream_of(call)
    queue = call.queue
    parse_id = number_up_to(U64_MAX)
    message_id = parse_id(call.names["id"].decode(errors="replace"))
    leader = await stream.leader()
    now_ms, messages = await queue.inspect(1, leader, id=message_id)
    message = next(iter(messages), None)
    if message is None:
        raise Problem(404, f"Message {message_id} is no longer in this queue.")
    clock = Clock(now_ms)
    body = without_envelope(message).message
    (facts,) = await facts_of(call, queue, [message])
    return answers.document(
        {
            **facts,
            "version": version_of(message),
            "text": printable(body),
            "history": [event_object(event, clock) for event in message.history],
        }
    )


def _parse_tab(text: str) -> str:
    if text not in STATES:
        raise MalformedError(f"expected one of {', '.join(STATES)}, got {text[:50]!a}")
    return text


def _parse_find(text: str) -> str:
    short_text(text, "the search text is too long")
    return text


_TAB = Parameter("tab", _parse_tab, "the tab whose messages are listed")
_ORIGIN = Parameter("origin", to_bytes, "only the dead letters of this queue")
_SELECTION = (
    _TAB,
    _ORIGIN,
    Parameter("find", _parse_find, "only messages with this text or id"),
    Parameter("reason", str, "only messages in the group with this key"),
    Parameter("group", short, "only the messages of this group"),
    Parameter("task", str, "only the calls of the task with exactly this name"),
    Parameter("after", str, "the `after` value of the previous result"),
)

ROUTES = (
    page_route("/page/queues/{queue}", get_queue),
    LIST_ROUTE,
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
    page_route("/page/queues/{queue}/reasons", get_reasons, _TAB, _ORIGIN, AFTER),
)
