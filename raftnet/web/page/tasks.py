"""The data and route for the Tasks view: the figures and running jobs of all shards."""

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
from raftnet.web.page.routing import stream_of

_RUNNING_SHOWN = 100
_WAIT_S = 3.0  # for one shard, so that it does not hold up the others


async def _figures(call: Call, shard: int) -> Figures:
    try:
        service = shard and await call.service.shards.get(shard) or call.service
        assert service.page is not None
        async with asyncio.timeout(2 * _WAIT_S):
            return await service.observer.figures(await service.page.leader(), _WAIT_S)
    except (Problem, TimeoutError):
        return Figures(gaps=[gap(shard, "no leader answers")])


async def get_tasks(call: Call) -> Response:
    """Return the tasks, the longest running jobs, and what is missing."""
    if (stream := stream_of(call)).report is None:
        await stream.newest()  # finds out whether the cluster is a shard
    numbers = list(known.in_use()) if (known := call.service.store.map) else [0]
    figures, links = Figures(), dict[str, Object]()
    for shard, part in zip(numbers, await asyncio.gather(*(_figures(call, n) for n in numbers))):
        figures.add(part)
        celery_queues = part.celery_queues()
        links |= {
            each.queue: link_to(to_bytes(each.queue))
            | {"shard": shard, "celery": each.queue in celery_queues}
            for each in part.records
        }
    find = call.given.get("find", "").casefold()
    tasks, running = (
        [
            row
            for row in rows
            if any(
                find in printable(to_bytes(str(row.get(column, "")))).casefold()
                for column in ("queue", "task", "id", "task_id")
            )
        ]
        for rows in (taskviews.task_rows(figures), taskviews.running_rows(figures))
    )
    shown = running[:_RUNNING_SHOWN]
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
            "slots": sum(pool.processes * pool.concurrency for pool in pools),
            "missing": taskviews.missing(figures),
        }
    )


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
