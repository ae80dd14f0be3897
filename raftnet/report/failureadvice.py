"""The advice of `why` about a failing task. A pause stops every job of a queue, so `why` advises it
only if the queue fails as a whole.

*Figures* are the statistics that worker pools publish about their tasks. A task's `periods` count
its attempts and failures, each for a few seconds. `failing(periods)` is None unless over half
of the recent attempts have failed. `option` is the command-line option that selects the queue.
"""

from raftnet.client.values.checks import to_bytes
from raftnet.client.values.poolfigures import Figures, TaskFigures, failing
from raftnet.input.shellwords import queue_option

_RECENT_S = 900  # a task that has run within this time would be stopped by a pause
_JOBS_MIN = 3  # if fewer jobs have caused the latest failures, their arguments may be bad


def failure_advice(figures: Figures, queue: bytes) -> str:
    """Return what to do about the failures in a queue."""
    option = queue_option(queue) or "-q QUEUE"
    tasks = [task for (name, _), task in figures.tasks().items() if to_bytes(name) == queue]
    if queue in map(to_bytes, figures.celery_queues()):
        return _celery_advice(option, tasks)
    advice = f"Show the jobs with `inspect {option} --state retrying`, and all tasks with `tasks`"
    if _fail_as_a_whole(tasks):
        return f"{advice}. To save their attempts until a fix is deployed, `pause {option}`"
    return f"{advice}. To remove a job that cannot succeed, `cancel {option} ID`"


def _celery_advice(option: str, tasks: list[TaskFigures]) -> str:
    """Return the advice for a queue of Celery. Celery acknowledges a failed task, so the queue has
    no job to show or to cancel."""
    advice = "The tracebacks are in the logs of the Celery workers. Show all tasks with `tasks`"
    if _fail_as_a_whole(tasks):
        return f"{advice}. To keep the waiting tasks until a fix is deployed, `pause {option}`"
    return advice


def _fail_as_a_whole(tasks: list[TaskFigures]) -> bool:
    """Return whether a queue fails as a whole: none of its tasks works, most attempts fail, and the
    failures come from several different jobs."""
    combined = TaskFigures()
    for task in tasks:
        if _is_working(task):
            return False
        combined.add(task)
    # A few jobs that keep failing may only have bad arguments.
    if len(set(combined.failed_ids)) < _JOBS_MIN:
        return False
    return failing(combined.periods) is not None


def _is_working(task: TaskFigures) -> bool:
    """Return whether a task has run recently, and mostly succeeds."""
    if not task.periods or failing(task.periods):
        return False
    # `failing` sums several periods, and needs a minimum of failures. So also check the newest
    # period alone.
    newest = min(task.periods)  # periods are ordered by their age
    return newest.age_s <= _RECENT_S and 2 * newest.failed < newest.attempts
