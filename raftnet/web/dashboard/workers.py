"""The data and route for the Workers view: consumers, with the messages that they hold.

A *survey* has all consumers (consumersurvey.py). An *activity* is one consumer's leases and waits
in one queue. A consumer's kind is "named", unless it stands for a whole group of waits.
"""

import codecs
from collections import Counter
from functools import partial
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.client.values.receipts import default_consumer
from raftnet.report.celerycalls import celery_object
from raftnet.report.jsonforms import Object, printable
from raftnet.report.tasknames import task_object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.consumerreads import (
    MESSAGES_SHOWN,
    PREVIEW_BYTES,
    QUEUE_READ_MAX,
    Activity,
    Consumer,
    Held,
    held_order,
)
from raftnet.web.dashboard.consumersurvey import Survey
from raftnet.web.dashboard.queues import link_to, path_of
from raftnet.web.dashboard.routing import page_route, stream_of
from raftnet.web.dashboard.sortedpages import AFTER, SortKey, page_of
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Response

_QUEUES_SHOWN = 10  # in a consumer's row
_LONG_S = 3600  # a job that has run for longer is marked, as in consumers.js

_SURVEYS: WeakKeyDictionary[Stream, Survey] = WeakKeyDictionary()


class _Match(NamedTuple):
    """A consumer that matches a search, with its activities in the matching queues."""

    consumer: Consumer
    state: str
    activities: dict[bytes, Activity]

    @property
    def held(self) -> list[Held]:
        """The oldest messages, as many as a row shows."""
        held = [each for activity in self.activities.values() for each in activity.held]
        return sorted(held, key=held_order)[:MESSAGES_SHOWN]

    @property
    def held_count(self) -> int:
        return sum(activity.held_count for activity in self.activities.values())

    @property
    def waits(self) -> int:
        return sum(activity.waits for activity in self.activities.values())


def workers_object(survey: Survey, find: str, after: str = "", only: str = "") -> Object:
    """Return a page of the consumers whose name, or one of whose queues, contains `find`. If `only`
    is the key of a consumer, return a row for each of its queues instead."""
    matches = _matches(survey, find.casefold())
    if only:
        matches = [match for match in matches if _key(match.consumer) == only]
    counts: Counter[str] = Counter()
    for match in matches:
        if match.consumer.kind == "named":
            counts[match.state] += 1
        else:  # the row stands for one consumer per wait
            counts[match.state] += match.waits
        counts["held"] += match.held_count

    if only:
        parts = [
            match._replace(activities={queue: activity})
            for match in matches
            for queue, activity in match.activities.items()
        ]
        page, position = page_of(parts, lambda part: tuple(map(as_text, part.activities)), after)
    else:
        page, position = page_of(matches, partial(_rank, survey.time), after)
    waits = [queue["waiting"] or 0 for queue in survey.statistics.values()]
    return position | {
        "time": survey.time,
        "consumers": [_consumer_row(survey, match) for match in page],
        "busy": counts["busy"],
        "idle": counts["idle"],
        "silent": counts["silent"],
        "held": counts["held"],
        "is_reading": survey.sweep is not None and not survey.sweep.is_complete,
        # A node lists only the first waits of a queue.
        "unlisted_waits": sum(max(0, count - QUEUE_READ_MAX) for count in waits),
        "missing": survey.figures.gaps,
    }


def _matches(survey: Survey, find: str) -> list[_Match]:
    """Return the consumers that match the case-folded text `find`. A consumer whose own name does
    not contain the text is returned with only the queues whose names do."""
    matches = []
    for consumer, activities in survey.consumers.items():
        if find not in printable(consumer.name).casefold():
            activities = {
                queue: activity
                for queue, activity in activities.items()
                if find in printable(queue).casefold()
            }
        if activities:
            matches.append(_Match(consumer, survey.state(consumer), activities))
    return matches


def _rank(now: float, match: _Match) -> SortKey:
    """Return the sort key of a row. Silent pools and consumers with a long-running job come first.
    The others keep their places, whatever they do."""
    is_long = any(now - held.since > _LONG_S for held in match.held)
    needs_attention = is_long or match.state == "silent"
    return not needs_attention, match.consumer.kind, as_text(match.consumer.name)


def _key(consumer: Consumer) -> str:
    """Return a consumer's identity, as one part of an address."""
    return f"{consumer.kind}-{path_of(consumer.name)}"


def _consumer_row(survey: Survey, match: _Match) -> Object:
    """Return a consumer's row, with a limited number of its queues and messages. Its times are in
    seconds since 1970."""
    consumer, state, activities = match
    kind = consumer.kind
    # HTTP clients that send no name get the name of this process.
    if consumer.name == default_consumer().encode():
        kind = "http"

    # If there are too many queues, prefer those in which the consumer holds messages.
    busy_first = sorted(activities, key=lambda name: (not activities[name].held, name))
    queues = []
    for name in sorted(busy_first[:_QUEUES_SHOWN]):
        statistics = survey.statistics.get(name)
        rate = statistics and statistics["rates"]["delivered"]  # per second, a recent average
        is_paused = bool(statistics and statistics["paused"])
        queues.append(link_to(name) | {"rate": rate, "paused": is_paused})
    return {
        "key": _key(consumer),
        "name": printable(consumer.name),
        "kind": kind,
        "state": state,
        "seen": survey.last_contact(consumer),
        "reported": survey.reported(consumer),
        "read": max(activity.seen for activity in activities.values()),  # its last lease or wait
        "waits": match.waits,
        "queue_count": len(activities),
        "held": match.held_count,
        "queues": queues,
        "messages": [_message_row(message) for message in match.held],
    }


def _message_row(held: Held) -> Object:
    """Return the row of a held message. If the message is a job, the row names its task, which is
    the function that the job runs."""
    row: Object = {
        "id": held.id,
        "attempt": held.attempt,
        "since": round(held.since, 1),
        "queue": link_to(held.queue),
        "text": _preview(held),
    }
    body = held.body or b""
    # A worker may run a job that has no lease, such as a purged one. Only then is `held.task` set,
    # from the worker's own statistics, because there is no body to read the task from.
    if held.task:
        row["task"] = held.task
    else:
        row |= task_object(body)
    if held.task_id:
        row["task_id"] = held.task_id
    return row | celery_object(body)


def _preview(held: Held) -> str | None:
    """Return the start of a message's body as text, or None if the body is unknown."""
    if held.body is None:
        return None
    start = held.body[:PREVIEW_BYTES]
    if len(start) == held.size:
        return printable(start)
    # An incremental decoder leaves out a last character that was cut in two.
    return codecs.getincrementaldecoder("utf-8")("backslashreplace").decode(start) + "…"


async def list_workers(
    stream: Stream, client: AsyncClient, find: str, after: str = "", only: str = ""
) -> Object:
    """Return the view's data, from the survey that all dashboards share."""
    survey = _SURVEYS.setdefault(stream, Survey())
    await survey.refresh(stream, client)
    return workers_object(survey, find, after, only)


async def get_workers(call: Call) -> Response:
    """Return a page of the consumers, and the messages that they hold."""
    find = as_text(call.given.get("find", b""))
    after = call.given.get("after", "")
    only = call.given.get("consumer", "")
    return answers.document(await list_workers(stream_of(call), call.client, find, after, only))


ROUTES = (
    page_route(
        "/page/workers",
        get_workers,
        Parameter("find", short, "only consumers whose name or queue contains this text"),
        Parameter("consumer", str, "list the queues of the consumer with this key"),
        AFTER,
    ),
)
