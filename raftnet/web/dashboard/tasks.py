"""The data and routes for the Tasks view: the figures and running jobs of all shards.

*Figures* are the statistics that worker pools publish about their tasks. Their `gaps` are sentences
that say what could not be read. A *shard* is one cluster of a sharded store, and has its own
`service`. A service's `Stream` polls that cluster for all dashboards, and `stream.report` is its
newest poll. `call` is the HTTP request.
"""

import asyncio
import contextlib
import time
from collections.abc import Callable
from functools import partial
from weakref import WeakKeyDictionary

from raftnet.client.calls.topics import as_text
from raftnet.client.internal.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.errors import MalformedError, RaftnetError
from raftnet.input.searchtext import SearchText
from raftnet.report import taskviews
from raftnet.report.jsonforms import Object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.parameters import short
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.dashboard.queues import link_to
from raftnet.web.dashboard.routing import shards_in_use, stream_of
from raftnet.web.dashboard.sortedpages import AFTER, SortKey, page_of
from raftnet.web.dashboard.stream import Stream
from raftnet.web.http.messages import Problem, Response
from raftnet.workers.activity.figures.poolfigures import Figures
from raftnet.workers.activity.figures.queuefigures import RUNNING_MAX
from raftnet.workers.activity.figures.surveys import gap

_WAIT_S = 3.0  # the wait for one shard, so that it does not hold up the others
_OLD_S = 20  # figures are read more often than this, unless the leader hangs
_SEARCHED = ("queue", "task", "id", "task_id", "pool", "celery", "reason")
_NUMBER_ORDERS = ("per_minute", "running", "done", "failed", "median_s", "p95_s")
_ORDERS = ("task", "queue", *_NUMBER_ORDERS)

type _Attempt = tuple[str, int, int, str]  # queue, job id, attempt number and pool
# The Unix time at which each running attempt started. Each report gives a slightly different time,
# which would reorder the rows and their pages. So the first one is kept.
_STARTS: WeakKeyDictionary[Stream, dict[_Attempt, float]] = WeakKeyDictionary()


async def figures_of_shard(call: Call, shard: int) -> Figures:
    """Return the figures that the worker pools of a shard publish. Shard 0 means an unsharded
    cluster. If no leader answers, the result has only a gap that says so."""
    try:
        service = call.service
        if shard:
            # `get` returns None for the shard that this service itself is connected to.
            service = await call.service.shards.get(shard) or call.service
        stream = service.page
        assert stream is not None
        async with asyncio.timeout(2 * _WAIT_S):  # to find the leader, and then to read from it
            figures = await service.observer.figures(await stream.leader(), _WAIT_S)
    except Problem, TimeoutError:
        return Figures(gaps=[gap(shard, "no leader answers")])
    if time.time() - figures.read_at > _OLD_S:
        return Figures(gaps=[gap(shard, "the leader answers too slowly")])
    return figures


async def _all_figures(call: Call) -> tuple[Figures, dict[str, Object]]:
    """Return the figures of all shards, and the link to each of their queues."""
    shards = await shards_in_use(call)
    figures_of_shards = await asyncio.gather(*(figures_of_shard(call, shard) for shard in shards))
    figures = Figures()
    links: dict[str, Object] = {}
    for shard, shard_figures in zip(shards, figures_of_shards, strict=True):
        figures.add(shard_figures)
        celery_queues = shard_figures.celery_queues()
        for record in shard_figures.records:
            link = link_to(to_bytes(record.queue))
            links[record.queue] = link | {"shard": shard, "celery": record.queue in celery_queues}
    return figures, links


def _found(call: Call, rows: list[Object]) -> list[Object]:
    """Return the rows that contain the request's search text."""
    if not call.given.get("find"):
        return rows
    search = SearchText(as_text(call.given["find"]))

    def matches(row: Object) -> bool:
        return any(search.is_in(to_bytes(str(row.get(column, "")))) for column in _SEARCHED)

    return list(filter(matches, rows))


# --- tasks


async def get_tasks(call: Call) -> Response:
    """Return a page of the tasks, the sums of all pools, and the reasons why the figures may be
    incomplete."""
    figures, links = await _all_figures(call)
    order = call.given.get("order", "task")
    key = partial(_task_key, order)
    page, position = page_of(_found(call, _task_rows(figures)), key, call.given.get("after", ""))
    pools = [pool for pool in figures.pools() if pool.state == "running"]
    return answers.document(
        position
        | {
            "tasks": [row | {"queue": links[row["queue"]]} for row in page],
            "queues": list(links.values()),
            "order": order,
            "shards": await shards_in_use(call),
            "pools": len(pools),
            "busy": sum(pool.busy for pool in pools),
            "slots": sum(pool.processes * pool.concurrency for pool in pools),  # jobs at once
            "is_partial": bool(figures.gaps),  # the three sums may be too low
            "missing": taskviews.missing(figures),
        }
    )


def _task_rows(figures: Figures) -> list[Object]:
    """Return the rows of the tasks. If a queue has a silent pool and no running one, the current
    figures of its tasks are None, because nobody reports them."""
    states = {(queue, pool.state) for pool in figures.pools() for queue in pool.queues}
    rows = taskviews.task_rows(figures)
    for row in rows:
        if (row["queue"], "silent") in states and (row["queue"], "running") not in states:
            row.update(running=None, per_minute=None)
    return rows


def _task_key(order: str, row: Object) -> SortKey:
    """Return a task's sort key. Failing tasks and large numbers come first, unknown ones last."""
    by_name = (row["task"].casefold(), row["task"], row["queue"])
    if order == "task":
        return (not row["failing"], *by_name)
    if order == "queue":
        return (row["queue"], *by_name)
    return (row[order] is None, -(row[order] or 0), *by_name)


def _parse_order(text: str) -> str:
    if text not in _ORDERS:
        raise MalformedError(f"expected one of {', '.join(_ORDERS)}, got {text[:50]!a}")
    return text


# --- running jobs


async def get_running_jobs(call: Call) -> Response:
    """Return a page of the running jobs, the longest running first."""
    figures, links = await _all_figures(call)
    rows = taskviews.running_rows(figures)
    key = _order_of_starts(stream_of(call), rows)
    page, position = page_of(_found(call, rows), key, call.given.get("after", ""))
    # The jobs' progress and arguments are optional, so the view does without them on an error.
    with contextlib.suppress(RaftnetError, TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            await perform(call.client, lambda _: taskviews.add_progress(page))
            await perform(call.client, lambda _: taskviews.add_arguments(page))
    busy = sum(record.pool.busy for record in figures.records)
    return answers.document(
        position
        | {
            "running": [row | {"queue": links[row["queue"]]} for row in page],
            "unlisted": max(0, busy - len(rows)),
            "listed_max": RUNNING_MAX,  # by one pool for one queue
        }
    )


def _order_of_starts(stream: Stream, rows: list[Object]) -> Callable[[Object], SortKey]:
    """Note when the jobs in these rows started, and return the function for a row's sort key."""
    now = time.time()
    earlier = _STARTS.get(stream, {})
    starts = {_attempt(row): earlier.get(_attempt(row), now - row["seconds"]) for row in rows}
    _STARTS[stream] = starts
    return lambda row: (starts[_attempt(row)], *_attempt(row))


def _attempt(row: Object) -> _Attempt:
    return row["queue"], row["id"], row["attempt"], row["pool"]


_FIND = Parameter(
    "find", short, "only rows whose task, queue, pool, id or reason contains this text"
)
ROUTES = (
    Route(
        "GET",
        "/page/tasks",
        get_tasks,
        "data for the dashboard",
        {200: "the data"},
        (_FIND, Parameter("order", _parse_order, "column to sort by"), AFTER),
    ),
    Route(
        "GET",
        "/page/running",
        get_running_jobs,
        "data for the dashboard",
        {200: "the data"},
        (_FIND, AFTER),
    ),
)
