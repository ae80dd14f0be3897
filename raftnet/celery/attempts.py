"""Observes the attempts that a Celery worker passes to its pool, for the figures.

Celery's signals for tasks are sent in the pool's processes, and none is sent if a process dies. So
this module wraps the callbacks through which every kind of pool reports to the main process.
"""

import functools
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from raftnet.celery import failures, outcomes
from raftnet.celery.outcomes import Outcome
from raftnet.client import LeasedMessage
from raftnet.workers.activity.figures.queuefigures import RunningJob

_NAME_CHARACTERS_MAX = 255


class EndedAttempt(NamedTuple):
    queue: str
    message_id: int
    task: str
    outcome: Outcome
    duration_s: float


class Attempts:
    """The running attempts of a worker, and those that have ended since `take_ended`.

    Any thread may report an attempt. There is no lock, so a task never waits here."""

    def __init__(self) -> None:
        # The pool owns an attempt, through its callbacks. It may drop them without calling one.
        self._running: WeakValueDictionary[int, _Attempt] = WeakValueDictionary()
        self._ended: deque[EndedAttempt] = deque()

    def observe(self, pool: Any) -> None:
        """Note the start and the end of each task that one of Celery's pools gets from now on."""
        apply = pool.on_apply

        def apply_and_observe(*arguments: Any, **options: Any) -> Any:
            request = getattr(options.get("accept_callback"), "__self__", None)
            leased = getattr(getattr(request, "message", None), "leased", None)
            if leased is not None:  # extensions such as celery-batches submit other work too
                options |= _Attempt(self, request, leased).callbacks_before(options)
            return apply(*arguments, **options)

        pool.on_apply = apply_and_observe

    def note_started(self, attempt: _Attempt) -> None:
        self._running[id(attempt)] = attempt

    def note_stopped(self, attempt: _Attempt) -> None:
        self._running.pop(id(attempt), None)

    def add_ended(self, ended: EndedAttempt) -> None:
        self._ended.append(ended)

    def take_ended(self) -> list[EndedAttempt]:
        return [self._ended.popleft() for _ in range(len(self._ended))]

    def running(self) -> Iterator[tuple[str, RunningJob]]:
        """Yield each running attempt with its queue."""
        for reference in self._running.valuerefs():
            attempt = reference()
            if attempt is not None:
                yield attempt.queue, attempt.as_running_job()


class _Attempt:
    """One run of a task. `request` is Celery's Request."""

    def __init__(self, attempts: Attempts, request: Any, leased: LeasedMessage) -> None:
        self.queue = leased.queue
        self._attempts = attempts
        self._request = request
        self._leased = leased
        self._started: float | None = None
        self._has_ended = False

    def callbacks_before(self, options: dict[str, Any]) -> dict[str, Callable[..., Any]]:
        """Return callbacks for the pool that note an event, and then call those in `options`."""
        observers: dict[str, Callable[..., None]] = {
            "accept_callback": self._on_start,
            "callback": self._on_return,
            "error_callback": self._on_error,
            "timeout_callback": self._on_time_limit,
        }
        return {
            name: functools.partial(_call_both, observer, options[name])
            for name, observer in observers.items()
            if options.get(name)
        }

    def as_running_job(self) -> RunningJob:
        assert self._started is not None
        retries = self._request.request_dict.get("retries")
        if not isinstance(retries, int) or retries < 0:  # any program can write a header
            retries = 0
        return RunningJob(
            self._leased.id,
            _name(self._request.name),
            attempt=retries + self._leased.deliveries,
            started=self._started,
            state="running",
            task_id=_name(self._request.id),
        )

    def _on_start(self, _pid: int, started: float) -> None:
        self._started = min(started, time.monotonic())
        self._attempts.note_started(self)

    def _on_return(self, result: Any, **_options: Any) -> None:
        if isinstance(result, tuple):
            is_error, value, duration_s = result
            self._end(outcomes.of_return(is_error, value, duration_s), duration_s)
        else:  # in a thread, the task has raised an exception such as SystemExit
            self._on_error(result)

    def _on_error(self, exception_info: Any, **_options: Any) -> None:
        self._end(outcomes.of_pool_error(exception_info, self._request.id))

    def _on_time_limit(self, soft: bool, timeout: float) -> None:
        if not soft:
            self._end(outcomes.of_hard_time_limit(timeout))

    def _end(self, outcome: Outcome, duration_s: float | None = None) -> None:
        """Count the attempt once. After a time limit, the prefork pool reports an error too."""
        if self._started is None or self._has_ended:
            return
        self._has_ended = True
        if duration_s is None:
            duration_s = time.monotonic() - self._started
        self._attempts.note_stopped(self)
        self._attempts.add_ended(
            EndedAttempt(
                self.queue, self._leased.id, _name(self._request.name), outcome, duration_s
            )
        )


def _call_both(
    observer: Callable[..., None], callback: Callable[..., Any], /, *arguments: Any, **options: Any
) -> Any:
    try:
        observer(*arguments, **options)
    except Exception as error:  # noqa: BLE001  # the figures must never fail a task
        failures.warn("count a task", repr(error))
    return callback(*arguments, **options)


def _name(header: object) -> str:
    return str(header)[:_NAME_CHARACTERS_MAX]
