"""Run: one delivery of a task's message. It calls the function, and ends the job.

A job without steps or follow-ups leaves its message to the pool, which acknowledges many at once.
Any other job settles its message itself, in one transaction with all that depends on it.

Producers import this module too, so asyncio, which is slow to load, is imported where it is used.
"""

import contextlib
import contextvars
import functools
import inspect
import sys
import threading
from collections.abc import (
    Awaitable,
    Callable,
    Coroutine,
    Iterator,
    Mapping,
)
from dataclasses import dataclass
from types import CoroutineType
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn, Protocol

from raftnet.client import (
    Cancelled,
    LeasedMessage,
    Outcome,
    RaftnetError,
    Reject,
    Retry,
)
from raftnet.client.values.endings import CANCELLED
from raftnet.client.values.receipts import settle
from raftnet.client.values.results import as_json
from raftnet.client.workers import failures
from raftnet.client.workers.attempts import (
    DEFAULT_POLICY,
    Cause,
    Policy,
    ending_of,
    is_clean_exit,
)
from raftnet.client.workers.interrupting import interruptibly
from raftnet.client.workers.reporting import Report
from raftnet.tasks import headers
from raftnet.tasks.calls import Operation, merged
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery import oncommit, skipmissed, uncommitted, unique
from raftnet.tasks.headers import Source
from raftnet.tasks.running import retrying, surroundings
from raftnet.tasks.running.hooks import Hook, Hooks
from raftnet.tasks.runningjob import RunningJob
from raftnet.tasks.serialization import notes, wrappers
from raftnet.tasks.serialization.signatures import Signature
from raftnet.tasks.workflows import children, settling
from raftnet.tasks.workflows.checkpoints import (
    FORGIVEN,
    Checkpoints,
    Leaving,
    TaskError,
)
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.expiry import can_expire
from raftnet.tasks.workflows.runstate import Pending, Progress, enclosing

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from raftnet.tasks.integrations.commits import Commits
    from raftnet.tasks.workflows.aio.loops import Loops


@dataclass(frozen=True)
class Definition:
    """A task's function and its options for workers."""

    function: Callable[..., Any]
    signature: Signature
    is_async: bool
    policy: Policy = DEFAULT_POLICY
    on_failure: Callable[[RunningJob, str], object] | None = None


class _Shutdown(Retry):
    """A workflow leaves its stopping pool. That uses one of `attempts`, but none of `retries`."""


class Owner(Protocol):
    """An App, as far as its runs need it."""

    around: list[Hook]
    headers: Source | None

    @property
    def connection(self) -> Connection: ...


UNCOMMITTED = "uncommitted "       # the prefix of an entry; see commits.py
_NOTHING = contextlib.nullcontext()
_NOT_ENCODED = object()
active: contextvars.ContextVar["Run | None"] = contextvars.ContextVar("raftnet task", default=None)


class Run:
    """One run of a job. With a `fault`, it fails with that instead of calling the function.

    `follow_ups` are the enqueues of `then`, and `with_ack` any other operations for the transaction
    that acknowledges the message."""

    in_process: ClassVar[set["Run"]] = set()        # the runs that have not ended

    def __init__(self, task: Definition, message: LeasedMessage, body: dict[str, Any],
                 app: Owner, known: Mapping[str, Definition],
                 fault: Exception | None = None) -> None:
        self.task, self.message, self.body, self.app = task, message, body, app
        self.connection = connection = app.connection
        self.known = known      # the app's tasks, by name
        self.store = Checkpoints(message, connection.now)
        self.progress, self.inbox = Progress(self.store), Inbox(self.store)
        self._loops: list[Loops] = []
        self._thread: int | None = None
        self.follow_ups: list[Operation] = []
        self.with_ack: list[Operation] = []
        self.reported = b""     # the newest value of `report`
        self.control = self.store.control
        self.control.policy = task.policy
        self._hooks = Hooks(app.around, lambda: self._fault) if app.around else None
        self._commits: Commits | None = None
        self._parent = body["parent"] if isinstance(body.get("parent"), str) else None
        self._has_conditions = (bool(self._parent) or unique.FIELD in body
                                or skipmissed.FIELD in body)
        self._fault: Exception | None = fault
        self._result = _NOT_ENCODED
        self._can_expire: bool | None = None        # read only at a shutdown
        self._identity = message.id, message.deliveries
        try:
            self._args, self._kwargs = task.signature.decode_arguments(
                body["args"], body["kwargs"],
                notes.unpack(body[notes.FIELD]) if notes.FIELD in body else None)
        except Exception as error:  # noqa: BLE001  # raised inside the hooks
            self._args, self._kwargs, self._fault = body["args"], body["kwargs"], fault or error
        self.is_unable = self._fault is not None        # this worker cannot start the task
        self.is_preparing = False       # while true, an exception is not the task's fault

    @property
    def loops(self) -> "Loops":
        if not self._loops:     # a list, so that threads that get here together use the same one
            from raftnet.tasks.workflows.aio.loops import Loops
            self._loops.append(Loops(self.progress, self.inbox, self.connection, self._thread))
        return self._loops[0]

    @property
    def headers(self) -> dict[str, str]:
        return headers.strings(self.body.get(headers.FIELD))

    @property
    def job(self) -> RunningJob:
        id, attempt = self._identity
        job = RunningJob(self.body["task"], id, self.message.queue, attempt,
                         skipmissed.tick_of(self.body))
        return job._detailed(self.message, self._args, self._kwargs, self.headers)

    def warn_once(self, text: str) -> None:
        """Log a warning about the task's code, once in each worker process."""
        self.connection.warn_once(f"task {self.body['task']}: {text}")

    def watching_commits(self, entry: str) -> contextlib.AbstractContextManager[Any]:
        """Return the context of a step. Its value is true if the step needs a later commit."""
        if self._commits is None and "django.db" in sys.modules:
            from raftnet.tasks.integrations.commits import Commits
            self._commits = Commits(self.store)
        return _NOTHING if self._commits is None else self._commits.watching(entry)

    def fail_uncommitted(self, entry: str) -> NoReturn:
        """Reject the job, because a stored step's writes may be lost."""
        self.store.fail(TaskError(
            f"the step {entry.removeprefix(UNCOMMITTED)!r:.60} is stored, but its database "
            "transaction was rolled back or never reported a commit: move transaction.atomic into "
            "the step, and rename the step to run it again"))

    @property
    def needs_expiry(self) -> bool:
        """Whether to call `read_expiry` before `before_step`."""
        return self._can_expire is None and Cause.SHUTDOWN in self.control.causes

    def read_expiry(self) -> None:
        self._can_expire = can_expire(self.store)

    def before_step(self, is_async: bool = False) -> None:
        """Leave instead of starting a step, if the job is cancelled or the pool is stopping. A step
        that cleans up after an exception still runs."""
        causes = self.control.causes
        if not causes or sys.exception() is not None:
            return
        if Cause.CANCELLED in causes:
            if not is_async and (error := self.control.take()):
                self.control.was_interrupted = True
                raise error
        elif Cause.SHUTDOWN in causes and not (
                enclosing.get() or self._commits and self._commits.are_open):
            self._leave_for_shutdown()

    def _leave_for_shutdown(self) -> None:
        """Leave the rest to another pool. A job that might not run again uses the grace time."""
        if self._can_expire is not False:
            return
        attempts = self.task.policy.attempts
        if attempts is None:
            self.progress.waits["shutdown"] = Pending(self.store.now())
            raise Leaving
        if self.message.deliveries < attempts:
            self.store.fail(_Shutdown(0, ending_of(Cause.SHUTDOWN).reason))

    def _check_attempts(self) -> None:
        """Reject a job whose last attempt nobody could report."""
        used = self.message.deliveries - 1
        if (ending := ending_of(Cause.LOST, None, self.task.policy, used)).verb == "reject":
            raise Reject(ending.reason)

    def call(self, event_loop: Callable[[], "AbstractEventLoop"] | None = None) -> object:
        """Run a plain task. Returns the result if the pool has to acknowledge the message."""
        if self._has_conditions and self._is_skipped():
            return None
        value, hooks, token = None, self._hooks, active.set(self)
        self.in_process.add(self)
        self._thread = threading.get_ident()
        try:
            with self._integrated():
                if self.message.deliveries > 1:
                    self._check_attempts()
                with hooks.around_plain(self.job, self.warn_once) if hooks else _NOTHING:
                    try:
                        value = self._call_function()
                        if type(value) is CoroutineType:    # a decorator hides an async function
                            value = self.connection.run_loop(functools.partial(
                                _complete, self.supervise(value), event_loop and event_loop()))
                    except BaseException as error:  # noqa: BLE001  # raised unless it is Leaving
                        self._raise_unless_leaving(error)
                    self._check_outcome(value)
                return self._end(value)
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self.progress.has_returned = True
            self.in_process.discard(self)
            active.reset(token)

    async def call_async(self) -> object:
        """Run an async task in the same way. Requests are sent from threads."""
        import asyncio
        if self._has_conditions and await asyncio.to_thread(self._is_skipped):
            return None
        value, hooks, token = None, self._hooks, active.set(self)
        self.in_process.add(self)
        try:
            with self._integrated():
                if "django.db" in sys.modules and len(self.in_process) == 1:
                    await surroundings.before_async_job(self.connection.is_testing)
                if self.message.deliveries > 1:
                    self._check_attempts()
                async with hooks.around_async(self.job) if hooks else _NOTHING:
                    with self._stopping():
                        value = await self.loops.supervise(self._call_function())
                    self._check_outcome(value)
                return (self._end(value) if self._is_plain
                        else await asyncio.to_thread(self._end, value))
        except BaseException as error:
            if self.control.forced and not self.store.is_used:
                self._fail(error)       # it sends nothing, and thousands may be stopped at once
            elif not isinstance(error, GeneratorExit):
                await asyncio.to_thread(self._fail, error)
            raise
        finally:
            self.in_process.discard(self)
            active.reset(token)

    def _call_function(self) -> Any:
        if self._fault is not None:
            raise self._fault
        return interruptibly(self.task.function, *self._args, **self._kwargs)

    async def supervise(self, coroutine: Awaitable[Any]) -> Any:
        """Await the coroutine of a task that was called as a plain one, inside the async hooks."""
        if not (self._hooks and self._hooks.postponed):
            return await self.loops.supervise(coroutine)
        async with self._hooks.around_async(self.job):
            with self._stopping():
                value = await self.loops.supervise(coroutine)
                self._check_outcome(value)
                return value
        if self.progress.waits:
            raise Leaving

    @property
    def _is_plain(self) -> bool:
        return not (self.store.is_used or self.follow_ups or self.with_ack
                    or self._parent and not self.control.pool_wakes_parents)

    def _is_skipped(self) -> bool:
        with self._stopping():
            self._check_conditions()
        self.control.has_run = not self.message.settled
        return self.message.settled

    def _check_conditions(self) -> None:
        """Settle the message if its task must not run now."""
        if marker := oncommit.marker_of(self.body):
            self._parent = None
            uncommitted.settle_if_held(self.store, marker)
        elif self._parent and children.is_orphan(self.store, self._parent):
            children.drop(self.store)
        elif unique.FIELD in self.body:
            unique.forget(self.message, self.body[unique.FIELD])
        elif skipmissed.FIELD in self.body and (tick := self.job.tick):
            skipmissed.skip_if_outdated(self.store, str(self.body[skipmissed.FIELD]), tick)

    def _integrated(self) -> contextlib.AbstractContextManager[Any]:
        return surroundings.integrated(self.job, self.message, self.body, self.connection.is_testing
                                       ) if surroundings.are_needed(self.body) else _NOTHING

    def _check_outcome(self, value: object) -> None:
        """Raise what fails a job although its function has returned, while its hooks can see it."""
        self._raise_failure()
        if self._hooks and self.message.is_job and not self.progress.waits:
            try:
                self._result = self._encoded(value)
            except TaskError as error:
                self._fault = error
                raise

    @contextlib.contextmanager
    def _stopping(self) -> Iterator[None]:
        """Catch Leaving, and raise the error of a failed checkpoint. For speed, `call` has the same
        code inline."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001  # raised again unless it is Leaving
            self._raise_unless_leaving(error)
        self._raise_failure()

    def _raise_unless_leaving(self, error: BaseException) -> None:
        if isinstance(error, SystemExit) and (
                self.store.is_used or self.follow_ups or self.with_ack):
            # The pool would acknowledge the message without them.
            raise RuntimeError("a task with steps or follow-ups called sys.exit(): return instead"
                               ) from error
        if self.progress.waits or self.store.failure:
            import asyncio
            from concurrent import futures
            # Leaving may cancel branches. If a TaskGroup raises it together with a failure, the
            # task's handlers have not seen that failure, so it is left to the next run.
            if isinstance(error, Leaving | asyncio.CancelledError | futures.CancelledError):
                return
            if isinstance(error, BaseExceptionGroup) and error.subgroup(Leaving):
                return
        elif isinstance(error, Leaving):
            raise RuntimeError("the task has awaited a step or wait of a run that has ended: do "
                               "not share their asyncio tasks between jobs") from error
        raise error

    def _raise_failure(self) -> None:
        """Raise the error of a failed checkpoint, even if the task or a hook has caught it."""
        if self.store.failure is not None:
            raise self.store.failure

    def _end(self, value: object) -> object:
        self._raise_failure()
        if self._commits is not None:
            with self._stopping():
                for entry in self._commits.finish():
                    self.fail_uncommitted(entry)
        if self.progress.waits:
            if Cause.CANCELLED in self.control.causes:      # short waits could outrun the pool
                raise Cancelled
            with self._stopping():
                settling.suspend(self.store, self.inbox, self.progress.waits)
            return None
        if (result := self._result) is _NOT_ENCODED:
            result = self._encoded(value) if self.message.is_job else None
        if self.reported:
            self.connection.report(Report(self.message, self.reported, is_final=True))
        if self._is_plain:
            self.control.is_child = bool(self._parent and self.message.is_job)
            return result
        with self._stopping(), self.store.guarded():
            request = children.take_request(self.message) if self._parent else []
            stale = [] if self.reported or not self.store.is_used else [
                {"delete": self.store.keys.progress}]       # of an earlier run
            found = settling.succeed(self.store, self.inbox, [
                *request, {"ack": self.message, "result": result}, *self.with_ack,
                *merged(self.follow_ups), *stale])
            children.wake(self.message, found[0] if request else None)
        return None

    def _encoded(self, value: object) -> object:
        note: notes.Note = {}
        try:
            result = self.task.signature.encode_result(value, note)
            if result is not None:
                as_json(result)         # checks its size
        except (TypeError, RaftnetError) as error:
            raise TaskError(str(error)) from None
        if note and notes.has_zone(note):
            self.warn_once("a model in its result loses the name of a time zone: return a "
                           "dataclass, or convert the time to datetime.UTC")
        return result

    def _fail(self, error: BaseException) -> None:
        """Note the facts that decide how the attempt ends. A child settles its message itself, to
        wake its parent if it is dead. So does a job with on_failure, which an older pool does not
        know. Otherwise, and if a request fails here, the pool does."""
        message = self.message
        is_unstarted = self.is_unable or wrappers.is_refused_call(self.task.function, error)
        self.control.exception_cause = self._cause_of(error, is_unstarted)
        if message.settled or is_clean_exit(error):
            return
        if self._commits is not None:
            self._commits.finish()      # the job keeps its own reason, and a retry finds the entry
        if not self.control.forced:
            if is_unstarted:
                self.control.ending_without_start = retrying.ending_without_start(message, error)
            elif isinstance(error, _Shutdown):
                self.store.note({FORGIVEN: self.store.entries.get(FORGIVEN, 0) + 1})
            else:
                self._forgive_earlier_attempts()
        self.inbox.reopen(error)
        settling.prepare_retry(self.store, self.inbox)
        ending = self.control.ending(message, error)
        if self.reported and (ending == CANCELLED or ending.verb == "reject"):
            self.connection.report(Report(message, self.reported, is_final=True))
        # A stopped job keeps its lease until its threads and processes have ended.
        if ending.verb == "release" or self.control.forced or not (
                self._parent or self.task.on_failure):
            return
        with contextlib.suppress(RaftnetError):
            outcome = (failures.settle_now if self.task.on_failure else settle)(message, ending)
            if outcome == Outcome.DEAD_LETTERED and self._parent:
                children.wake(message, message.client.execute(children.take_request(message))[0])

    def _cause_of(self, error: BaseException, is_unstarted: bool) -> Cause:
        """Return where an exception came from. Only RAISED uses one of the task's retries."""
        if isinstance(error, _Shutdown):
            return Cause.SHUTDOWN
        if is_unstarted and retrying.is_unknown_task(error):
            return Cause.UNKNOWN_TASK
        if is_unstarted or self.is_preparing or error is self.store.failure or error is self._fault:
            return Cause.UNABLE
        return Cause.RAISED

    def _forgive_earlier_attempts(self) -> None:
        """Count a workflow's retries and backoff from its last stored step. The entries are read
        for this only if the job would otherwise be out of retries."""
        control, policy, deliveries = self.control, self.task.policy, self.message.deliveries
        if self.store.is_read or 0 < (policy.retries or 0) < deliveries:
            with contextlib.suppress(Leaving):
                control.forgiven = self.store.entries.get(FORGIVEN, 0)
        if control.forgiven and policy.backoff_s is None:
            control.queue_backoff_s = retrying.queue_backoff_s(self.message,
                                                               deliveries - control.forgiven)


def is_async(function: Any) -> bool:
    return inspect.iscoroutinefunction(function) or inspect.iscoroutinefunction(
        type(function).__call__)


def _complete(coroutine: Coroutine[Any, Any, object],
              loop: "AbstractEventLoop | None") -> object:
    """Run a coroutine on the worker's loop, which may be running in another thread."""
    import asyncio
    if loop is None:
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(coroutine)
    if loop.is_running():
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()
    return loop.run_until_complete(coroutine)
