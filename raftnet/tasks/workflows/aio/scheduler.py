"""Scheduler: decides when the calls of an async task continue, and when its job is suspended.

A *branch* is an asyncio task of the run, and the *root* is the branch that awaits the user's
function. A *call* is a branch's call of a step or wait. It blocks its branch on a future until its
*turn*, at which a step may run and a wait is checked. To suspend the job, all blocked calls raise
Leaving, so that their branches *leave* the function.

While any call is blocked, an extra asyncio task runs, the *supervisor*. It lets the branches react
to the last change, makes one decision, and repeats. Its decisions are to read the stored entries,
to give calls their turns, to check the waits, and to suspend the job. The *replay* (replay.py)
*holds* calls back, so that they get their turns in the same order as in earlier runs.

If no call can have its turn, the run is in one of three states:

working
    A step's function is running, or a request to the cluster is in flight. The job is not
    suspended, however long that takes.
busy
    A branch awaits something outside a step. That delays the suspension only for HOLD_S, because
    a slow request cannot be told from a heartbeat that never ends.
idle
    Every branch awaits a blocked call or another branch. The job is suspended.
"""

import asyncio
import contextlib
import contextvars
import functools
from collections import deque
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import Any, cast

from raftnet.client.aio.threads import own_executor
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
    RunState,
    Step,
    enclosing_steps,
    is_due,
)

# A job that is suspended while a branch is busy runs again after this time, at the latest.
_RERUN_S = 590.0
# How long a busy branch can delay a new step. This is short, because the step may have a timeout.
_STEP_HOLD_S = 0.2
# How often the supervisor looks at the branches and at the deadlines of waits, if nothing changes.
_TICK_S = 0.05
# While a job is working or busy, its waits for children and events poll the cluster. The interval
# is a multiple of the time that the last poll took, within these limits.
_POLL_INTERVAL_FACTOR = 10
_POLL_INTERVAL_MIN_S = 0.5
_POLL_INTERVAL_MAX_S = 10

# The key of a call that has got Leaving, and waits only for the other branches to leave with it.
_NO_KEY = ""


@dataclass(eq=False)
class _Call:
    """A blocked step or wait."""

    key: str
    check: Check | None  # returns a wait's value or Pending; None for a step
    future: Future  # what the branch awaits
    task: Task  # the branch
    enclosing_steps: tuple[Step, ...]  # the running steps inside which the call was made
    pending: Pending | None = None  # the result of the last check, if the wait was not over


class Scheduler:
    """The steps and waits of one run on one event loop."""

    def __init__(
        self, run_branches: Branches, run_state: RunState, inbox: Inbox, connection: Connection
    ) -> None:
        self._branches = run_branches
        self._loop = run_branches.loop
        self._guard = run_branches.guard
        self._run_state = run_state
        self._store = run_state.store
        self._inbox = inbox
        self._connection = connection

        self._blocked: dict[Future, _Call] = {}
        # Waits that are over but not resumed yet, each with its value or exception.
        self._ended_waits: deque[tuple[_Call, Any]] = deque()
        self._replay: Replay[_Call] | None = None  # None until the entries are read
        self._requests: set[Future] = set()  # those in flight
        self._supervisor: Task | None = None
        self._was_idle = False  # at the previous decision

        # These times are by the loop's clock.
        now = self._loop.time()
        self._advanced_at = now  # when a call was last blocked or resumed, or a step ended
        self._held_since = now  # when the replay last began to hold calls, or gave a turn
        self._next_poll_at = now + _POLL_INTERVAL_MIN_S
        self._next_tick_at = 0.0

    # --- called in a branch

    @contextlib.asynccontextmanager
    async def calling(self, kind: str, name: str) -> AsyncIterator[str]:
        """Reserve the name of a step or wait, and yield its key, as `RunState.named` does.

        If the call raises Leaving, the branch is blocked until all branches can leave together.
        """
        # Our task factory has not added this task if the program has replaced that factory.
        self._branches.add(_current_task())
        try:
            if self._branches.has_left:
                raise Leaving
            with self._run_state.named(kind, name) as key:
                yield key
        except Leaving:
            await self._block(_NO_KEY, check=None)
            raise

    async def wait_for_turn(self, key: str) -> None:
        """Wait until the entries are read, and a step may run or return its stored result. A single
        branch has no order to keep, so it waits only for the entries."""
        if self._replay is not None:
            is_only_branch = not self._branches.are_several
            if is_only_branch or self._replay.is_over:
                return
        await self._block(key, check=None)

    @contextlib.asynccontextmanager
    async def step(self, key: str) -> AsyncIterator[Step]:
        """Count a step as running, and keep the failure of another branch from cancelling it."""
        with self._run_state.step(key) as step:
            async with self._guard.protecting(_current_task(), step):
                try:
                    yield step
                finally:
                    self._note_advance()

    async def wait(self, key: str, check: Check) -> Any:
        """Block until `check` returns something other than Pending, and return that value.

        `check` is called in another thread, with the context variables of the calling branch.
        """
        context = contextvars.copy_context()
        check_in_context = functools.partial(context.run, self._run_state.check, key, check)
        return await self._block(key, check_in_context)

    async def request(self, function: Callable[..., Any], *args: Any) -> Any:
        """Call a function that sends requests to the cluster in a thread, and return its result.

        If the caller is cancelled, the function continues, and the run still counts as working.
        """
        future = self._loop.run_in_executor(own_executor(), _outcome_of, function, *args)
        self._requests.add(future)
        future.add_done_callback(self._requests.discard)
        outcome = await asyncio.shield(future)
        if isinstance(outcome, BaseException):
            raise outcome
        return outcome

    async def _block(self, key: str, check: Check | None) -> Any:
        """Block the calling branch until the supervisor resumes it with a value or an exception."""
        call = _Call(key, check, self._loop.create_future(), _current_task(), enclosing_steps.get())
        if self._branches.has_left:  # the other branches have left, so follow them at once
            self._run_state.abandon(call.enclosing_steps)
            self._branches.leaving.add(call.task)
            raise Leaving

        self._blocked[call.future] = call
        if key != _NO_KEY and self._replay is not None:
            if not self._replay.is_holding:
                self._held_since = self._loop.time()
            self._replay.add(key, call)
        for step in call.enclosing_steps:
            step.blocked_calls += 1
        self._note_advance()
        self._ensure_supervisor()
        try:
            return await call.future
        finally:
            self._blocked.pop(call.future, None)
            for step in call.enclosing_steps:
                step.blocked_calls -= 1

    # --- called in the root, after the task's function

    async def finish(self) -> None:
        """Let the steps that have begun finish, and the branches that are still blocked leave."""
        root = _current_task()
        self._guard.remove(root)
        while self._blocked or self._is_working() or self._branches.are_several:
            await self._branches.settle()
            if not self._blocked and not self._is_working():
                break
            await self._pause()
        self._branches.has_left = True

        # Give the branches that are leaving time for their `finally` blocks.
        unfinished = {task for task in self._branches.leaving if not task.done()} - {root}
        if unfinished:
            await asyncio.wait(unfinished, timeout=branches.HOLD_S)

    def close(self) -> None:
        """Cancel the supervisor, and any blocked calls and running steps. Those remain if the job
        was cancelled, because the run then does not wait for `finish`."""
        for future in [*self._blocked, *self._guard.tasks_in_steps]:
            future.cancel()
        self._blocked.clear()
        if self._supervisor is not None:
            self._supervisor.cancel()

    # --- the supervisor

    def _ensure_supervisor(self, _ended_supervisor: object = None) -> None:
        """Start a supervisor if a call is blocked and no supervisor is running."""
        if not self._blocked:
            return
        if self._supervisor is None or self._supervisor.done():
            # `create_task` would use the task factory, which would count the task as a branch.
            self._supervisor = asyncio.Task(self._supervise())
            # The end of `asyncio.run` cancels all tasks, also the supervisor. Calls may still be
            # blocked then, and need a new one.
            self._supervisor.add_done_callback(self._ensure_supervisor)

    async def _supervise(self) -> None:
        """Make decisions until no call is blocked."""
        while self._blocked:
            await self._branches.settle()
            try:
                await self._decide()
            except asyncio.CancelledError, GeneratorExit:
                raise
            except BaseException as error:  # noqa: BLE001  # the blocked calls raise it
                for call in list(self._blocked.values()):
                    self._resume(call, error)

    async def _decide(self) -> None:
        """Take the most urgent action. The branches react to it before the next decision."""
        was_idle = self._was_idle
        self._was_idle = False

        if self._replay is None and self._needs_entries():
            self._replay = await self.request(self._read_replay)
            self._held_since = self._loop.time()
            for call in self._blocked.values():
                self._replay.add(call.key, call)
            return
        # Without a replay here, a checkpoint has failed or the calls only wait to leave.
        if self._replay is None or self._run_state.is_ending:
            await self._wind_down()
            return
        if self._ended_waits:
            call, outcome = self._ended_waits.popleft()
            self._resume(call, outcome)
            return

        calls = self._replay.take_next()
        if calls:
            await self._give_turns(calls)
            self._held_since = self._loop.time()
        elif self._blocked:
            await self._decide_without_turns(self._replay, was_idle)

    def _needs_entries(self) -> bool:
        """Return whether a blocked call needs the stored entries, and the run may read them."""
        if self._store.failure is not None:
            return False
        return any(call.key != _NO_KEY for call in self._blocked.values())

    def _read_replay(self) -> Replay[_Call]:
        """Read the entries, which may send a request, and return their Replay."""
        with self._store.lock:
            return Replay(self._store.entries, self._run_state.reached)

    async def _give_turns(self, calls: list[_Call]) -> None:
        """Resume the steps among the calls, and check the waits.

        Waits that are over are queued in the order of their deadlines, and resumed one at a time.
        """
        waits = [call for call in calls if call.check is not None and not call.future.done()]
        waits.sort(key=lambda call: self._run_state.deadline(call.key))
        for call in calls:
            if call.check is None:
                self._resume(call, outcome=None)
        if not waits:
            return

        self._inbox.is_fresh = False  # the checks must read the events again
        outcomes = await self.request(lambda: [_outcome_of(call.check) for call in waits])
        for call, outcome in zip(waits, outcomes, strict=True):
            if isinstance(outcome, Pending):
                call.pending = outcome
            else:
                call.pending = None
                self._ended_waits.append((call, outcome))

    async def _decide_without_turns(self, replay: Replay[_Call], was_idle: bool) -> None:
        """Take the next action if no call has its turn: relax the replay's order, suspend the job,
        or keep waiting. `was_idle` says whether the run was idle at the previous decision."""
        is_working = self._is_working()
        stalled_s = self._loop.time() - self._advanced_at
        busy_branch = None
        if not is_working:
            busy_branch = self._branches.find_busy(self._blocked)
        is_idle = not is_working and busy_branch is None
        held_s = self._loop.time() - self._held_since

        if is_idle and not was_idle:
            # A callback that wakes a branch may already be scheduled, so settle and look again.
            self._was_idle = True
            self._branches.note_change()
            return

        # The replay may be waiting for calls that this run will never make, so give up on them.
        has_waited_enough = is_idle or held_s >= branches.HOLD_S
        if replay.is_holding and has_waited_enough:
            replay.skip_missing(everything=not is_idle)
            return
        # New steps may be under a timeout, so they wait only briefly for a busy branch.
        if busy_branch is not None and stalled_s >= _STEP_HOLD_S:
            new_steps = replay.take_new_steps_early()
            if new_steps:
                await self._give_turns(new_steps)
                return

        must_suspend = is_idle
        if busy_branch is not None and not replay.is_holding:
            patience = self._connection.patience(place_of(busy_branch))  # 1, except in tests
            must_suspend = stalled_s >= branches.HOLD_S * patience
        if must_suspend:
            # After a branch has failed, the guard lets the steps of the others finish (guard.py).
            # Any such step is now blocked in a wait. Cancel it instead of suspending the job, so
            # that the failure can take effect.
            if self._guard.deliver_all_postponed():
                self._note_advance()
            else:
                self._suspend(busy_branch)
        elif self._loop.time() >= self._next_tick_at:
            await self._check_pending_waits()
        else:
            await self._pause()

    async def _check_pending_waits(self) -> None:
        """Check the waits whose deadlines have come. If it is time to poll the cluster, also check
        the waits for children and events, and store new deadlines in case of a crash."""
        began = self._loop.time()
        unix_time = self._store.now()
        should_poll = began >= self._next_poll_at
        waits = []
        for call in self._blocked.values():
            pending = call.pending
            if pending is None:
                continue
            needs_poll = should_poll and (pending.child or pending.event)
            if is_due(pending.until, unix_time) or needs_poll:
                waits.append(call)
        await self._give_turns(waits)

        if should_poll:
            if self._store.has_notes:
                await self.request(self._store.flush)
            took_s = self._loop.time() - began
            interval_s = min(_POLL_INTERVAL_FACTOR * took_s, _POLL_INTERVAL_MAX_S)
            self._next_poll_at = began + max(_POLL_INTERVAL_MIN_S, interval_s)
        self._next_tick_at = self._loop.time() + _TICK_S

    async def _wind_down(self) -> None:
        """Take the next action in a run that is ending: let its steps finish, and then leave."""
        steps = [
            call for call in self._blocked.values() if call.key != _NO_KEY and call.check is None
        ]
        if steps and self._store.failure is None:
            await self._give_turns(steps)  # they were called before the run began to end
        elif self._is_working():
            await self._pause()
        elif self._run_state.waits:  # a branch has called a blocking wait, like `sleep`
            self._suspend(busy_branch=None)
        elif self._blocked:
            self._leave()

    def _suspend(self, busy_branch: Task | None) -> None:
        """Record the waits for which the job is suspended, and make the branches leave."""
        waits = self._run_state.waits
        waits.update({call.key: call.pending for call in self._blocked.values() if call.pending})
        if busy_branch is not None:  # its await is interrupted, so a later run must repeat it
            waits["await"] = Pending(until=self._store.now() + _RERUN_S)
            place = place_of(busy_branch)
            should_warn = self._connection.note_interrupted(place)
            if should_warn:
                warn(
                    f"job {self._store.message.id} is suspended while a branch awaits something "
                    f"outside a step ({place}), and runs again within ten minutes: put slow calls "
                    "into astep, and wait with asleep"
                )
        self._leave()

    def _leave(self) -> None:
        """Raise Leaving in every blocked call, and end the branches that are connected to them."""
        self._branches.has_left = True
        calls = list(self._blocked.values())
        for call in calls:
            self._run_state.abandon(call.enclosing_steps)
            self._resume(call, Leaving())
        self._branches.leave({call.task for call in calls})

    def _resume(self, call: _Call, outcome: object) -> None:
        """Make a blocked call return a value, or raise it if it is an exception. Do nothing if the
        call has been resumed or cancelled already."""
        was_blocked = self._blocked.pop(call.future, None) is not None
        if not was_blocked or call.future.done():
            return
        if isinstance(outcome, BaseException):
            call.future.set_exception(outcome)
        else:
            call.future.set_result(outcome)
        self._note_advance()

    def _is_working(self) -> bool:
        """Return whether a request is in flight, or a step runs with no blocked call inside it."""
        if self._requests:
            return True
        running_steps = self._run_state.running.copy()  # steps in threads change the set
        return any(not step.blocked_calls for step in running_steps)

    def _note_advance(self) -> None:
        """Note that the run is not stalled: a call was blocked or resumed, or a step has ended."""
        self._advanced_at = self._loop.time()
        self._branches.note_change()

    async def _pause(self) -> None:
        """Wait until the branches change, but for at most one tick."""
        changed = self._branches.changed
        changed.clear()
        timer = self._loop.call_later(_TICK_S, changed.set)
        await changed.wait()
        timer.cancel()


def _current_task() -> Task:
    return cast(Task, asyncio.current_task())


def _outcome_of(function: Any, *args: Any) -> Any:
    """Call a function, and return its result or the exception that it raises."""
    try:
        return function(*args)
    except BaseException as error:  # noqa: BLE001  # the caller raises it
        return error
