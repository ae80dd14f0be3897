"""Scheduler: decides when the steps and waits of an async task continue, and when it is suspended.

A call blocks its branch on a future. While any call is blocked, a supervising asyncio task gives
the calls their turns (replay.py), and checks the waits. It suspends the job when no branch can
continue. A step holds the job for as long as it runs. Any other await holds it only for HOLD_S,
because a slow request looks like a heartbeat that never ends.
"""

import asyncio
import contextlib
import contextvars
import functools
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Any, cast

from raftnet.client.core.logs import warn
from raftnet.tasks.connection import Connection
from raftnet.tasks.workflows.aio import branches
from raftnet.tasks.workflows.aio.branches import Branches
from raftnet.tasks.workflows.aio.introspection import Future, Task, place_of
from raftnet.tasks.workflows.aio.replay import Replay
from raftnet.tasks.workflows.checkpoints import Leaving
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.runstate import (
    Check,
    Pending,
    Progress,
    Step,
    enclosing,
    is_due,
)

RETURN_S = 590.0    # a job that was suspended in an await outside a step runs again by then
_POLL_S = 0.5       # the least time between requests for children and events, while a step runs
_STEP_HOLD_S = 0.2  # how long an await outside a step delays a new step, which may have a timeout
_TICK_S = 0.05


@dataclass(eq=False)
class _Call:
    """A blocked step or wait. Without a `key`, it waits only for the other branches to leave."""

    key: str
    check: Check | None
    future: Future
    task: Task
    steps: tuple[Step, ...]
    pending: Pending | None = None


class Scheduler:
    """The steps and waits of one run on one event loop."""

    def __init__(self, tasks: Branches, progress: Progress, inbox: Inbox,
                 connection: Connection) -> None:
        self._branches, self._loop, self._guard = tasks, tasks.loop, tasks.guard
        self._progress, self._store, self._inbox = progress, progress.store, inbox
        self._connection = connection
        self._blocked: dict[Future, _Call] = {}
        self._ended: deque[tuple[_Call, Any]] = deque()     # waits with their values or exceptions
        self._replay: Replay[_Call] | None = None
        self._requests: set[Future] = set()
        self._supervisor: Task | None = None
        self._advanced = self._loop.time()      # when a step or wait has last begun or ended
        self._replayed = self._advanced         # when the replay has last begun to hold or advanced
        self._next_poll, self._next_tick = self._advanced + _POLL_S, 0.0
        self._was_idle = False

    # --- in a branch

    @contextlib.asynccontextmanager
    async def calling(self, kind: str, name: str) -> AsyncIterator[str]:
        """As Progress.named, but Leaving is raised in all branches together."""
        self._branches.add(_current_task())     # in case the program has replaced the task factory
        try:
            if self._branches.has_left:
                raise Leaving
            with self._progress.named(kind, name) as key:
                yield key
        except Leaving:
            await self._block("", None)
            raise

    async def turn(self, key: str) -> None:
        """Wait until the entries are read, and a step may run or return its stored result."""
        if self._replay is None or self._branches.are_several and not self._replay.is_over:
            await self._block(key, None)

    @contextlib.asynccontextmanager
    async def step(self, key: str) -> AsyncIterator[Step]:
        """Run a step, which a neighbour's failure does not cancel."""
        with self._progress.step(key) as step:
            async with self._guard.protecting(_current_task(), step):
                try:
                    yield step
                finally:
                    self._note_advance()

    async def wait(self, key: str, check: Check) -> Any:
        """Return the result of `check` as soon as it is not Pending."""
        return await self._block(key, functools.partial(
            contextvars.copy_context().run, self._progress.check, key, check))

    async def request(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call the cluster from a thread. A cancellation does not stop the call."""
        future = self._loop.run_in_executor(None, _outcome_of, function, *args)
        self._requests.add(future)
        future.add_done_callback(self._requests.discard)
        if isinstance(found := await asyncio.shield(future), BaseException):
            raise found
        return found

    async def _block(self, key: str, check: Check | None) -> Any:
        call = _Call(key, check, self._loop.create_future(), _current_task(), enclosing.get())
        if self._branches.has_left:
            self._progress.abandon(call.steps)
            self._branches.leaving.add(call.task)
            raise Leaving
        self._blocked[call.future] = call
        if key and self._replay is not None:
            if not self._replay.is_holding:
                self._replayed = self._loop.time()
            self._replay.add(key, call)
        for step in call.steps:
            step.blocked += 1
        self._note_advance()
        self._ensure_supervisor()
        try:
            return await call.future
        finally:
            self._blocked.pop(call.future, None)
            for step in call.steps:
                step.blocked -= 1

    # --- in the root, after the task's function

    async def finish(self) -> None:
        """Let the steps that have begun finish, and then end the branches that still wait."""
        self._guard.remove(root := _current_task())
        while self._blocked or self._is_working() or self._branches.are_several:
            await self._branches.settle()
            if not (self._blocked or self._is_working()):
                break
            await self._pause()
        self._branches.has_left = True
        if tasks := {task for task in self._branches.leaving if not task.done()} - {root}:
            await asyncio.wait(tasks, timeout=branches.HOLD_S)      # for their `finally` blocks

    def close(self) -> None:
        """Cancel the steps and waits that are left if the job itself is cancelled."""
        for each in [*self._blocked, *self._guard.tasks_in_steps]:
            each.cancel()
        self._blocked.clear()
        if self._supervisor is not None:
            self._supervisor.cancel()

    # --- the supervisor

    def _ensure_supervisor(self, _: object = None) -> None:
        if self._blocked and (self._supervisor is None or self._supervisor.done()):
            self._supervisor = asyncio.Task(self._supervise())      # the factory would count it
            self._supervisor.add_done_callback(self._ensure_supervisor)     # asyncio.run cancels it

    async def _supervise(self) -> None:
        while self._blocked:
            await self._branches.settle()
            try:
                await self._decide()
            except (asyncio.CancelledError, GeneratorExit):
                raise
            except BaseException as error:  # noqa: BLE001  # the blocked calls raise it
                for call in list(self._blocked.values()):
                    self._resume(call, error)

    async def _decide(self) -> None:
        was_idle, self._was_idle = self._was_idle, False
        if self._replay is None and self._store.failure is None and any(
                call.key for call in self._blocked.values()):
            self._replay = await self.request(self._read)
            self._replayed = self._loop.time()
            for call in self._blocked.values():
                self._replay.add(call.key, call)
        elif self._replay is None or self._progress.is_ending:
            await self._wind_down()
        elif self._ended:
            self._resume(*self._ended.popleft())
        elif calls := self._replay.take():
            await self._start(calls)
            self._replayed = self._loop.time()
        elif self._blocked:
            await self._suspend_if_idle(self._replay, was_idle)

    def _read(self) -> Replay[_Call]:
        with self._store.lock:
            return Replay(self._store.entries, self._progress.reached)

    async def _start(self, calls: list[_Call]) -> None:
        """Resume the steps, and check the waits. Those that are overdue end in their order."""
        waits = sorted([call for call in calls if call.check and not call.future.done()],
                       key=lambda call: self._progress.deadline(call.key))
        for call in calls:
            if call.check is None:
                self._resume(call, None)
        if waits:
            self._inbox.is_fresh = False
            found = await self.request(lambda: [_outcome_of(call.check) for call in waits])
            for call, outcome in zip(waits, found, strict=True):
                call.pending = outcome if isinstance(outcome, Pending) else None
                if call.pending is None:
                    self._ended.append((call, outcome))

    async def _suspend_if_idle(self, replay: Replay[_Call], was_idle: bool) -> None:
        is_working, waited_s = self._is_working(), self._loop.time() - self._advanced
        busy = None if is_working else self._branches.find_busy(self._blocked)
        is_idle, held_s = not is_working and busy is None, self._loop.time() - self._replayed
        if is_idle and not was_idle:        # look twice, because a callback may be on its way
            self._was_idle = True
            self._branches.touch()
        elif replay.is_holding and (is_idle or held_s >= branches.HOLD_S):
            replay.skip(everything=not is_idle)
        elif busy and waited_s >= _STEP_HOLD_S and (steps := replay.free_steps()):
            await self._start(steps)
        elif is_idle or busy and not replay.is_holding and (
                waited_s >= branches.HOLD_S * self._connection.patience(place_of(busy))):
            if self._guard.interrupt():     # those steps would only wait, beside a failed neighbour
                self._note_advance()
            else:
                self._suspend(busy)
        elif self._loop.time() >= self._next_tick:
            await self._poll()
        else:
            await self._pause()

    async def _poll(self) -> None:
        """Check the waits that may have ended, and store new deadlines in case of a crash."""
        began, now = self._loop.time(), self._store.now()
        asks = began >= self._next_poll
        await self._start([call for call in self._blocked.values() if (each := call.pending)
                           and (is_due(each.until, now) or asks and (each.child or each.event))])
        if asks:
            if self._store.has_notes:
                await self.request(self._store.flush)
            self._next_poll = began + max(_POLL_S, min(10 * (self._loop.time() - began), 10))
        self._next_tick = self._loop.time() + _TICK_S

    async def _wind_down(self) -> None:
        steps = [call for call in self._blocked.values() if call.key and call.check is None]
        if steps and self._store.failure is None:       # they were called before the end
            await self._start(steps)
        elif self._is_working():
            await self._pause()
        elif self._progress.waits:      # a blocking wait was called in one of the branches
            self._suspend(None)
        elif self._blocked:
            self._leave()

    def _suspend(self, busy: Task | None) -> None:
        waits = self._progress.waits
        waits |= {call.key: call.pending for call in self._blocked.values() if call.pending}
        if busy is not None:
            waits["await"] = Pending(self._store.now() + RETURN_S)
            if self._connection.note_interrupted(place := place_of(busy)):
                warn(f"job {self._store.message.id} is suspended while a branch awaits something "
                     f"outside a step ({place}), and runs again within ten minutes: put slow calls "
                     "into astep, and wait with asleep")
        self._leave()

    def _leave(self) -> None:
        self._branches.has_left = True
        calls = list(self._blocked.values())
        for call in calls:
            self._progress.abandon(call.steps)
            self._resume(call, Leaving())
        self._branches.leave({call.task for call in calls})

    def _resume(self, call: _Call, outcome: object) -> None:
        if self._blocked.pop(call.future, None) and not call.future.done():
            if isinstance(outcome, BaseException):
                call.future.set_exception(outcome)
            else:
                call.future.set_result(outcome)
            self._note_advance()

    def _is_working(self) -> bool:
        return bool(self._requests) or not all(
            step.blocked for step in self._progress.running.copy())

    def _note_advance(self) -> None:
        self._advanced = self._loop.time()
        self._branches.touch()

    async def _pause(self) -> None:
        changed = self._branches.changed
        changed.clear()
        timer = self._loop.call_later(_TICK_S, changed.set)
        await changed.wait()
        timer.cancel()


def _current_task() -> Task:
    return cast(Task, asyncio.current_task())


def _outcome_of(function: Any, *args: Any) -> Any:
    try:
        return function(*args)
    except BaseException as error:  # noqa: BLE001  # the caller raises it
        return error
