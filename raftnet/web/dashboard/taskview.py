"""The data and route for the view of one task: its recent failures, from the pools' figures."""

import time

from raftnet.report.jsonforms import Object
from raftnet.web.api import answers
from raftnet.web.api.call import Call
from raftnet.web.api.routes import Parameter
from raftnet.web.dashboard.routing import page_route
from raftnet.web.dashboard.tasks import figures_of_shard
from raftnet.web.http.messages import Response
from raftnet.workers.activity.figures.poolfigures import TaskFigures, failing


async def get_task(call: Call) -> Response:
    """Return whether a task of the queue is failing, and the reasons of its recent failures."""
    queue = call.queue.name
    figures = await figures_of_shard(call, call.shard)
    task = figures.tasks().get((queue, call.given.get("name", "")), TaskFigures())
    period = failing(task.periods)
    return answers.document(
        {
            "celery": queue in figures.celery_queues(),
            "failing": period and period._asdict(),
            "reasons": _reason_rows(task),
            "missing": figures.gaps,
        }
    )


def _reason_rows(task: TaskFigures) -> list[Object]:
    """Return a row for each of the commonest reasons of each pool, the latest first."""
    latest: dict[str, float] = {}
    for age_s, _, text in sorted(task.reasons):
        latest.setdefault(text, time.time() - age_s)
    return [{"text": text, "last": last} for text, last in latest.items()]


ROUTES = (
    page_route("/page/queues/{queue}/task", get_task, Parameter("name", str, "the task's name")),
)
