"""The state of one run of a task: its running steps, its waits and its follow-ups.

A *wait* is a call of `sleep`, `receive` or `gather`. The *key* of a step or wait is the name of its
entry, such as `step charge` or `sleep a day`.
"""

import contextlib
import contextvars
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, NoReturn

from raftnet.client import Reject
from raftnet.client.values.storedsteps import Entries
from raftnet.tasks.calls import Operation
from raftnet.tasks.workflows.checkpoints import Checkpoints, Leaving, TaskError
from raftnet.wire.reservedkeys import JobKeys

TIME = "time "  # the prefix of the entry with the times of a step or wait
DELAY_MIN_S = 0.001  # the shortest delay of a message
# The entry that a job gets with its first wait, except from a worker of 0.4.0 or earlier.
_STRICT = "strict"
_WAIT_PREFIXES = ("sleep ", "receive ", "gather ")


class TimedOut(Reject, TimeoutError):
    """A wait has timed out. That outcome is stored, so a retry would raise this again. Therefore it
    is a Reject."""

    __module__ = "raftnet.tasks.progress"  # see ../formerlayout.py


@dataclass(frozen=True)
class Pending:
    """A wait that is not over. It must be checked again at the Unix time `until`, or earlier if
    `child` has ended or `event` has arrived."""

    until: float
    child: JobKeys | None = None
    event: str | None = None


@dataclass(eq=False)
class Step:
    """A step whose function is running."""

    key: str
    began: float
    blocked_calls: int = 0  # the async steps and waits in its function that await their turn


Check = Callable[[], Any]  # returns the value of a wait, or Pending

# The steps inside whose functions the current code runs, from the outermost to the innermost.
enclosing_steps: contextvars.ContextVar[tuple[Step, ...]] = contextvars.ContextVar(
    "raftnet steps", default=()
)


def is_due(deadline: float | None, now: float) -> bool:
    """Return whether a deadline has come, or is too near to delay a message for it."""
    return deadline is not None and deadline - now < DELAY_MIN_S


class RunState:
    """The state that all threads and asyncio tasks of a run share."""

    def __init__(self, store: Checkpoints) -> None:
        self.store = store
        self.waits: dict[str, Pending] = {}  # by key; if there is any, the job is suspended
        self.running: set[Step] = set()
        self.reached: set[str] = set()  # the keys of the steps and waits called so far
        self.has_returned = False  # the task's function; its branches may still run
        self._used_names: set[str] = set()
        # The tasks that the function has enqueued, by the keys of the steps around the enqueue.
        self.enqueued: dict[tuple[str, ...], str] = {}

        # For the transaction that acknowledges the message:
        self.follow_ups: list[Operation] = []  # the enqueues of `then`
        self.with_ack: list[Operation] = []  # any other operations
        self.reported = b""  # the newest value of `report`

    @property
    def needs_transaction(self) -> bool:
        """Whether the message must be acknowledged in a transaction, together with the job's steps
        or follow-ups."""
        return bool(self.store.is_used or self.follow_ups or self.with_ack)

    @property
    def is_ending(self) -> bool:
        """Whether the run may only finish its running steps, because the function has returned, the
        job must wait, or a checkpoint has failed."""
        return self.has_returned or bool(self.waits) or self.store.failure is not None

    @property
    def is_strict(self) -> bool:
        """Whether a repeated enqueue and any change of a gather's calls are errors. A job whose
        first wait was stored by 0.4.0 or earlier is exempt, so that it can finish."""
        with self.store.lock:
            entries = self.store.entries
            return _STRICT in entries or not any(key.startswith(_WAIT_PREFIXES) for key in entries)

    def note_enqueue(self, task: str) -> None:
        """Note that the calling code has enqueued a call of this task."""
        step_keys = tuple(step.key for step in enclosing_steps.get())
        self.enqueued.setdefault(step_keys, task)

    def repeating_enqueue(self) -> str | None:
        """Return a task that the next run would enqueue again, because no step around its enqueue
        is stored. Return None if there is no such task."""
        for step_keys, task in self.enqueued.copy().items():  # other threads may add to it
            if not any(key in self.store.entries for key in step_keys):
                return task
        return None

    def check_suspension(self) -> None:
        """Fail the run if it has left for a wait, and the next run would repeat an enqueue. `check`
        cannot see an enqueue in another branch, in a `finally` block or in an unfinished step."""
        task = self.repeating_enqueue()
        wait_keys = self.reached.intersection(self.waits)  # a shutdown is not the task's wait
        if task and wait_keys and self.is_strict:
            self._refuse_wait(min(wait_keys), task)

    def _refuse_wait(self, key: str, task: str) -> NoReturn:
        """Reject the job. The task cannot catch this error, because it would then skip its wait, or
        be retried and repeat the enqueue."""
        self.store.fail(
            TaskError(
                f"{key:.80}: the job would enqueue {task:.80} again after this wait: give the "
                'enqueue a step of its own, as in step("name", task.enqueue, ...)'
            )
        )

    @contextlib.contextmanager
    def named(self, kind: str, name: str) -> Iterator[str]:
        """Reserve a name for a step or wait, and yield its key. After an exception the name is free
        again, so that the task can retry the step. Raises Leaving if the run is ending."""
        if self.is_ending and not self._is_inside_running_step():
            raise Leaving
        if not isinstance(name, str):
            raise TaskError(
                f"the first argument of {kind} must be a name, not "
                f'{type(name).__name__}: write {kind}("name", ...)'
            )
        if name in self._used_names:
            raise TaskError(
                f"the name {name!r:.100} is used twice: give each step, sleep, gather "
                "and receive its own name, in a loop with the item's id"
            )
        key = f"{kind} {name}"
        self._used_names.add(name)
        self.reached.add(key)
        try:
            yield key
        except BaseException as error:
            # A wait's timeout is stored, so a loop that tried the same wait again would never end.
            # Keeping the name makes its second try raise TaskError instead.
            is_stored_timeout = kind != "step" and isinstance(error, TimedOut)
            if not is_stored_timeout:
                self._used_names.discard(name)
            raise

    def _is_inside_running_step(self) -> bool:
        """Return whether the calling code is inside a running step, and no checkpoint has failed.
        Such code may call further steps and waits, so that the step can finish."""
        steps = enclosing_steps.get()
        if self.store.failure is not None or not steps:
            return False
        return steps[-1] in self.running

    @contextlib.contextmanager
    def step(self, key: str) -> Iterator[Step]:
        """Count a step as running, and as enclosing the code inside this block."""
        step = Step(key, self.store.now())
        self.running.add(step)
        token = enclosing_steps.set((*enclosing_steps.get(), step))
        try:
            yield step
        finally:
            self.running.discard(step)
            enclosing_steps.reset(token)

    def abandon(self, steps: tuple[Step, ...]) -> None:
        """Stop counting these steps as running, because Leaving is raised inside them. They are
        then not stored, even if their functions catch it."""
        self.running.difference_update(steps)

    def time_entry(self, key: str, began: float, has_ended: bool = True) -> Entries:
        """Return the entry with the start and duration of a step or wait, followed by the key of
        the step around it, if there is one: `{"time step pay": [start, seconds, "step order"]}`."""
        duration_s = None
        if has_ended:
            duration_s = round(self.store.now() - began, 3)
        value: list[object] = [round(began, 3), duration_s]
        outer_keys = [step.key for step in enclosing_steps.get() if step.key != key]
        if outer_keys:
            value.append(outer_keys[-1])
        return {TIME + key: value}

    def check(self, key: str, check: Check) -> Any:
        """Call a wait's `check` and return its result. The wait's time entry gets its start at the
        first check, and its duration at the check that ends it."""
        store = self.store
        with store.lock:
            if TIME + key not in store.entries:
                self._begin_wait(key)
            began, duration_s = store.entries[TIME + key][:2]
            has_ended = False
            try:
                result = check()
                has_ended = not isinstance(result, Pending)
                return result
            except Reject:  # a timeout, or a failed child
                has_ended = True
                raise
            finally:
                if has_ended and duration_s is None:  # a later run keeps the first duration
                    store.note(self.time_entry(key, began))

    def _begin_wait(self, key: str) -> None:
        """Note the start of a wait. Fail the run instead if it has enqueued outside all steps."""
        store = self.store
        if self.is_strict:
            task = self.enqueued.get(())
            if task:
                self._refuse_wait(key, task)
            if _STRICT not in store.entries:
                store.note({_STRICT: True})
        store.note(self.time_entry(key, store.now(), has_ended=False))

    def deadline(self, key: str) -> float:
        """Return the stored deadline of a wait, for sorting. A wait without one sorts first."""
        entry = self.store.entries.get(key)
        if isinstance(entry, dict):  # of receive or gather; the entry of a sleep is its end
            return entry.get("until") or -math.inf
        return entry or -math.inf
