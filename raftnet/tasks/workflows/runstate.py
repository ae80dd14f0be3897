"""Progress: the names that a run has used, its running steps, and the waits that suspend it."""

import contextlib
import contextvars
import math
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

from raftnet.client import Reject
from raftnet.client.values.storedsteps import Entries
from raftnet.tasks.workflows.checkpoints import Checkpoints, Leaving, TaskError
from raftnet.wire.reservedkeys import JobKeys

TIME = "time "      # the prefix of the entry with the times of a step or wait


class TimedOut(Reject, TimeoutError):
    """The stored timeout of a wait. It is a Reject, because a retry would raise it again."""

    __module__ = "raftnet.tasks.progress"        # the name in pickles and Django's records


@dataclass(frozen=True)
class Pending:
    """A wait that is not over. It must be checked again at the Unix time `until`, or when that
    child has ended or that event has arrived."""

    until: float
    child: JobKeys | None = None
    event: str | None = None


@dataclass(eq=False)
class Step:
    """A step whose function is running. `blocked` counts the calls inside it that are waiting."""

    key: str
    began: float
    blocked: int = 0


Check = Callable[[], Any]       # returns the value of a wait, or Pending
enclosing: contextvars.ContextVar[tuple[Step, ...]] = contextvars.ContextVar(
    "raftnet steps", default=())


def is_due(end: float | None, now: float) -> bool:
    """Return whether a deadline has come. The shortest delay of a message is 1 ms."""
    return end is not None and end - now < 0.001


class Progress:
    """The state that all threads and asyncio tasks of a run share. A `key` is an entry's name."""

    def __init__(self, store: Checkpoints) -> None:
        self.store = store
        self.waits: dict[str, Pending] = {}     # by key; if there is any, the job is suspended
        self.running: set[Step] = set()
        self.reached: set[str] = set()          # keys
        self.has_returned = False               # only the branches of the function are left
        self._names: set[str] = set()

    @property
    def is_ending(self) -> bool:
        """Whether only the running steps may still continue."""
        return self.has_returned or bool(self.waits) or self.store.failure is not None

    @contextlib.contextmanager
    def named(self, kind: str, name: str) -> Iterator[str]:
        """Reserve a name for a step or wait, and yield its key. After an exception the name is free
        again, so that the task can retry the step."""
        if self.is_ending and not self._is_inside_running_step():
            raise Leaving
        if not isinstance(name, str):
            raise TaskError(f"the first argument of {kind} must be a name, not "
                            f'{type(name).__name__}: write {kind}("name", ...)')
        if name in self._names:
            raise TaskError(f"the name {name!r:.100} is used twice: give each step, sleep, gather "
                            "and receive its own name, in a loop with the item's id")
        self._names.add(name)
        self.reached.add(key := f"{kind} {name}")
        try:
            yield key
        except BaseException as error:
            if kind == "step" or not isinstance(error, TimedOut):   # else a retry loop would spin
                self._names.discard(name)
            raise

    def _is_inside_running_step(self) -> bool:
        return self.store.failure is None and any(
            step in self.running for step in enclosing.get()[-1:])

    @contextlib.contextmanager
    def step(self, key: str) -> Iterator[Step]:
        """Count a step as running."""
        self.running.add(step := Step(key, self.store.now()))
        token = enclosing.set((*enclosing.get(), step))
        try:
            yield step
        finally:
            self.running.discard(step)
            enclosing.reset(token)

    def abandon(self, steps: tuple[Step, ...]) -> None:
        """Note that Leaving is raised inside these steps. They must not continue or be stored."""
        self.running.difference_update(steps)

    def times(self, key: str, began: float, has_ended: bool = True) -> Entries:
        """Return the entry with the times of a step or wait, and the key of the step around it."""
        around = [step.key for step in enclosing.get() if step.key != key]
        took = round(self.store.now() - began, 3) if has_ended else None
        return {TIME + key: [round(began, 3), took, *around[-1:]]}

    def check(self, key: str, check: Check) -> Any:
        """Check a wait, and note when it begins and ends."""
        store = self.store
        with store.lock:
            if TIME + key not in store.entries:
                store.note(self.times(key, store.now(), has_ended=False))
            began, took = store.entries[TIME + key][:2]
            has_ended = False
            try:
                has_ended = not isinstance(found := check(), Pending)
                return found
            except Reject:      # a timeout, or a failed child
                has_ended = True
                raise
            finally:
                if has_ended and took is None:
                    store.note(self.times(key, began))

    def deadline(self, key: str) -> float:
        """Return the stored end of a wait, or minus infinity if it has none."""
        entry = self.store.entries.get(key)
        return (entry.get("until") if isinstance(entry, dict) else entry) or -math.inf
