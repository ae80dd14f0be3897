"""Celery on three nodes, beside Celery on one Redis that syncs each write (speed.md, Celery).

    python -m tests.celery.long_speed [--runs N] [--tasks N] [--concurrency N]

It also compares today's worker, which publishes its figures, with a worker of 0.3.0.

All store results, and use Celery's default settings with a prefork pool. The runs are short and
alternate, because a machine's speed drifts. The worker is suspended while its backlog is published.
"""

import argparse
import contextlib
import os
import signal
import statistics
import tempfile
import time
from typing import NamedTuple

from tests.celery import shop
from tests.celery.project import LIMIT_S, Project, url_of
from tests.celery.redisserver import redis_server
from tests.support import releases, timelimits
from tools.processes import HOST, LocalCluster

ROUND_TRIPS = 150
POLL_S = 0.01
NOTE_BYTES = len("x\n")


class Figures(NamedTuple):
    published_per_s: float  # by one thread
    drained_per_s: float
    round_trip_ms: float  # the median of delay().get()


@contextlib.contextmanager
def on_raftnet():
    with LocalCluster(3) as cluster, Project(url_of(cluster.start())) as project:
        yield project


@contextlib.contextmanager
def on_redis():
    with redis_server("--appendonly", "yes", "--appendfsync", "always") as port:
        url = f"redis://{HOST}:{port}"
        with Project(url, result_backend=url) as project:
            yield project


def measure(project, worker, tasks):
    project.app.set_current()
    times = []
    for number in range(ROUND_TRIPS):
        began = time.monotonic()
        result = shop.add.delay(number, 1).get(LIMIT_S)
        times.append(time.monotonic() - began)
        assert result == number + 1, result

    project.forget_notes()
    os.killpg(worker.pid, signal.SIGSTOP)
    began = time.monotonic()
    for _ in range(tasks):
        shop.note.delay("x")
    published_per_s = tasks / (time.monotonic() - began)

    os.killpg(worker.pid, signal.SIGCONT)
    first_done, first_time = wait_for_tasks(project, 0.1 * tasks)
    last_done, last_time = wait_for_tasks(project, 0.9 * tasks)
    drained_per_s = (last_done - first_done) / (last_time - first_time)
    wait_for_tasks(project, tasks)
    assert len(project.notes()) == tasks, "a task ran twice"
    return Figures(published_per_s, drained_per_s, 1000 * statistics.median(times))


@contextlib.contextmanager
def released_worker():
    """Yield the variables with which a worker runs raftnet 0.3.0."""
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        releases.unpack(releases.VERSION_0_3_0, folder, "tests")
        yield {"PYTHONPATH": folder}


def start_worker(project, concurrency, variables=None):
    worker = project.start_worker("--without-gossip", concurrency=concurrency, variables=variables)
    project.app.set_current()
    shop.add.delay(1, 1).get(LIMIT_S)
    return worker


def wait_for_tasks(project, count):
    """Return the number of tasks that have run, once it is at least `count`, and the time."""
    deadline = time.monotonic() + LIMIT_S
    while project.note_bytes() < count * NOTE_BYTES:
        assert time.monotonic() < deadline, project.log()
        time.sleep(POLL_S)
    return project.note_bytes() / NOTE_BYTES, time.monotonic()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--runs", type=int, default=21)
    parser.add_argument("--tasks", type=int, default=1000)
    parser.add_argument("--concurrency", type=int, default=4)
    arguments = parser.parse_args()

    ours = []
    theirs = []
    released = []
    with (
        on_raftnet() as our_project,
        on_redis() as their_project,
        on_raftnet() as old_project,
        released_worker() as variables,
    ):
        old_worker = start_worker(old_project, arguments.concurrency, variables)
        our_worker = start_worker(our_project, arguments.concurrency)
        their_worker = start_worker(their_project, arguments.concurrency)
        for _ in range(arguments.runs):
            ours.append(measure(our_project, our_worker, arguments.tasks))
            theirs.append(measure(their_project, their_worker, arguments.tasks))
            released.append(measure(old_project, old_worker, arguments.tasks))

    ratios = {}
    for name in Figures._fields:
        our_figures = [getattr(run, name) for run in ours]
        their_figures = [getattr(run, name) for run in theirs]
        pairs = [our / their for our, their in zip(our_figures, their_figures, strict=True)]
        ratios[name] = statistics.median(pairs)
        print(
            f"{name}: raftnet {statistics.median(our_figures):.4g}, "
            f"Redis {statistics.median(their_figures):.4g}, ratio {ratios[name]:.2f} "
            f"({min(pairs):.2f} to {max(pairs):.2f})"
        )
    timelimits.at_least("Celery drains a backlog, beside Redis", ratios["drained_per_s"], 0.9)
    timelimits.at_most("delay().get(), beside Redis", ratios["round_trip_ms"], 1.5)
    shares = [
        our.drained_per_s / old.drained_per_s for our, old in zip(ours, released, strict=True)
    ]
    timelimits.at_least("Celery drains a backlog, beside 0.3.0", statistics.median(shares), 0.95)


if __name__ == "__main__":
    main()
