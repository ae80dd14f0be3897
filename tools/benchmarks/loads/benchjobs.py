"""The part of bench.py's worker loads that runs in the workers: one job, for each system.

The processes import this file as the top-level module `benchjobs`, and raftnet from the checkout
that is measured. It therefore uses nothing from `tools`, and only the API of released versions,
except for tasks.
The environment variable BENCH_JOBS holds the settings of the run, as JSON.
"""

import asyncio
import fcntl
import functools
import itertools
import json
import os
from collections.abc import Callable, Iterator
from importlib import import_module
from typing import Any

VARIABLE = "BENCH_JOBS"
QUEUE = "bench"
NUMBER_BYTES = 10  # each body starts with its number
_BATCH_BYTES = 500_000
_RUN = json.loads(os.environ.get(VARIABLE, "{}"))


def bodies(count: int, size: int) -> Iterator[str]:
    """Yield the numbered bodies of the jobs."""
    return (f"{number:0{NUMBER_BYTES}}".ljust(size, "x") for number in range(count))


@functools.cache
def _tally() -> int:
    """Open the file of finished jobs. The benchmark holds its lock until every process has reported
    here, so the time that the processes need to start is not measured."""
    with open(_RUN["ready"], "ab") as ready:
        ready.write(b".")
    tally = os.open(_RUN["tally"], os.O_WRONLY | os.O_APPEND)
    fcntl.flock(tally, fcntl.LOCK_SH)
    return tally


def job(body: str) -> None:
    """Record that the job is done."""
    os.write(_tally(), body[:NUMBER_BYTES].encode())


# --- raftnet


def handle(message: Any) -> None:
    """Run the job in a message."""
    job(message.text)


def _queue(client: str) -> Any:
    return getattr(import_module("raftnet.client"), client)(_RUN["servers"], 60).queue(QUEUE)


def work(**options: int) -> None:
    """Run a worker pool."""
    _queue("Client").work(handle, _RUN["processes"], **options)


def _set_up_task(kind: str) -> tuple[Any, Any]:
    """Return an app and its task. Like the other systems' tasks, `task` stores no result."""
    tasks = import_module("raftnet.tasks").App(QUEUE, _RUN["servers"], 60)
    return tasks, tasks.task(job, **{"keep": 0} if kind == "task" else {})


def fill_tasks(count: int, size: int) -> None:
    """Enqueue the calls of the task."""
    calls = map(_task.bind, bodies(count, size))
    while batch := list(itertools.islice(calls, 1 + _BATCH_BYTES // (size + 100))):
        app.enqueue(batch)


def work_tasks() -> None:
    """Run a worker pool for the app."""
    app.client.work("benchjobs:app", processes=_RUN["processes"])


def consume() -> None:
    """Run one blocking consumer."""
    for message in _queue("Client").consume():
        with message:
            handle(message)


def consume_async() -> None:
    """Run one asyncio consumer."""

    async def loop() -> None:
        async for message in _queue("AsyncClient").consume():
            async with message:
                handle(message)

    asyncio.run(loop())


# --- other task queues


def _set_up_peer(kind: str, url: str) -> tuple[Any, Callable[[str], object]]:
    """Return the system's application object, and its function that enqueues a job."""
    if kind == "celery":
        celery = import_module("celery").Celery(__name__, broker=url)
        celery.conf.update(task_acks_late=True, task_ignore_result=True)
        return celery, celery.task(job).delay
    if kind == "dramatiq":
        broker = import_module("dramatiq.brokers.redis").RedisBroker(url=url)
        dramatiq = import_module("dramatiq")
        dramatiq.set_broker(broker)
        return broker, dramatiq.actor(job).send
    huey = import_module("huey").RedisHuey(url=url, results=False)
    return huey, huey.task()(job)


def fill(count: int, size: int) -> None:
    """Enqueue the jobs of another task queue."""
    for body in bodies(count, size):
        _send(body)


if "redis" in _RUN:
    app, _send = _set_up_peer(_RUN["kind"], _RUN["redis"])
elif _RUN.get("kind", "").startswith("task"):
    app, _task = _set_up_task(_RUN["kind"])
