"""The figures of tasks as rows and findings, for `tasks`, `why` and the dashboard.

*Figures* are the statistics that worker pools publish: one record for each pool and queue, with the
outcomes and durations of its tasks, and the jobs that are running.

A task's `periods` count its attempts and failures, each for a few seconds. `failing(periods)`
returns the sum of the recent ones if most of their attempts have failed, or else None. A function
that returns `Steps` is a generator: it yields each request to the cluster, and receives the reply.
"""

import contextlib
from collections import Counter
from collections.abc import Iterator
from typing import NamedTuple

from raftnet.client.calls import messages
from raftnet.client.calls.operation import Steps
from raftnet.client.values.checks import to_bytes
from raftnet.errors import RefusedError
from raftnet.report.clusterview import ClusterView, Finding
from raftnet.report.failureadvice import failure_advice
from raftnet.report.findings.kinds import FAILING
from raftnet.report.jsonforms import Object
from raftnet.report.statusview import duration
from raftnet.report.storedcalls import CALL_BYTES, stored_call
from raftnet.report.words import counted, shown, shown_name
from raftnet.wire.listings import Listed
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.activity.figures.poolfigures import (
    FUNCTION,
    OUTCOMES,
    UNKNOWN,
    WINDOW_S,
    Figures,
    Period,
    TaskFigures,
    failing,
)
from raftnet.workers.activity.jobdetails import progress_of

_FAILURES_MAX = 5  # the most failures that are reported
_PREFETCHED = 100  # leased messages to list in each queue, beyond the number of running jobs
_PAGES_MAX = 5  # requests for the leased messages of one queue
_LOOKUPS_MAX = 20  # requests for single messages that these listings have missed


def task_rows(figures: Figures) -> list[Object]:
    """Return a row for each task, in the order of queue and name."""
    running: Counter[tuple[str, str]] = Counter()  # by queue and task
    for record in figures.records:
        running.update((job.queue, job.task) for job in record.pool.running)
    # A running task gets a row even if it has no figures yet.
    tasks = {key: TaskFigures() for key in running} | figures.tasks()

    rows = []
    for (queue, name), task in sorted(tasks.items()):
        rows.append(
            {
                "queue": queue,
                "task": name,
                "running": running[queue, name],
                "per_minute": sum(period.attempts for period in task.periods if period.age_s <= 60),
                **{outcome: task.outcomes[outcome] for outcome in OUTCOMES},
                "median_s": task.quantile_s(0.5),
                "p95_s": task.quantile_s(0.95),
                "failing": bool(failing(task.periods)),
                "reason": task.reason,
            }
        )
    return rows


def running_rows(figures: Figures) -> list[Object]:
    """Return a row for each running job, the longest running first. `progress` and `arguments` are
    None until `add_progress` and `add_arguments` fill them in."""
    rows = []
    for record in figures.records:
        pool = record.pool
        extra = {"pool": pool.name, "celery": pool.celery, "progress": None, "arguments": None}
        for job in pool.running:
            rows.append(vars(job) | extra)
    return sorted(rows, key=lambda row: (-row["seconds"], row["id"]))


def add_progress(rows: list[Object]) -> Steps[None]:
    """Fill in the newest progress report of each running job."""
    jobs = [JobKeys(row["queue"], row["id"]) for row in rows]
    progress = yield from progress_of(jobs)
    for row, job in zip(rows, jobs, strict=True):
        row["progress"] = progress.get(job)


def add_arguments(rows: list[Object]) -> Steps[None]:
    """Fill in the arguments of each running job from its message. They stay None if the message is
    gone, or is not found within the limits on requests."""

    def fill_in(queue: str, leased: list[Listed]) -> None:
        previews = {message.id: message.message for message in leased}
        for row in rows:
            if row["queue"] == queue and row["id"] in previews:
                row["arguments"] = stored_call(previews[row["id"]]).arguments

    # List each queue's leased messages, and then look up by id the jobs that those listings missed.
    running_counts = Counter(row["queue"] for row in rows)
    for queue, running in running_counts.items():
        # A pool may have leased jobs that it has not started yet, so list some more.
        leased = yield from _leased(queue, running + _PREFETCHED)
        fill_in(queue, leased)
    missed = [row for row in rows if row["arguments"] is None]
    for row in missed[:_LOOKUPS_MAX]:
        leased = yield from _leased(row["queue"], limit=1, id=row["id"])
        fill_in(row["queue"], leased)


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
            preview=CALL_BYTES,  # enough bytes for most jobs' task name and arguments
            requests_max=_PAGES_MAX,
        )
        return list(page)
    return []


def missing(figures: Figures) -> list[str]:
    """Return a sentence for each reason why the figures may be incomplete."""
    pools = figures.pools()
    texts = list(figures.gaps)  # sentences about the figures that could not be read
    silent = [pool.name for pool in pools if pool.state == "silent"]
    if silent:
        texts.append(
            f"the latest figures of {_named(silent, 'pool')} are missing: a pool stops "
            "reporting if it is killed, or cannot write to the cluster"
        )
    others = sorted(figures.consumers - {pool.name for pool in pools})
    if others:
        texts.append(
            f"there are no figures for {_named(others, 'consumer')}: they come only from "
            "pools that run an app, and from Celery workers"
        )
    return texts


def _named(names: list[str], noun: str) -> str:
    """Return a count with the first three names, such as "4 pools (a, b, c, ...)"."""
    examples = [shown_name(to_bytes(name)) for name in names[:3]]
    if len(names) > 3:
        examples.append("...")
    return f"{counted(len(names), noun)} ({', '.join(examples)})"


class Failure(NamedTuple):
    """A task, or without `task` a whole queue, in which most recent attempts have failed."""

    queue: bytes
    task: str
    period: Period
    figures: TaskFigures

    def subject(self, length_max: int = 80) -> str:
        """Return "task NAME in queue NAME" or "queue NAME". Longer names are cut."""
        queue = f"queue {shown_name(self.queue, length_max)}"
        if not self.task:
            return queue
        return f"task {shown_name(to_bytes(self.task), length_max)} in {queue}"

    @property
    def facts(self) -> str:
        """A sentence that says how many attempts have failed, and their most common reason."""
        oldest_age_s, attempts, failed = self.period  # the sum of the recent periods
        span_s = max(oldest_age_s, WINDOW_S)  # `failing` always looks back at least this far
        text = (
            f"{failed:,} of {attempts:,} attempts failed in the last "
            f"{duration(1000 * round(span_s))}, most often with "
            f'"{shown(to_bytes(self.figures.reason), length_max=255)}"'
        )
        if self.figures.blocks_ticks:  # a tick is one due time of a schedule
            text += "; the later ticks of a schedule wait for a failing job"
        return text


def failures(figures: Figures | None) -> list[Failure]:
    """Return up to _FAILURES_MAX failing tasks, those with the most failed attempts first.

    If most attempts of a whole queue fail, one failure for the queue replaces those of its tasks.
    The exception is a queue with just one failing task whose name is known, since that name says
    more."""
    if not figures:
        return []
    queue_totals: dict[bytes, TaskFigures] = {}
    by_queue: dict[bytes, list[Failure]] = {}
    for (queue_name, task_name), task in figures.tasks().items():
        queue = to_bytes(queue_name)
        failing_sum = failing(task.periods)  # None unless the task is failing
        # `blocks_ticks` says that a failed job holds up the later runs of a schedule. Keep the flag
        # only if the task is failing.
        task.blocks_ticks = bool(task.blocks_ticks and failing_sum)
        queue_totals.setdefault(queue, TaskFigures()).add(task)
        if failing_sum:
            by_queue.setdefault(queue, []).append(Failure(queue, task_name, failing_sum, task))

    for queue, total in queue_totals.items():
        failed_tasks = by_queue.get(queue, [])
        # FUNCTION and UNKNOWN are placeholders for a task without a name.
        if len(failed_tasks) == 1 and failed_tasks[0].task not in (FUNCTION, UNKNOWN):
            continue
        failing_sum = failing(total.periods)
        if failing_sum:
            by_queue[queue] = [Failure(queue, task="", period=failing_sum, figures=total)]

    worst: list[Failure] = []
    for queue_failures in by_queue.values():
        worst += queue_failures
    worst.sort(key=lambda failure: (-failure.period.failed, failure.queue, failure.task))
    return worst[:_FAILURES_MAX]


def failing_jobs(now: ClusterView, before: ClusterView | None) -> Iterator[Finding]:
    """Yield a finding of `why` for each task or queue whose jobs are failing. `now` is the polled
    cluster, and `before`, an earlier poll, is not needed here."""
    figures = now.look.figures or Figures()
    for failure in failures(figures):
        yield Finding(
            FAILING,
            f"{failure.subject()} is failing: {failure.facts}",
            failure_advice(figures, failure.queue, failure.task, failure.figures.reason),
            wrong=False,  # only a note, because the cluster itself works
        )
