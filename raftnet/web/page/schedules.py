"""The data and route for the Schedules view: the schedules of all shards, a page at a time.

Nodes can neither search nor count schedules, so all dashboards share one listing of each shard. It
is read from the leader's own state, and less often if that takes long.

A *shard* is one cluster of a sharded store, and has its own `service`. A service's `Stream` polls
that cluster for all dashboards, and `stream.report` is its newest poll. `call` is the HTTP request.
A *tick* is one due time of a schedule.
"""

import asyncio
from functools import partial
from math import inf
from typing import NamedTuple
from weakref import WeakKeyDictionary

from raftnet.client import Schedule
from raftnet.client.aio.client import AsyncClient
from raftnet.client.calls.topics import as_text
from raftnet.client.values.checks import COUNT_MAX, to_bytes
from raftnet.report.jsonforms import Object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.http.messages import Problem, Response
from raftnet.web.observer.sharedread import SharedRead
from raftnet.web.page.jobs import lateness_s, schedule_row
from raftnet.web.page.queues import link_to, path_of
from raftnet.web.page.routing import number_up_to, shards_in_use
from raftnet.web.page.stream import Stream

SHOWN = 100  # schedules per page
_PAUSE_MAX_S = 5.0  # the longest pause after a slow listing
_READ_TIMEOUT_S = 10.0  # after this time, a leader counts as unreachable
_WAIT_S = 2.0  # the wait for one shard of a store, so that it does not delay the others


class _Listing(NamedTuple):
    """The schedules of one cluster. `schedules` is None if they could not be read."""

    schedules: list[Schedule] | None
    late_max_s: float = 0.0  # the longest delay of a tick, as the leader reports it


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
    return listing


async def _read(stream: Stream, client: AsyncClient) -> _Listing:
    """Read all schedules from the leader, unless its statistics show that there are none."""
    leader_address = await stream.leader()
    leader_statistics = stream.report and stream.report.leader  # from the newest poll, if any
    if not leader_statistics:
        return _Listing(await client.schedules(None, leader_address))
    # How late the most overdue schedule is, as the leader measures it.
    late_max_s = leader_statistics.numbers.get("schedule_late_ms", 0) / 1000
    if not leader_statistics.numbers.get("schedules"):
        return _Listing([], late_max_s)
    return _Listing(await client.schedules(None, leader_address), late_max_s)


def schedules_object(
    listings: dict[int, _Listing], find: str, only_late: bool, start: int
) -> Object:
    """Return one page of the schedules whose name or queue contains `find`. `listings` is by shard.
    The page is the one that includes match number `start`, or the last page if there are fewer.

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

    position = max(0, min(start, len(matches) - 1))
    page_start = position // SHOWN * SHOWN
    rows = []
    for key in sorted(matches)[page_start : page_start + SHOWN]:
        schedule, shard = matches[key]
        row = schedule_row(schedule, listings[shard].late_max_s)
        row["path"] = path_of(to_bytes(schedule.name))
        row["queue"] = link_to(to_bytes(schedule.queue))
        row["shard"] = shard
        rows.append(row)
    return {
        "count": len(matches),
        "start": page_start,
        "limit": SHOWN,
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
            start=given.get("start", 0),
        )
    )


ROUTES = (
    Route(
        "GET",
        "/page/schedules",
        get_schedules,
        "data for the dashboard",
        {200: "the data"},
        (
            Parameter("find", short, "only schedules whose name or queue contains this text"),
            Parameter("late", str, "only schedules whose next tick is overdue"),
            Parameter("start", number_up_to(COUNT_MAX), "position of the first schedule"),
        ),
    ),
)
