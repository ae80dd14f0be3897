"""The figures of tasks as rows and findings, for `tasks`, `why` and the dashboard."""

import contextlib
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.calls import messages
from raftnet.client.calls.jobdetails import progress_of
from raftnet.client.calls.steps import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.client.values.poolfigures import (
    FUNCTION,
    OUTCOMES,
    UNKNOWN,
    WINDOW_S,
    Figures,
    Period,
    TaskFigures,
    failing,
)
from raftnet.errors import RefusedError
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.failureadvice import failure_advice
from raftnet.report.jsonforms import Object
from raftnet.report.kinds import FAILING
from raftnet.report.queuefindings import counted, shown, shown_name
from raftnet.report.statusview import duration
from raftnet.report.storedcalls import CALL_BYTES, stored_call
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys

_NAMED_MAX = 5
_PREFETCHED = 100  # leased messages to list in each queue, beyond the number of running jobs
_PAGES_MAX = 5  # requests for the leased messages of one queue
_LOOKUPS_MAX = 20  # requests for single messages that these listings have missed


def task_rows(figures: Figures) -> list[Object]:
    """Return a row for each task, in the order of queue and name."""
    running = Counter(
        (job.queue, job.task) for each in figures.records for job in each.pool.running
    )
    tasks = {key: TaskFigures() for key in running} | figures.tasks()
    return [
        {
            "queue": queue,
            "task": task,
            "running": running[queue, task],
            "per_minute": sum(period.attempts for period in each.periods if period.age_s <= 60),
            **{name: each.outcomes[name] for name in OUTCOMES},
            "median_s": each.quantile_s(0.5),
            "p95_s": each.quantile_s(0.95),
            "failing": bool(failing(each.periods)),
            "reason": each.reason,
        }
        for (queue, task), each in sorted(tasks.items())
    ]


def running_rows(figures: Figures) -> list[Object]:
    """Return a row for each running job, the longest running first."""
    return sorted(
        (
            vars(job)
            | {
                "pool": each.pool.name,
                "celery": each.pool.celery,
                "progress": None,
                "arguments": None,
            }
            for each in figures.records
            for job in each.pool.running
        ),
        key=lambda row: (-row["seconds"], row["id"]),
    )


def add_progress(rows: list[Object]) -> Steps[None]:
    """Fill in the newest report of each running job."""
    jobs = [JobKeys(row["queue"], row["id"]) for row in rows]
    found = yield from progress_of(jobs)
    for row, job in zip(rows, jobs, strict=True):
        row["progress"] = found.get(job)


def add_arguments(rows: list[Object]) -> Steps[None]:
    """Fill in the arguments of each running job from its message. They stay None if the message is
    gone, or is not found within the limits on requests."""

    def fill_in(queue: str, found: list[Listed]) -> None:
        previews = {message.id: message.message for message in found}
        for row in rows:
            if row["queue"] == queue and row["id"] in previews:
                row["arguments"] = stored_call(previews[row["id"]]).arguments

    for queue, running in Counter(row["queue"] for row in rows).items():
        fill_in(queue, (yield from _leased(queue, running + _PREFETCHED)))
    missed = [row for row in rows if row["arguments"] is None]
    for row in missed[:_LOOKUPS_MAX]:
        fill_in(row["queue"], (yield from _leased(row["queue"], 1, row["id"])))


def _leased(queue: str, limit: int, id: int | None = None) -> Steps[list[Listed]]:
    """Return previews of a queue's leased messages, or none if the nodes cannot list them."""
    with contextlib.suppress(RefusedError):
        _, page = yield from messages.listing(
            to_bytes(queue),
            limit,
            local=None,
            state="leased",
            id=id,
            find=None,
            after=None,
            preview=CALL_BYTES,
            requests_max=_PAGES_MAX,
        )
        return list(page)
    return []


def missing(figures: Figures) -> list[str]:
    """Return a sentence for each reason why the figures may be incomplete."""
    pools, texts = figures.pools(), list(figures.gaps)
    if silent := [pool.name for pool in pools if pool.state == "silent"]:
        texts.append(
            f"the latest figures of {_named(silent, 'pool')} are missing: a pool stops "
            "reporting if it is killed, or cannot write to the cluster"
        )
    if others := sorted(figures.consumers - {pool.name for pool in pools}):
        texts.append(
            f"there are no figures for {_named(others, 'consumer')}: they come only from "
            "pools that run an app with raftnet 0.2.0 or later, and from Celery workers "
            "with 0.4.0 or later"
        )
    return texts


def _named(names: list[str], noun: str) -> str:
    some = [shown_name(to_bytes(name)) for name in names[:3]] + ["..."] * (len(names) > 3)
    return f"{counted(len(names), noun)} ({', '.join(some)})"


class Failure(NamedTuple):
    """A task, or without `task` a whole queue, in which most recent attempts have failed."""

    queue: bytes
    task: str
    period: Period
    figures: TaskFigures

    def subject(self, length_max: int = 80) -> str:
        task = self.task and f"task {shown_name(to_bytes(self.task), length_max)} in "
        return f"{task}queue {shown_name(self.queue, length_max)}"

    @property
    def facts(self) -> str:
        span_s, attempts, failed = self.period
        return (
            f"{failed:,} of {attempts:,} attempts failed in the last "
            f"{duration(1000 * round(max(span_s, WINDOW_S)))}, most often with "
            f'"{shown(to_bytes(self.figures.reason), 255)}"'
            + "; the later ticks of a schedule wait for a failing job"
            * bool(self.figures.blocks_ticks)
        )


def failures(figures: Figures | None) -> list[Failure]:
    """Return the worst failures. A queue takes the place of its tasks if several of them fail."""
    queues: dict[bytes, TaskFigures] = {}
    found: dict[bytes, list[Failure]] = {}
    for (name, task), each in figures.tasks().items() if figures else ():
        period = failing(each.periods)
        each.blocks_ticks = bool(each.blocks_ticks and period)
        queues.setdefault(queue := to_bytes(name), TaskFigures()).add(each)
        if period:
            found.setdefault(queue, []).append(Failure(queue, task, period, each))
    for queue, each in queues.items():
        own = found.get(queue, [])
        if (len(own) != 1 or own[0].task in (FUNCTION, UNKNOWN)) and (
            period := failing(each.periods)
        ):
            found[queue] = [Failure(queue, "", period, each)]
    return sorted(
        (each for some in found.values() for each in some),
        key=lambda each: (-each.period.failed, each[:2]),
    )[:_NAMED_MAX]


def failing_jobs(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Report the failures as notes, because the cluster itself works."""
    figures = now.look.figures or Figures()
    for each in failures(figures):
        yield Finding(
            FAILING,
            f"{each.subject()} is failing: {each.facts}",
            failure_advice(figures, each.queue),
            wrong=False,
        )
