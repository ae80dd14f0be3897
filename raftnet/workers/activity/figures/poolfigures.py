"""The figures that worker pools publish, as readers see them (stored-formats.md, Figures).

*Figures* are the statistics that a pool writes to a key for each of its queues: its running jobs,
and the attempts of each task. Durations are counted in a histogram, whose *buckets* end at EDGES_S.

Any client may have written such a key, so `decode` checks every type. Times in a value count back
from its write, and a node knows the age of the key, so the clocks of the machines need not agree.
"""

import math
import re
import time
from collections import Counter
from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

from raftnet.input.jsonbounds import parse_json
from raftnet.wire.surveys import POOL_FOLDER
from raftnet.workers.activity.tracebacks import failure_in

OUTCOMES = ("done", "failed", "retry", "waiting", "cancelled", "interrupted")
EDGES_S = [10 ** (step / 20 - 4) for step in range(201)]  # the upper ends of the buckets
_HALF_BUCKET = 10 ** (1 / 40)  # the factor between the middle of a bucket and its upper end
# These two are used instead of a task's name.
UNKNOWN = "(unknown)"
FUNCTION = "(function)"
FAILURES_MIN = 5  # a task counts as failing only after this many failures
# How far `failing` looks back:
WINDOW_S = 30  # once it has seen enough attempts
_LAST_ATTEMPT_AGE_S = 900  # for the newest attempts
_HISTORY_S = 3600  # while it has seen too few attempts
_LATE_S = 10  # a pool whose next write is overdue by more counts as silent


class Period(NamedTuple):
    """The attempts that ended within a few seconds. Unlike the outcome of that name, `failed`
    includes each `raise Retry from error`."""

    age_s: float
    attempts: int
    failed: int


def failing(periods: list[Period]) -> Period | None:
    """Judge whether a task is failing, from its counts of attempts in recent periods.

    A task is failing if more than half of its recent attempts have failed, and there are at least
    FAILURES_MIN failures. The result is then the sum of those periods, with the age of the oldest.
    Otherwise the result is None.

    "Recent" usually means within WINDOW_S. But a task may run rarely, or its jobs may wait in a
    long backoff. So older periods count too, until there are enough attempts to judge.
    """
    oldest_age_s = 0.0
    attempts = 0
    failed = 0
    for period in sorted(periods):  # the newest first
        succeeded = attempts - failed
        have_all_succeeded = attempts > 0 and failed == 0
        # FAILURES_MIN successes are as much evidence as that many failures.
        has_enough_evidence = max(failed, succeeded) >= FAILURES_MIN
        if have_all_succeeded or has_enough_evidence:
            window_s = WINDOW_S
        elif attempts:
            window_s = _HISTORY_S  # some failures, but too few attempts: look far back
        else:
            window_s = _LAST_ATTEMPT_AGE_S  # nothing is counted yet: the newest may be this old
        if period.age_s > window_s:
            break
        oldest_age_s = period.age_s
        attempts += period.attempts
        failed += period.failed
    if failed >= FAILURES_MIN and 2 * failed > attempts:
        return Period(oldest_age_s, attempts, failed)
    return None


def kind_of(reason: str) -> bytes:
    """Return a key that all variants of a failure's reason share.

    If the reason names a file and line, "KeyError: 5 (jobs.py:3)" gives b"KeyError (jobs.py:3)".
    Otherwise each number is replaced, so that "no user 17" gives b"no user 0".
    """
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
    states: list[tuple[str, str]] = field(default_factory=list)  # a reason, and its job's state

    def add(self, other: TaskFigures) -> None:
        """Add another TaskFigures to this one, field by field: counts are summed, and lists
        joined."""
        for name, value in vars(other).items():
            vars(self)[name] += value

    def quantile_s(self, share: float) -> float | None:
        """Return a quantile of the recent durations, such as the median for a `share` of 0.5.

        The result is the middle of the quantile's bucket, and so within 6 % of the true value. It
        is None if there are no recent attempts.
        """
        rank = math.ceil(share * self.recent.total())
        attempts = 0
        for bucket in sorted(self.recent):
            attempts += self.recent[bucket]
            if attempts >= rank:
                middle_s = EDGES_S[bucket] / _HALF_BUCKET  # the buckets are on a logarithmic scale
                return float(f"{middle_s:.3g}")  # three significant digits
        return None

    @property
    def reason(self) -> str:
        """The commonest reason for failure, or "" if there is none.

        Only failures in the WINDOW_S seconds up to the newest one count. Variants of a text, such
        as "no user 17" and "no user 42", are one *kind*, for which the newest text is returned.
        """
        if not self.reasons:
            return ""
        newest_first = sorted(self.reasons)  # each is (age_s, count, text)
        newest_age_s, _, _ = newest_first[0]
        counts: Counter[bytes] = Counter()  # by kind of reason
        examples: dict[bytes, str] = {}
        for age_s, count, text in newest_first:
            if age_s <= newest_age_s + WINDOW_S:
                kind = kind_of(text)
                counts[kind] += count
                examples.setdefault(kind, text)
        commonest_kind, _ = counts.most_common(1)[0]
        return examples[commonest_kind]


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
    name, such as celery@host. `age_s` is the time since its newest report."""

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
    age_s: float = 0.0


class Record(NamedTuple):
    """The figures of one pool for one queue."""

    queue: str
    pool: PoolInfo
    tasks: dict[str, TaskFigures]


@dataclass
class Figures:
    """The records of some queues. `consumers` has the names of all that hold or await a message,
    and `gaps` says in sentences what could not be read. Their ages count back from the Unix time
    `read_at`."""

    records: list[Record] = field(default_factory=list)
    consumers: set[str] = field(default_factory=set)
    gaps: list[str] = field(default_factory=list)
    read_at: float = field(default_factory=time.time, compare=False)

    def add(self, other: Figures) -> None:
        """Merge the figures of another shard into these, without duplicates."""
        # A queue that is moving may be reported by two shards.
        seen = {(record.queue, record.pool.id) for record in self.records}
        self.records += [
            record for record in other.records if (record.queue, record.pool.id) not in seen
        ]
        self.consumers |= other.consumers
        self.gaps += [gap for gap in other.gaps if gap not in self.gaps]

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
        """Return each pool once, with the queues and running jobs of all its records, sorted by
        name."""
        pools: dict[str, PoolInfo] = {}  # by id
        # There is one record for each pool and queue, and their states can differ. A pool gets the
        # alphabetically first: "exited", then "running", then "silent" (its write is overdue).
        records = sorted(self.records, key=lambda record: (record.pool.state, record.queue))
        for record in records:
            if record.pool.id not in pools:
                pools[record.pool.id] = replace(record.pool, queues=[], busy=0, running=[])
            pool = pools[record.pool.id]
            pool.queues.append(record.queue)
            pool.age_s = min(pool.age_s, record.pool.age_s)
            pool.busy += record.pool.busy
            pool.running += record.pool.running
        # An idle queue is written seldom, so its record may still seem current. It does not count
        # unless it is clearly newer than the overdue record.
        for record in records:
            pool = pools[record.pool.id]
            is_newest = record.pool.age_s - pool.age_s < _LATE_S
            if pool.state == "running" and record.pool.state == "silent" and is_newest:
                pools[pool.id] = replace(pool, state="silent", busy=0, running=[])
        return sorted(pools.values(), key=lambda pool: (pool.name, pool.started))


def decode(key: bytes, value: bytes, age_s: float) -> Record | None:
    """Return the record in a pool's key, which was written `age_s` ago. Returns None if the value
    is not one that a pool writes."""
    queue_name, _, pool_id = key.rpartition(POOL_FOLDER)
    queue = queue_name.decode(errors="surrogateescape")
    try:
        fields = parse_json(value)
        pool = _decode_pool(fields, queue, pool_id.decode(), age_s)
        tasks = {
            _text(task): _decode_task(task_fields, age_s)
            for task, task_fields in fields["tasks"].items()
        }
    except ValueError, LookupError, TypeError, AttributeError:
        return None
    return Record(queue, pool, tasks)


def _decode_pool(fields: dict[str, Any], queue: str, pool_id: str, age_s: float) -> PoolInfo:
    """Return the pool that a JSON object describes, which was written `age_s` ago.

    A pool whose next write is overdue is "silent". Running jobs are listed only if the pool is
    "running".
    """
    next_write_s = fields["next_s"]  # the longest time until the next write; None in the last
    if next_write_s is None:
        state = "exited"
    elif age_s > _number(next_write_s) + _LATE_S:
        state = "silent"
    else:
        state = "running"

    running = []
    for job_id, task, attempt, seconds, job_state, *optional in fields["running"]:
        if state != "running":
            continue
        task_id = ""
        if optional:  # only a Celery worker appends this
            task_id = _text(optional[0])
        job = ActiveJob(
            queue=queue,
            id=_unsigned_int(job_id),
            task=_text(task),
            attempt=_unsigned_int(attempt),
            seconds=round(_number(seconds) + age_s, 1),
            state=_text(job_state),
            task_id=task_id,
        )
        running.append(job)
    busy = 0
    if running:
        busy = _unsigned_int(fields["busy"])

    return PoolInfo(
        name=_text(fields["name"]),
        id=pool_id,
        queues=[queue],
        processes=_unsigned_int(fields["processes"]),
        concurrency=_unsigned_int(fields["concurrency"]),
        started=_number(fields["started"]),
        state=state,
        busy=busy,
        running=running,
        celery=_text(fields.get("celery", "")),
        age_s=round(age_s, 1),
    )


def _decode_task(fields: dict[str, Any], age_s: float) -> TaskFigures:
    """Return the figures in a task's JSON object. The key's `age_s` is added to every age."""
    outcomes = {name: _unsigned_int(fields["outcomes"].get(name, 0)) for name in OUTCOMES}
    periods = [
        Period(_number(age) + age_s, _unsigned_int(attempts), _unsigned_int(failed))
        for age, attempts, failed in fields["periods"]
    ]
    reasons = [
        (_number(age) + age_s, _unsigned_int(count), _text(text))
        for age, count, text in fields["reasons"]
    ]
    return TaskFigures(
        outcomes=Counter(outcomes),
        total_s=_number(fields["total_s"]),
        durations=_decode_histogram(fields["durations"]),  # of all attempts
        recent=_decode_histogram(fields["recent"]),  # the durations of the recent attempts
        periods=periods,
        reasons=reasons,
        blocks_ticks=bool(fields["blocks_ticks"]),  # whether a failed job holds up a schedule
        failed_ids=[_unsigned_int(job_id) for job_id in fields.get("failed_ids", ())],
        states=[
            (text, _text(state)) for (_, _, text), state in zip(reasons, fields.get("states", ()))
        ],
    )


def _decode_histogram(pairs: list[list[int]]) -> Counter[int]:
    """Return the counts in a list of [bucket, count]. A bucket beyond the last becomes the last."""
    last_bucket = len(EDGES_S) - 1
    return Counter(
        {min(_unsigned_int(bucket), last_bucket): _unsigned_int(count) for bucket, count in pairs}
    )


def _number(value: float) -> float:
    """Return a stored number. Raises ValueError if it is out of range, or TypeError."""
    if not 0 <= value < 2**64:
        raise ValueError(value)
    return +value  # the plus turns a bool into an int


def _unsigned_int(value: float) -> int:
    return int(_number(value))


def _text(value: str) -> str:
    """Return the first 255 characters of a stored text, with escapes for those that UTF-8 cannot
    encode."""
    return value[:255].encode(errors="backslashreplace").decode()
