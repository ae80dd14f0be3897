"""The figures that worker pools publish, as readers see them (docs/internals/details.md, Figures).

Any client may have written such a key, so `decode` checks every type. Times in a value count back
from its write, and a node knows the age of the key, so the clocks of the machines need not agree.
"""

import json
import math
import re
from collections import Counter
from dataclasses import dataclass, field, replace
from itertools import accumulate
from typing import Any, NamedTuple

from raftnet.client.values.tracebacks import failure_in
from raftnet.wire.surveys import POOL_FOLDER

OUTCOMES = ("done", "failed", "retry", "waiting", "cancelled", "interrupted")
EDGES_S = [10 ** (step / 20 - 4) for step in range(201)]  # the upper ends of the buckets
UNKNOWN, FUNCTION = "(unknown)", "(function)"  # in the place of a task's name
FAILURES_MIN = 5
WINDOW_S, _QUIET_S, _HISTORY_S = 30, 900, 3600
_LATE_S = 10  # a pool whose next write is overdue by more counts as silent


class Period(NamedTuple):
    """The attempts that ended within a few seconds. Unlike the outcome of that name, `failed`
    includes each `raise Retry from error`."""

    age_s: float
    attempts: int
    failed: int


def failing(periods: list[Period]) -> Period | None:
    """Return the sum of the recent periods if most of their attempts have failed. The window grows
    into the past for a task that runs rarely, or whose jobs wait in a long backoff."""
    span_s, attempts, failed = 0.0, 0, 0
    for period in sorted(periods):
        is_decided = max(failed, attempts - failed) >= FAILURES_MIN or attempts and not failed
        if period.age_s > (WINDOW_S if is_decided else _HISTORY_S if attempts else _QUIET_S):
            break
        span_s, attempts, failed = period.age_s, attempts + period.attempts, failed + period.failed
    is_failing = failed >= FAILURES_MIN and 2 * failed > attempts
    return Period(span_s, attempts, failed) if is_failing else None


def kind_of(reason: str) -> bytes:
    """Return a key that the variants of a reason share."""
    data = reason.encode(errors="replace")
    return failure_in(data) or re.sub(rb"\d+", b"0", data)


@dataclass
class TaskFigures:
    """The attempts of one task. `durations` counts all of them by bucket, and `recent` those of
    the task's last active hour. `reasons` has recent failures, each with its age and count."""

    outcomes: Counter[str] = field(default_factory=Counter)
    total_s: float = 0.0
    durations: Counter[int] = field(default_factory=Counter)
    recent: Counter[int] = field(default_factory=Counter)
    periods: list[Period] = field(default_factory=list)
    reasons: list[tuple[float, int, str]] = field(default_factory=list)
    blocks_ticks: bool = False  # its last failed job holds up a schedule
    failed_ids: list[int] = field(default_factory=list)  # of each pool's latest failures

    def add(self, other: "TaskFigures") -> None:
        for name, value in vars(other).items():
            vars(self)[name] += value

    def quantile_s(self, share: float) -> float | None:
        """Return the middle of the bucket with this quantile, which is within 6 % of it."""
        buckets, rank = sorted(self.recent), math.ceil(share * self.recent.total())
        return next(
            (
                float(f"{EDGES_S[bucket] / 10 ** (1 / 40):.3g}")
                for bucket, count in zip(buckets, accumulate(map(self.recent.__getitem__, buckets)))
                if count >= rank
            ),
            None,
        )

    @property
    def reason(self) -> str:
        """An example of the commonest reason among the latest failures, or ""."""
        newest_first, counts, examples = sorted(self.reasons), Counter[bytes](), dict[bytes, str]()
        for age_s, count, text in newest_first:
            if age_s <= newest_first[0][0] + WINDOW_S:
                counts[kind := kind_of(text)] += count
                examples.setdefault(kind, text)
        return examples[counts.most_common(1)[0][0]] if counts else ""


@dataclass(frozen=True)
class ActiveJob:
    """A job that a worker has been running for `seconds`. Its `state` is "running", "stopping", or
    "lost" if the pool no longer has its lease, as after a purge. Only a task of Celery has a
    `task_id`."""

    queue: str
    id: int
    task: str
    attempt: int
    seconds: float
    state: str
    task_id: str = ""


@dataclass
class PoolInfo:
    """A worker pool. `name` is host:pid, and `started` a Unix time. Its `state` is "running",
    "exited", or "silent" if it was killed or cannot write. `busy` counts the running jobs, of which
    `running` lists up to 1,000 for each queue. If the pool is a Celery worker, `celery` is its node
    name, such as celery@host."""

    name: str
    id: str
    queues: list[str]
    processes: int
    concurrency: int
    started: float
    state: str
    busy: int
    running: list[ActiveJob]
    celery: str = ""


class Record(NamedTuple):
    """The figures of one pool for one queue."""

    queue: str
    pool: PoolInfo
    tasks: dict[str, TaskFigures]


@dataclass
class Figures:
    """The records of some queues. `consumers` has the names of all that hold or await a message,
    and `gaps` says in sentences what could not be read."""

    records: list[Record] = field(default_factory=list)
    consumers: set[str] = field(default_factory=set)
    gaps: list[str] = field(default_factory=list)

    def add(self, other: "Figures") -> None:
        known = {(each.queue, each.pool.id) for each in self.records}  # a queue may be moving
        self.records += [each for each in other.records if (each.queue, each.pool.id) not in known]
        self.consumers |= other.consumers
        self.gaps += [each for each in other.gaps if each not in self.gaps]

    def tasks(self) -> dict[tuple[str, str], TaskFigures]:
        """Return the sums over all pools, by queue and task."""
        sums: dict[tuple[str, str], TaskFigures] = {}
        for record in self.records:
            for task, figures in record.tasks.items():
                sums.setdefault((record.queue, task), TaskFigures()).add(figures)
        return sums

    def celery_queues(self) -> set[str]:
        """Return the queues that Celery workers serve."""
        return {record.queue for record in self.records if record.pool.celery}

    def pools(self) -> list[PoolInfo]:
        """Return each pool once, with all of its queues."""
        found: dict[str, PoolInfo] = {}
        for queue, part, _ in sorted(self.records, key=lambda each: (each.pool.state, each.queue)):
            pool = found.setdefault(part.id, replace(part, queues=[], busy=0, running=[]))
            pool.queues.append(queue)
            pool.busy += part.busy
            pool.running += part.running
        return sorted(found.values(), key=lambda pool: (pool.name, pool.started))


def decode(key: bytes, value: bytes, age_s: float) -> Record | None:
    """Return the record in a key of this age, or None if no pool has written that value."""
    name, _, pool_id = key.rpartition(POOL_FOLDER)
    queue = name.decode(errors="surrogateescape")
    try:
        found = json.loads(value)
        state = (
            "exited"
            if found["next_s"] is None
            else "silent"
            if age_s > _number(found["next_s"]) + _LATE_S
            else "running"
        )
        running = [
            ActiveJob(
                queue,
                _count(id),
                _text(task),
                _count(attempt),
                round(_number(seconds) + age_s, 1),
                _text(its_state),
                _text(more[0]) if more else "",
            )
            for id, task, attempt, seconds, its_state, *more in found["running"]
            if state == "running"
        ]
        return Record(
            queue,
            PoolInfo(
                _text(found["name"]),
                pool_id.decode(),
                [queue],
                _count(found["processes"]),
                _count(found["concurrency"]),
                _number(found["started"]),
                state,
                _count(found["busy"]) if running else 0,
                running,
                _text(found.get("celery", "")),
            ),
            {_text(task): _decode_task(each, age_s) for task, each in found["tasks"].items()},
        )
    except (ValueError, LookupError, TypeError, AttributeError, RecursionError):
        return None


def _decode_task(found: dict[str, Any], age_s: float) -> TaskFigures:
    durations, recent = (
        Counter(
            {min(_count(bucket), len(EDGES_S) - 1): _count(count) for bucket, count in found[name]}
        )
        for name in ("durations", "recent")
    )
    return TaskFigures(
        Counter({name: _count(found["outcomes"].get(name, 0)) for name in OUTCOMES}),
        _number(found["total_s"]),
        durations,
        recent,
        [
            Period(_number(age) + age_s, _count(attempts), _count(failed))
            for age, attempts, failed in found["periods"]
        ],
        [
            (_number(age) + age_s, _count(count), _text(text))
            for age, count, text in found["reasons"]
        ],
        bool(found["blocks_ticks"]),
        [_count(id) for id in found.get("failed_ids", ())],
    )


def _number(value: float) -> float:
    if not 0 <= value < 2**64:
        raise ValueError(value)
    return +value  # not a bool


def _count(value: float) -> int:
    return int(_number(value))


def _text(value: str) -> str:
    return value[:255].encode(errors="backslashreplace").decode()
