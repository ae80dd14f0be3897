"""The data and route for the Tasks view: the figures and running jobs of all shards.

*Figures* are the statistics that worker pools publish about their tasks. Their `gaps` are sentences
that say what could not be read. A *shard* is one cluster of a sharded store, and has its own
`service`. A service's `Stream` polls that cluster for all dashboards, and `stream.report` is its
newest poll. `call` is the HTTP request.
"""

import asyncio
import contextlib

from raftnet.client.calls.surveys import gap
from raftnet.client.running import perform
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.poolfigures import Figures
from raftnet.errors import RaftnetError
from raftnet.report import taskviews
from raftnet.report.jsonforms import Object, printable
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter, Route
from raftnet.web.http.messages import Problem, Response
from raftnet.web.page.queues import link_to
from raftnet.web.page.routing import shards_in_use

_RUNNING_SHOWN = 100  # the running jobs that the view shows at a time
_WAIT_S = 3.0  # the wait for one shard, so that it does not hold up the others


async def _figures(call: Call, shard: int) -> Figures:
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
            return await service.observer.figures(await stream.leader(), _WAIT_S)
    except Problem, TimeoutError:
        return Figures(gaps=[gap(shard, "no leader answers")])


async def get_tasks(call: Call) -> Response:
    """Return the tasks, the longest running jobs, and the reasons why the figures may be
    incomplete."""
    shards = await shards_in_use(call)
    figures_of_shards = await asyncio.gather(*(_figures(call, shard) for shard in shards))

    figures = Figures()
    links: dict[str, Object] = {}  # the hyperlink to each queue's view, by queue
    for shard, shard_figures in zip(shards, figures_of_shards):
        figures.add(shard_figures)
        celery_queues = shard_figures.celery_queues()
        for record in shard_figures.records:
            link = link_to(to_bytes(record.queue))
            links[record.queue] = link | {"shard": shard, "celery": record.queue in celery_queues}

    find = call.given.get("find", "").casefold()
    tasks = [row for row in taskviews.task_rows(figures) if _matches(row, find)]
    running = [row for row in taskviews.running_rows(figures) if _matches(row, find)]
    shown = running[:_RUNNING_SHOWN]
    # The jobs' progress and arguments are optional, so the view does without them on an error.
    with contextlib.suppress(RaftnetError, TimeoutError):
        async with asyncio.timeout(_WAIT_S):
            await perform(call.client, lambda _: taskviews.add_progress(shown))
            await perform(call.client, lambda _: taskviews.add_arguments(shown))
    pools = [pool for pool in figures.pools() if pool.state == "running"]
    return answers.document(
        {
            "tasks": [row | {"queue": links[row["queue"]]} for row in tasks],
            "running": [row | {"queue": links[row["queue"]]} for row in shown],
            "more": len(running) - len(shown),
            "queues": list(links.values()),
            "pools": len(pools),
            "busy": sum(pool.busy for pool in pools),
            "slots": sum(pool.processes * pool.concurrency for pool in pools),  # jobs at once
            "missing": taskviews.missing(figures),
        }
    )


def _matches(row: Object, find: str) -> bool:
    """Return whether a row's queue, task or id contains the case-folded text `find`."""
    for column in ("queue", "task", "id", "task_id"):
        text = printable(to_bytes(str(row.get(column, ""))))
        if find in text.casefold():
            return True
    return False


ROUTES = (
    Route(
        "GET",
        "/page/tasks",
        get_tasks,
        "data for the dashboard",
        {200: "the data"},
        (Parameter("find", str, "only rows whose task, queue or id contains this text"),),
    ),
)
