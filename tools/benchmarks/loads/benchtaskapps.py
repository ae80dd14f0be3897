"""The tasks and workflows of benchtasks.py for each system, and the client that times them.

Like benchjobs.py, this is imported as a top-level module, with the settings in BENCH_JOBS. Each
system has a function `send(name, *args)`, which returns a function that waits for the result.
"""

import functools
import json
import os
import signal
import time
from collections.abc import Callable
from importlib import import_module
from pathlib import Path
from typing import Any

Send = Callable[..., Callable[[], Any]]
_RUN = json.loads(os.environ.get("BENCH_JOBS", "{}"))
_POLL = {"polling_interval_sec": 0.01}  # for DBOS, whose default is a second


@functools.cache
def _tally() -> int:
    return os.open(_RUN["tally"], os.O_WRONLY | os.O_APPEND)


def work(ms: int, size: int) -> str:
    """Run one task or step."""
    if ms:
        time.sleep(ms / 1000)
    os.write(_tally(), b".")
    return os.urandom(size // 2).hex()


def _raftnet() -> tuple[Any, Send]:
    tasks = import_module("raftnet.tasks")
    app = tasks.App("bench", _RUN["servers"], 60)

    def steps(count: int, size: int) -> int:
        return len([tasks.step(f"step {n}", work, 0, size) for n in range(count)])

    def fan(count: int) -> int:
        return len(tasks.gather("all", [known["work"].bind(0, 10) for _ in range(count)]))

    known = {each.__name__: app.task(each) for each in (work, steps, fan)}
    return app, lambda name, *args: known[name].enqueue(*args).result


def _celery() -> tuple[Any, Send]:
    celery = import_module("celery")
    app = celery.Celery(__name__, broker=_RUN["url"], backend=_RUN["url"])
    app.conf.update(task_acks_late=True)
    task = app.task(work)

    @app.task
    def length(found: list[str]) -> int:
        return len(found)

    def send(name: str, *args: int) -> Any:
        if name == "steps":
            return celery.chain(*(task.si(0, args[1]) for _ in range(args[0])))().get
        if name == "fan":
            return celery.chord([task.s(0, 10) for _ in range(args[0])])(length.s()).get
        return task.delay(*args).get

    return app, send


def _dramatiq() -> tuple[Any, Send]:
    dramatiq, url = import_module("dramatiq"), _RUN["url"]
    dramatiq.set_broker(broker := import_module("dramatiq.brokers.redis").RedisBroker(url=url))
    broker.add_middleware(
        import_module("dramatiq.results").Results(
            backend=import_module("dramatiq.results.backends").RedisBackend(url=url)
        )
    )
    task = dramatiq.actor(work, store_results=True)
    return broker, lambda _, *args: functools.partial(
        task.send(*args).get_result, block=True, timeout=600_000
    )


def _dbos() -> tuple[Any, Send]:
    dbos = import_module("dbos")
    app, step = dbos.DBOS, dbos.DBOS.step()(work)
    client = functools.cache(lambda: dbos.DBOSClient(system_database_url=_RUN["url"]))

    @app.workflow(name="work")
    def task(ms: int, size: int) -> str:
        return work(ms, size)

    @app.workflow(name="steps")
    def steps(count: int, size: int) -> int:
        return len([step(0, size) for _ in range(count)])

    @app.workflow(name="fan")
    def fan(count: int) -> int:
        queue = app.retrieve_queue("bench")
        handles = [queue.enqueue(task, 0, 10) for _ in range(count)]
        return len([handle.get_result(**_POLL) for handle in handles])

    return app, lambda name, *args: functools.partial(
        client().enqueue({"queue_name": "bench", "workflow_name": name}, *args).get_result, **_POLL
    )


def serve_dbos(threads: int | None, polls_often: bool) -> None:
    """Run a worker process of DBOS."""
    app(
        config={
            "name": "bench",
            "system_database_url": _RUN["url"],
            "enable_otlp": False,
            "executor_id": str(os.getpid()),
        }
    )
    app.launch()
    app.register_queue("bench", worker_concurrency=threads, **_POLL if polls_often else {})
    Path(_RUN["ready"]).write_bytes(b".")
    signal.pause()


def drive(jobs: int, calls: int, job: list[Any], workers: list[int], path: str) -> None:
    """Write the seconds that the jobs take to a file. A backlog is enqueued while the workers are
    stopped, and timed from their first call. A single job is timed from its enqueue."""

    def wait_for(count: int) -> float:
        while os.fstat(_tally()).st_size < count:
            time.sleep(0.005)
        return time.monotonic()

    send("work", 0, 10)()
    os.truncate(_tally(), 0)
    for pid in workers * (jobs > 1):
        os.kill(pid, signal.SIGSTOP)
    began, results = time.monotonic(), [send(*job) for _ in range(jobs)]
    for pid in workers:
        os.kill(pid, signal.SIGCONT)
    began = wait_for(1) if jobs > 1 else began
    wait_for(calls)
    if not all(result() for result in results[-8:]):
        raise RuntimeError("a job has no result")
    Path(path).write_text(str(time.monotonic() - began))


def drive_serially(jobs: int, job: list[Any], path: str) -> None:
    """Write the seconds that the jobs take to a file. Each job waits for the last one's result."""
    send("work", 0, 10)()
    os.truncate(_tally(), 0)
    began = time.monotonic()
    for _ in range(jobs):
        if not send(*job)():
            raise RuntimeError("a job has no result")
    Path(path).write_text(str(time.monotonic() - began))


if _RUN:
    app, send = {"celery": _celery, "dramatiq": _dramatiq, "dbos": _dbos}.get(
        _RUN["system"], _raftnet
    )()
