"""The advice of `why` about a failing task. A pause stops every job of a queue, so `why` advises it
only if the queue fails as a whole.

*Figures* are the statistics that worker pools publish about their tasks. A task's `periods` count
its attempts and failures, each for a few seconds. `failing(periods)` is None unless over half
of the recent attempts have failed. `option` is the command-line option that selects the queue.
"""

import re

from raftnet.client.values.checks import to_bytes
from raftnet.input.quoting import queue_option, shell_word
from raftnet.workers.activity.figures.poolfigures import UNKNOWN, Figures, TaskFigures, failing
from raftnet.workers.activity.tracebacks import failure_in

_RECENT_S = 900  # a task that has run within this time would be stopped by a pause
_JOBS_MIN = 3  # if fewer jobs have caused the latest failures, their arguments may be bad
_SEARCH_MAX = 60  # characters


def failure_advice(figures: Figures, queue: bytes, task_name: str, reason: str) -> str:
    """Return what to do about the failures of a task, or of a whole queue if `task_name` is empty.
    `reason` is their commonest reason."""
    option = queue_option(queue) or "-q QUEUE"
    tasks = [task for (name, _), task in figures.tasks().items() if to_bytes(name) == queue]
    if queue in map(to_bytes, figures.celery_queues()):
        return _celery_advice(option, tasks)
    states = {state for task in tasks for text, state in task.states if text == reason}
    if states == {"finished"}:  # they were acknowledged, or have no dead-letter queue
        advice = "The tracebacks are in the logs of the workers. Show all tasks with `tasks`"
    else:
        selection = _selection(states, task_name, reason)
        advice = f"Show the jobs with `inspect {option} {selection}`, and all tasks with `tasks`"
    if _fail_as_a_whole(tasks):
        return f"{advice}. To save their attempts until a fix is deployed, `pause {option}`"
    if states and states <= {"finished", "dead"}:
        return advice
    return f"{advice}. To remove a job that cannot succeed, `cancel {option} ID`"


def _selection(states: set[str], task_name: str, reason: str) -> str:
    """Return the options of `inspect` that select the jobs which have failed with a reason. A job
    that is retried may be in any state by now, so it is found by a search."""
    if "waiting" in states:
        # No worker could start these jobs, so their history has no reason. Search for their task.
        if task_name in ("", UNKNOWN):
            _, _, task_name = reason.partition(" has no task ")
        words = re.findall(r"\w[\w.-]*", task_name, re.ASCII)  # JSON may escape other characters
        if not words:
            return "--state waiting"
        return f"--find {max(words, key=len)[:_SEARCH_MAX]}"
    search = f"--find {shell_word(_search_text(reason))}"
    if "dead" in states:
        return f"--state dead {search}"
    return search


def _search_text(reason: str) -> str:
    """Return a part of a failure's reason that its variants share (poolfigures.kind_of): the file
    and line, or else the longest piece without numbers and quotes."""
    if failure_in(reason.encode(errors="replace")):
        _, _, place = reason.rpartition(" (")
        return f"({place}"
    pieces = re.findall(r"[^\W\d][^\d'\"\ufffd\x00]*", reason)
    return max(pieces, key=len, default=reason)[:_SEARCH_MAX].strip()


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
