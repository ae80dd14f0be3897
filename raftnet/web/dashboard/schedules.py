"""The data and route for the Schedules view: the schedules of all shards, a page at a time.

Nodes can neither search nor count schedules, so all dashboards share one listing of each shard. It
is read from the leader's own state, and less often if that takes long.

A *shard* is one cluster of a sharded store, and has its own `service`. A service's `Stream` polls
that cluster for all dashboards, and `stream.report` is its newest poll. `call` is the HTTP request.
A *tick* is one due time of a schedule.
"""

import asyncio
import hashlib
import time
from functools import partial
from math import inf
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftnet.client import Schedule
from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls import schedules
from raftnet.client.calls.topics import as_text
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import queue_name, to_bytes
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.dashboard.jobs import lateness_s, schedule_row
from raftnet.web.dashboard.queues import link_to, path_of
from raftnet.web.dashboard.routing import page_route, shards_in_use
from raftnet.web.dashboard.sortedpages import AFTER, page_of
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem, Response
from raftnet.web.observer.sharedread import SharedRead
from raftnet.wire.queuecommands import Setting
from raftnet.wire.schedules import SKIP_MISSED_FIELD

_PREVIEW_CHARACTERS = 300
_PAUSE_MAX_S = 5.0  # the longest pause after a slow listing
_READ_TIMEOUT_S = 10.0  # after this time, a leader counts as unreachable
_OLD_S = _READ_TIMEOUT_S + _PAUSE_MAX_S  # an older listing is from before a break
_WAIT_S = 2.0  # the wait for one shard of a store, so that it does not delay the others


class _Listing(NamedTuple):
    """The schedules of one cluster. `schedules` is None if they could not be read."""

    schedules: list[Schedule] | None
    late_max_s: float = 0.0  # the longest delay of a tick, as the leader reports it
    read_at: float = 0.0  # by the monotonic clock


_READS: WeakKeyDictionary[Stream, SharedRead[_Listing]] = WeakKeyDictionary()


async def _listing(call: Call, shard: int) -> _Listing:
    """Return a recent listing of a shard's schedules. Shard 0 means an unsharded cluster."""
    service = call.service
    wait_s = inf
    if shard:
        # `get` returns None for the shard that this service itself is connected to.
        service = await call.service.shards.get(shard) or call.service
        wait_s = _WAIT_S  # a slow shard must not delay the schedules of the others
    stream = service.page
    assert stream is not None
    shared = _READS.setdefault(stream, SharedRead(_READ_TIMEOUT_S, _PAUSE_MAX_S))
    listing = await shared.get(partial(_read, stream, service.client), wait_s)
    if isinstance(listing, str):  # the text of an error
        return _Listing(None)
    if time.monotonic() - listing.read_at > _OLD_S:  # the shard has not answered a newer read
        return _Listing(None)
    return listing


async def _read(stream: Stream, client: AsyncClient) -> _Listing:
    """Read all schedules from the leader, unless its statistics show that there are none."""
    leader_address = await stream.leader()
    leader_statistics = stream.report and stream.report.leader  # from the newest poll, if any
    late_max_s = 0.0  # how late the most overdue schedule is, as the leader measures it
    if leader_statistics:
        late_max_s = leader_statistics.numbers.get("schedule_late_ms", 0) / 1000
    found = []
    if not leader_statistics or leader_statistics.numbers.get("schedules"):
        found = await client.schedules(None, leader_address)
    return _Listing(found, late_max_s, time.monotonic())


def schedules_object(
    listings: dict[int, _Listing], find: str, only_late: bool, after: str
) -> Object:
    """Return one page of the schedules whose name or queue contains `find`. `listings` is by shard.

    The order is by queue and name, and not by the next tick, so that rows stay where the user
    clicks."""
    find = find.casefold()
    late_count = 0
    # A schedule that is moving may be in the listings of two shards, so use a dict to list it once.
    matches = {}
    for shard, listing in listings.items():
        for schedule in listing.schedules or ():
            # `late_max_s` is 0 if the leader reports no overdue schedule at all.
            is_overdue = listing.late_max_s and lateness_s(schedule, listing.late_max_s)
            if is_overdue:
                late_count += 1
            elif only_late:
                continue
            if find in schedule.queue.casefold() or find in schedule.name.casefold():
                matches[schedule.queue, schedule.name] = (schedule, shard)

    keys, position = page_of(matches, tuple, after)
    rows = []
    for key in keys:
        schedule, shard = matches[key]
        row = schedule_row(schedule, listings[shard].late_max_s)
        row["path"] = path_of(to_bytes(schedule.name))
        row["queue"] = link_to(to_bytes(schedule.queue))
        row["shard"] = shard
        rows.append(row)
    return position | {
        "late": late_count,
        "unreachable": [shard for shard, listing in listings.items() if listing.schedules is None],
        "schedules": rows,
    }


async def get_schedules(call: Call) -> Response:
    """Return a page of the schedules, and the shards that could not be read."""
    given = call.given
    shards = await shards_in_use(call)
    listings = await asyncio.gather(*(_listing(call, shard) for shard in shards))
    is_unsharded = shards == [0]
    if is_unsharded and listings[0].schedules is None:
        raise Problem(503, "The cluster has no leader that responds. Retrying automatically.")
    return answers.document(
        schedules_object(
            dict(zip(shards, listings, strict=True)),
            find=as_text(given.get("find", b"")),
            only_late="late" in given,
            after=given.get("after", ""),
        )
    )


async def get_schedule(call: Call) -> Response:
    """Return a schedule's message, and the facts that decide what happens if it is enqueued now."""
    queue, name = queue_name(call.queue.name), call.name("name")
    stored, description = await asyncio.gather(
        perform(call.client, lambda _: schedules.get(queue, name)), call.queue.describe()
    )
    if stored is None:
        raise Problem(404, "the schedule no longer exists")
    text = printable(stored.message)
    if len(text) > _PREVIEW_CHARACTERS:
        text = text[:_PREVIEW_CHARACTERS] + "…"
    return answers.document(
        {
            "text": text,
            "sha256": hashlib.sha256(stored.message).hexdigest(),
            "may_be_skipped": f'"{SKIP_MISSED_FIELD}"'.encode() in stored.message,
            "subscribers": description.subscribers,
            "paused": bool(description.settings.get(Setting.PAUSED)),
        }
    )


ROUTES = (
    page_route("/page/schedules/{queue}/{name}", get_schedule),
    Route(
        "GET",
        "/page/schedules",
        get_schedules,
        "data for the dashboard",
        {200: "the data"},
        (
            Parameter("find", short, "only schedules whose name or queue contains this text"),
            Parameter("late", str, "only schedules whose next tick is overdue"),
            AFTER,
        ),
    ),
)
