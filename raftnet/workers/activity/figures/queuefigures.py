"""QueueFigures: a pool's figures for one queue, and the rules for when they are written.

*Figures* are the statistics that a pool publishes in keys: its running jobs, and the attempts of
each task. Counts are totals, so the next write makes up for one that has failed.
"""

from typing import Any, NamedTuple

from raftnet.client.values.checks import to_bytes
from raftnet.wire.jobs import JOB_QUEUE_BYTES_MAX
from raftnet.wire.surveys import POOL_KEPT_MS
from raftnet.workers.activity.figures.keys import FigureKeys, KeyIds
from raftnet.workers.activity.figures.poolfigures import failing
from raftnet.workers.activity.figures.tally import Failure, Tally

# The time between two writes of a queue. A queue is written when the pool's age is a multiple of
# its interval. Each interval divides IDLE_S, so that the queues share their requests.
CHANGED_S = 2  # its figures have changed
BUSY_S = 6  # it has running jobs, or its totals are very large
RETRY_S = 10  # its last write has failed
IDLE_S = 30  # otherwise

LAST_WRITE_S = 2.0  # how long a pool waits for its last write when it exits
TASKS_MAX = 500  # further tasks of a queue are counted together under one name
RUNNING_MAX = 1_000  # the running jobs that are listed for each queue
_LARGE_BYTES = 64 * 1024  # a queue with larger totals is written only every BUSY_S
_REQUEST_BYTES = 512 * 1024  # a request of this size takes no further queue
_REQUEST_QUEUES = 250  # each has up to two keys


class RunningJob(NamedTuple):
    """A job that is running. `started` is a time of the pool's monotonic clock."""

    id: int
    task: str
    attempt: int
    started: float
    state: str
    task_id: str = ""  # Celery's


def can_have_figures(queue: str) -> bool:
    """Return whether a queue's name is short enough for its keys."""
    return len(to_bytes(queue)) <= JOB_QUEUE_BYTES_MAX


class QueueFigures:
    """A worker pool's running jobs and counts of attempts for one queue.

    `ids` are the pool's own suffixes for the keys that the figures are written to. Jobs that have
    no task, and the tasks beyond TASKS_MAX, are counted under `fallback_name`.
    """

    def __init__(self, queue: str, ids: KeyIds, fallback_name: str) -> None:
        self._encoder = FigureKeys(queue, ids)
        self._fallback_name = fallback_name
        self._tallies: dict[str, Tally] = {}  # by task
        self._running: list[RunningJob] = []
        self._has_changed = True  # since the last write
        self._write_interval_after_change_s = CHANGED_S

    def add(self, task: str, outcome: str, durations_s: list[float], now: float) -> None:
        """Count one attempt with this outcome for each of the durations."""
        self._tally(task, now).add(outcome, durations_s, now)
        self._encoder.add(self._published_name(task), outcome, durations_s, now)
        self._has_changed = True

    def note_failure(self, task: str, failure: Failure, now: float) -> None:
        """Remember why an attempt has failed. The attempt itself is counted by `add`."""
        self._tally(task, now).note_failure(failure, now)

    def note_running(self, jobs: list[RunningJob]) -> None:
        """Replace the list of running jobs."""
        if jobs != self._running:
            self._has_changed = True
        self._running = jobs

    def note_failed_write(self) -> None:
        """Have the figures written again in full, at the interval RETRY_S."""
        self._encoder.note_failed_write()
        self._has_changed = True
        self._write_interval_after_change_s = RETRY_S

    def is_failing(self, task: str, now: float) -> bool:
        """Return whether most of a task's recent attempts have failed."""
        return failing(self._tally(task, now).periods(now)) is not None

    def is_due(self, second: int) -> bool:
        """Return whether to write the figures when the pool is `second` seconds old. The interval
        is shortest if they have changed, and longest if no job is running."""
        if self._has_changed:
            return second % self._write_interval_after_change_s == 0
        if self._running:
            return second % BUSY_S == 0
        return second % IDLE_S == 0

    def take_values(
        self, pool_fields: dict[str, Any], is_last: bool, now: float
    ) -> dict[bytes, bytes]:
        """Return the values to write, by key. They count as written from now on.

        `pool_fields` describes the pool, and `is_last` means that it is exiting.
        """
        # `next_s` tells readers the longest time until the next write.
        if is_last:
            next_s = None
        elif self._running:
            next_s = BUSY_S
        else:
            next_s = IDLE_S
        oldest = sorted(self._running, key=lambda job: job.started)[:RUNNING_MAX]
        fields = pool_fields | {
            "next_s": next_s,
            "busy": len(self._running),
            "running": [self._running_row(job, now) for job in oldest],
        }
        values = self._encoder.values(fields, self._tallies, now)

        self._has_changed = False
        if self._encoder.totals_bytes > _LARGE_BYTES:  # write large figures less often
            self._write_interval_after_change_s = BUSY_S
        else:
            self._write_interval_after_change_s = CHANGED_S
        return values

    def _running_row(self, job: RunningJob, now: float) -> list[Any]:
        """Return a running job as the JSON array that is published."""
        age_s = round(now - job.started, 1)
        row = [job.id, job.task or self._fallback_name, job.attempt, age_s, job.state]
        if job.task_id:
            row.append(job.task_id)
        return row

    def _published_name(self, task: str) -> str:
        """Return the name under which a task is counted: its own, or the fallback name."""
        has_no_room = task not in self._tallies and len(self._tallies) >= TASKS_MAX
        if not task or has_no_room:
            return self._fallback_name
        return task

    def _tally(self, task: str, now: float) -> Tally:
        """Return the Tally of a task, which is created at its first use."""
        name = self._published_name(task)
        if name not in self._tallies:
            self._tallies[name] = Tally(now)
        return self._tallies[name]


class Write(NamedTuple):
    """One request: the operations of a transaction, and the queues whose values they put."""

    queues: list[QueueFigures]
    puts: list[dict[str, Any]]

    def note_failure(self) -> None:
        """Note that this request has failed, so that its queues are written again. Until then,
        readers see that the pool's figures are overdue."""
        for queue in self.queues:
            queue.note_failed_write()


def take_write(
    due: list[QueueFigures], pool_fields: dict[str, Any], is_last: bool, now: float
) -> Write:
    """Remove as many queues from `due` as fit into one request, and return that request. All queues
    must be on one shard.

    `pool_fields` describes the pool, and `is_last` means that it is exiting.
    """
    write = Write([], [])
    size = 0
    while due and size < _REQUEST_BYTES and len(write.queues) < _REQUEST_QUEUES:
        queue = due.pop()
        write.queues.append(queue)
        for key, value in queue.take_values(pool_fields, is_last, now).items():
            write.puts.append({"put": key, "value": value, "ttl": POOL_KEPT_MS / 1000})
            size += len(value)
    return write
