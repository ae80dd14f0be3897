"""Run: one delivery of a task's message. It calls the function, and ends the job.

To *settle* a message is to acknowledge, nack, release or reject it. A job without steps or
follow-ups leaves that to the pool, which acknowledges many messages at once. Any other job settles
its message itself, in one transaction with everything that depends on it.

A function *leaves* when a wait or a failed checkpoint raises Leaving inside it. After a wait, the
job is then *suspended*: its message is released until the wait is over.

Producers import this module too, so asyncio, which is slow to load, is imported where it is used.
"""

import contextlib
import contextvars
import functools
import sys
import threading
from collections.abc import Awaitable, Callable, Coroutine, Iterator, Mapping
from types import CoroutineType
from typing import TYPE_CHECKING, Any, ClassVar, NoReturn

from raftnet.client import (
    Cancelled,
    LeasedMessage,
    Outcome,
    RaftnetError,
    Reject,
    Retry,
)
from raftnet.client.values.endings import CANCELLED, Ending
from raftnet.client.values.receipts import settle
from raftnet.client.values.results import as_json
from raftnet.client.workers import failures
from raftnet.client.workers.attempts import Cause, ending_of, is_clean_exit
from raftnet.client.workers.interrupting import interruptibly
from raftnet.client.workers.reporting import Report
from raftnet.tasks import headers
from raftnet.tasks.calls import Operation, merged
from raftnet.tasks.delivery import oncommit, skipmissed, uncommitted, unique
from raftnet.tasks.running import forgiving, retrying, surroundings
from raftnet.tasks.running.definition import Definition, Owner
from raftnet.tasks.running.hooks import Hooks
from raftnet.tasks.runningjob import RunningJob
from raftnet.tasks.serialization import notes, wrappers
from raftnet.tasks.workflows import children, settling
from raftnet.tasks.workflows.checkpoints import Checkpoints, Leaving, TaskError
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.expiry import can_expire
from raftnet.tasks.workflows.runstate import Pending, RunState, enclosing_steps

if TYPE_CHECKING:
    from asyncio import AbstractEventLoop

    from raftnet.tasks.integrations.commits import Commits
    from raftnet.tasks.workflows.aio.loops import Loops

# The prefix of the entry that marks a step whose database transaction has yet to commit.
UNCOMMITTED = "uncommitted "
_NO_CONTEXT = contextlib.nullcontext()
_NOT_ENCODED = object()

# The run whose task is executing the current code.
active: contextvars.ContextVar["Run | None"] = contextvars.ContextVar("raftnet task", default=None)


class _Shutdown(Retry):
    """Ends a workflow's run between two steps because its pool is stopping. That uses one of
    `attempts`, but none of `retries`."""


class Run:
    """One run of a job: `call` or `call_async` runs it.

    `body` is the parsed message, and `app_tasks` has the app's tasks by name. With a `fault`, the
    run fails with that error instead of calling the function."""

    in_process: ClassVar[set["Run"]] = set()  # the runs that have not ended

    def __init__(
        self,
        task: Definition,
        message: LeasedMessage,
        body: dict[str, Any],
        app: Owner,
        app_tasks: Mapping[str, Definition],
        fault: Exception | None = None,
    ) -> None:
        self.task = task
        self.message = message
        self.body = body
        self.app = app
        self.app_tasks = app_tasks
        self.connection = app.connection
        self._job_id = message.id
        self._attempt = message.deliveries

        self.store = Checkpoints(message, self.connection.now)
        self.state = RunState(self.store)
        self.inbox = Inbox(self.store)
        self.control = self.store.control
        self.control.policy = task.policy
        self._loops: list[Loops] = []  # see `loops`
        self._thread: int | None = None  # in which a plain task is called
        self._commits: Commits | None = None  # only with Django
        self._can_expire: bool | None = None  # read only at a shutdown
        self._hooks = None
        if app.around:
            self._hooks = Hooks(app.around, lambda: self._fault)

        # For the transaction that acknowledges the message:
        self.follow_ups: list[Operation] = []  # the enqueues of `then`
        self.with_ack: list[Operation] = []  # any other operations
        self.reported = b""  # the newest value of `report`
        self._result = _NOT_ENCODED

        # The children of a gather, and held calls, name a marker key in their field `parent`.
        self._marker: str | None = None
        if isinstance(body.get("parent"), str):
            self._marker = body["parent"]
        self._may_be_skipped = (
            bool(self._marker) or unique.FIELD in body or skipmissed.FIELD in body
        )

        # A fault is raised later, inside the hooks, so that they see it.
        self._fault: Exception | None = fault
        try:
            note = None
            if notes.FIELD in body:
                note = notes.unpack(body[notes.FIELD])
            self._args, self._kwargs = task.signature.decode_arguments(
                body["args"], body["kwargs"], note
            )
        except Exception as error:  # noqa: BLE001  # it becomes the fault
            self._args = body["args"]
            self._kwargs = body["kwargs"]
            self._fault = fault or error
        self.is_unable = self._fault is not None  # this worker cannot start the task
        self.is_preparing = False  # while DjangoRun sets this, an exception uses no retry

    @property
    def loops(self) -> "Loops":
        """The schedulers of the run's async steps and waits, created on first use."""
        # Several threads may append at once. They all get the first item, without a lock.
        if not self._loops:
            from raftnet.tasks.workflows.aio.loops import Loops

            self._loops.append(Loops(self.state, self.inbox, self.connection, self._thread))
        return self._loops[0]

    @property
    def headers(self) -> dict[str, str]:
        return headers.strings(self.body.get(headers.FIELD))

    @property
    def job(self) -> RunningJob:
        """The job as `current()` and the hooks see it."""
        job = RunningJob(
            self.body["task"],
            self._job_id,
            self.message.queue,
            self._attempt,
            skipmissed.tick_of(self.body),
        )
        return job._with_details(self.message, self._args, self._kwargs, self.headers)

    def warn_once(self, text: str) -> None:
        """Log a warning about the task's code, once in each worker process."""
        self.connection.warn_once(f"task {self.body['task']}: {text}")

    # --- calling the function

    def call(self, event_loop: Callable[[], "AbstractEventLoop"] | None = None) -> object:
        """Run a plain task. Returns the result if the pool has to acknowledge the message.

        `event_loop` returns the worker's loop, in case the function returns a coroutine."""
        if self._may_be_skipped and self._skip_if_needed():
            return None
        token = active.set(self)
        self.in_process.add(self)
        self._thread = threading.get_ident()
        try:
            with self._integrations():
                if self.message.deliveries > 1:
                    self._check_attempts()
                hooks: contextlib.AbstractContextManager[None] = _NO_CONTEXT
                if self._hooks:
                    hooks = self._hooks.around_plain(self.job, self.warn_once)
                with hooks:
                    value = None
                    try:  # for speed, this is `_catching_leaving` without a context manager
                        value = self._call_function()
                        if type(value) is CoroutineType:  # a decorator hides an async function
                            value = self._run_coroutine(value, event_loop)
                    except BaseException as error:  # noqa: BLE001  # raised unless it is Leaving
                        self._raise_unless_leaving(error)
                    self._check_outcome(value)
                return self._finish(value)
        except BaseException as error:
            self._fail(error)
            raise
        finally:
            self.state.has_returned = True
            self.in_process.discard(self)
            active.reset(token)

    async def call_async(self) -> object:
        """Run an async task in the same way. Blocking requests are sent from threads."""
        import asyncio

        if self._may_be_skipped and await asyncio.to_thread(self._skip_if_needed):
            return None
        token = active.set(self)
        self.in_process.add(self)
        try:
            with self._integrations():
                if "django.db" in sys.modules and len(self.in_process) == 1:  # no other job runs
                    await surroundings.before_async_job(self.connection.is_testing)
                if self.message.deliveries > 1:
                    self._check_attempts()
                hooks: contextlib.AbstractAsyncContextManager[None] = _NO_CONTEXT
                if self._hooks:
                    hooks = self._hooks.around_async(self.job)
                value = None
                async with hooks:
                    with self._catching_leaving():
                        value = await self.loops.supervise(self._call_function())
                    self._check_outcome(value)
                if self._pool_acknowledges:  # so `_finish` sends no request
                    return self._finish(value)
                return await asyncio.to_thread(self._finish, value)
        except BaseException as error:
            if self.control.forced_cause and not self.store.is_used:
                # After a cancel or a time limit, `_fail` sends no request for a job without steps.
                # Thousands of jobs may be stopped at once, so use no thread.
                self._fail(error)
            elif not isinstance(error, GeneratorExit):  # a closed coroutine must not await
                await asyncio.to_thread(self._fail, error)
            raise
        finally:
            self.in_process.discard(self)
            active.reset(token)

    def _skip_if_needed(self) -> bool:
        """Settle the message if its task must not run now, and return whether it is settled."""
        with self._catching_leaving():
            self._settle_if_skipped()
        self.control.has_run = not self.message.settled
        return self.message.settled

    def _settle_if_skipped(self) -> None:
        """Settle the message if it is a held call whose transaction has not committed, a child that
        its parent never started, or an outdated tick. A unique call always runs, and only frees its
        key here."""
        held_marker = oncommit.marker_of(self.body)
        if held_marker:
            self._marker = None  # the job is not the child of a gather
            uncommitted.settle_if_held(self.store, held_marker)
        elif self._marker and children.is_orphan(self.store, self._marker):
            children.drop(self.store)
        elif unique.FIELD in self.body:
            unique.forget(self.message, self.body[unique.FIELD])
        elif skipmissed.FIELD in self.body:
            tick = skipmissed.tick_of(self.body)
            if tick:
                skipmissed.skip_if_outdated(self.store, str(self.body[skipmissed.FIELD]), tick)

    def _integrations(self) -> contextlib.AbstractContextManager[Any]:
        """Enter the contexts of tracing, Sentry and Django, as far as the program uses them."""
        if not surroundings.are_needed(self.body):
            return _NO_CONTEXT
        return surroundings.enter(self.job, self.message, self.body, self.connection.is_testing)

    def _check_attempts(self) -> None:
        """Raise Reject if the job has no attempt left. That happens if its last attempt lost the
        lease, so that nobody could make it a dead letter."""
        attempts_used = self.message.deliveries - 1
        ending = ending_of(Cause.LOST, policy=self.task.policy, attempt=attempts_used)
        if ending.verb == "reject":
            raise Reject(ending.reason)

    def _call_function(self) -> Any:
        if self._fault is not None:
            raise self._fault
        return interruptibly(self.task.function, *self._args, **self._kwargs)

    def _run_coroutine(
        self, coroutine: Awaitable[Any], event_loop: Callable[[], "AbstractEventLoop"] | None
    ) -> object:
        """Run the coroutine that a plain task has returned, and return its result."""
        loop = None
        if event_loop is not None:
            loop = event_loop()
        return self.connection.run_loop(
            functools.partial(_run_on_loop, self.supervise(coroutine), loop)
        )

    async def supervise(self, coroutine: Awaitable[Any]) -> Any:
        """Await a coroutine on behalf of a plain task, and return its result. The async hooks could
        not be entered around the plain function, so they are entered here."""
        if not (self._hooks and self._hooks.postponed):
            return await self.loops.supervise(coroutine)
        async with self._hooks.around_async(self.job):
            with self._catching_leaving():
                value = await self.loops.supervise(coroutine)
                self._check_outcome(value)
                return value
        # Only reached if an exception was caught above. The Leaving of a wait was hidden from the
        # hooks, but the caller needs it.
        if self.state.waits:
            raise Leaving

    @contextlib.contextmanager
    def _catching_leaving(self) -> Iterator[None]:
        """Catch Leaving. If a failed checkpoint has caused it, raise that error instead."""
        try:
            yield
        except BaseException as error:  # noqa: BLE001  # raised again unless it is Leaving
            self._raise_unless_leaving(error)
        self._raise_checkpoint_failure()

    def _raise_unless_leaving(self, error: BaseException) -> None:
        """Raise a function's exception again, unless it is the Leaving of this run's wait or failed
        checkpoint. Two mistakes of the task are raised as a RuntimeError that explains them."""
        has_own_transaction = self.store.is_used or self.follow_ups or self.with_ack
        if isinstance(error, SystemExit) and has_own_transaction:
            # After sys.exit(0), the pool would acknowledge the message without that transaction.
            raise RuntimeError(
                "a task with steps or follow-ups called sys.exit(): return instead"
            ) from error
        if self.state.waits or self.store.failure:
            if _comes_from_leaving(error):
                return
        elif isinstance(error, Leaving):
            raise RuntimeError(
                "the task has awaited a step or wait of a run that has ended: do "
                "not share their asyncio tasks between jobs"
            ) from error
        raise error

    def _raise_checkpoint_failure(self) -> None:
        """Raise the error of a failed checkpoint, even if the task or a hook has caught it."""
        if self.store.failure is not None:
            raise self.store.failure

    def _check_outcome(self, value: object) -> None:
        """Raise an error that fails the job although its function has returned: a failed
        checkpoint, or a result that cannot be stored. Call it inside the hooks, so they see it."""
        self._raise_checkpoint_failure()
        # Without hooks, `_finish` encodes the result.
        if self._hooks and self.message.is_job and not self.state.waits:
            try:
                self._result = self._encode_result(value)
            except TaskError as error:
                self._fault = error  # so that no hook can suppress it
                raise

    # --- around a step

    @property
    def needs_expiry(self) -> bool:
        """Whether to call `read_expiry` before `before_step`. That call is separate because it
        sends a request, which an async task must do in a thread."""
        return self._can_expire is None and Cause.SHUTDOWN in self.control.causes

    def read_expiry(self) -> None:
        """Ask the cluster whether the message has a ttl. `before_step` needs that at shutdown."""
        self._can_expire = can_expire(self.store)

    def before_step(self, is_async: bool = False) -> None:
        """Leave instead of starting a step, if the job is cancelled or the pool is stopping."""
        causes = self.control.causes
        if not causes:
            return
        if sys.exception() is not None:  # the step cleans up after an exception, so let it run
            return
        if Cause.CANCELLED in causes:
            if not is_async:  # an async job gets the exception from its event loop
                self._raise_pending_exception()
        elif Cause.SHUTDOWN in causes:
            is_in_transaction = self._commits is not None and self._commits.are_open
            # Leaving now would lose the work of an outer step, or roll back that of earlier steps.
            if not (enclosing_steps.get() or is_in_transaction):
                self._leave_for_shutdown()

    def _raise_pending_exception(self) -> None:
        """Raise the Cancelled of a cancel, unless it has already been raised in the job."""
        error = self.control.take()
        if error:
            self.control.was_interrupted = True
            raise error

    def _leave_for_shutdown(self) -> None:
        """Leave the remaining steps to another pool. If the job might not run again, because it has
        a ttl or no attempt left, it continues here during the grace time."""
        if self._can_expire is None or self._can_expire:
            return
        attempts = self.task.policy.attempts
        if attempts is None:
            # Suspend the job for a wait that is already over. Such a release uses no attempt.
            self.state.waits["shutdown"] = Pending(self.store.now())
            raise Leaving
        if self.message.deliveries < attempts:
            self.store.fail(_Shutdown(0, ending_of(Cause.SHUTDOWN).reason))

    def watching_commits(self, key: str) -> contextlib.AbstractContextManager[Any]:
        """Return a context that watches the Django queries of a step's function.

        After the block, the value of `with ... as` is truthy if the step has written to a database
        in a transaction that is still open. `key` names the step's UNCOMMITTED entry."""
        if self._commits is None and "django.db" in sys.modules:
            from raftnet.tasks.integrations.commits import Commits

            self._commits = Commits(self.store)
        if self._commits is None:
            return _NO_CONTEXT
        return self._commits.watching(key)

    def fail_uncommitted(self, key: str) -> NoReturn:
        """Reject the job, because a stored step's database writes may be lost. `key` names the
        step's UNCOMMITTED entry."""
        self.store.fail(
            TaskError(
                f"the step {key.removeprefix(UNCOMMITTED)!r:.60} is stored, but its database "
                "transaction was rolled back or never reported a commit: move transaction.atomic "
                "into the step, and rename the step to run it again"
            )
        )

    # --- after the function has returned, or has left for a wait

    @property
    def _pool_acknowledges(self) -> bool:
        """Whether the job needs no transaction of its own, so that the pool can acknowledge it."""
        if self.store.is_used or self.follow_ups or self.with_ack:
            return False
        # The child of a gather must wake its parent, unless the pool does that.
        return not self._marker or self.control.pool_wakes_parents

    def _finish(self, value: object) -> object:
        """Suspend the job if it waits, or else complete it. Returns the encoded result if the pool
        has to acknowledge the message."""
        self._raise_checkpoint_failure()
        if self._commits is not None:
            with self._catching_leaving():
                for rolled_back in self._commits.finish():
                    self.fail_uncommitted(rolled_back)
        if self.state.waits:
            self._suspend()
            return None

        result = None
        if self._result is not _NOT_ENCODED:
            result = self._result
        elif self.message.is_job:  # only then does the cluster keep a result
            result = self._encode_result(value)
        if self.reported:
            self.connection.report(Report(self.message, self.reported, is_final=True))
        if self._pool_acknowledges:
            self.control.is_child = bool(self._marker and self.message.is_job)
            return result
        self._acknowledge(result)
        return None

    def _suspend(self) -> None:
        """Release the message until its first wait is over, unless the job is cancelled."""
        # After a short wait, a cancelled job would be ready again before the pool can remove it.
        if Cause.CANCELLED in self.control.causes:
            raise Cancelled
        with self._catching_leaving():
            settling.suspend(self.store, self.inbox, self.state.waits)

    def _acknowledge(self, result: object) -> None:
        """Acknowledge the message in one transaction with the follow-ups. Then wake the parent."""
        with self._catching_leaving(), self.store.guarded():
            operations: list[Operation] = []
            if self._marker:
                operations += children.take_wake_request(self.message)
            operations.append({"ack": self.message, "result": result})
            operations += self.with_ack
            operations += merged(self.follow_ups)
            if self.store.is_used and not self.reported:  # delete the report of an earlier run
                operations.append({"delete": self.store.keys.progress})
            results = settling.succeed(self.store, self.inbox, operations)
            if self._marker:
                children.wake_parent(self.message, results[0])

    def _encode_result(self, value: object) -> object:
        """Return the JSON value of the task's result. Raises TaskError if it cannot be stored."""
        note: notes.Note = {}
        try:
            result = self.task.signature.encode_result(value, note)
            if result is not None:
                as_json(result)  # checks its size
        except (TypeError, RaftnetError) as error:
            raise TaskError(str(error)) from None
        if note and notes.has_zone(note):
            self.warn_once(
                "a model in its result loses the name of a time zone: return a "
                "dataclass, or convert the time to datetime.UTC"
            )
        return result

    # --- after an exception

    def _fail(self, error: BaseException) -> None:
        """Give `control` the facts from which it decides how the attempt ends, and prepare the
        job's keys for a retry. Usually the pool then settles the message."""
        message = self.message
        is_unstarted = self.is_unable or wrappers.is_refused_call(self.task.function, error)
        self.control.exception_cause = self._cause_of(error, is_unstarted)
        if message.settled or is_clean_exit(error):
            return
        if self._commits is not None:
            # A step that was rolled back keeps its UNCOMMITTED entry, which rejects the retry.
            self._commits.finish()
        if not self.control.forced_cause:
            if is_unstarted:
                self.control.ending_without_start = retrying.ending_without_start(message, error)
            elif isinstance(error, _Shutdown):
                forgiving.forgive_this_attempt(self.store)
            else:
                forgiving.count_failure(self.store, error)
        self.inbox.reopen(error)
        settling.prepare_retry(self.store, self.inbox)

        ending = self.control.ending(message, error)
        if ending.verb == "reject":
            forgiving.delete_counts(self.store)
        if self.reported and (ending == CANCELLED or ending.verb == "reject"):
            self.connection.report(Report(message, self.reported, is_final=True))
        if self.control.forced_cause:
            # After a cancel or a time limit, the pool settles the message, once the job's threads
            # and processes have ended.
            return
        if ending.verb != "release" and (self._marker or self.task.on_failure):
            self._settle_failure(ending)

    def _cause_of(self, error: BaseException, is_unstarted: bool) -> Cause:
        """Return where an exception came from. Only RAISED uses one of the task's retries."""
        if isinstance(error, _Shutdown):
            return Cause.SHUTDOWN
        if is_unstarted and retrying.is_unknown_task(error):
            return Cause.UNKNOWN_TASK
        if is_unstarted or self.is_preparing or error is self.store.failure or error is self._fault:
            return Cause.UNABLE
        return Cause.RAISED

    def _settle_failure(self, ending: Ending) -> None:
        """Nack or reject the message without the pool. A child does so to wake its parent if it
        becomes a dead letter. A task with on_failure does so because an older pool would not call
        that function. If a request fails here, the pool settles the message after all."""
        message = self.message
        with contextlib.suppress(RaftnetError):
            if self.task.on_failure:
                outcome = failures.settle_now(message, ending)
            else:
                outcome = settle(message, ending)
            if outcome == Outcome.DEAD_LETTERED and self._marker:
                request, _ = message.client.execute(children.take_wake_request(message))
                children.wake_parent(message, request)


def _comes_from_leaving(error: BaseException) -> bool:
    """Return whether the error is Leaving, or its effect on the parallel branches of a task."""
    import asyncio
    from concurrent import futures

    if isinstance(error, Leaving | asyncio.CancelledError | futures.CancelledError):
        return True
    # A TaskGroup may raise Leaving together with a real failure. The task's handlers have not seen
    # that failure, so it is left to the next run.
    return isinstance(error, BaseExceptionGroup) and error.subgroup(Leaving) is not None


def _run_on_loop(
    coroutine: Coroutine[Any, Any, object], loop: "AbstractEventLoop | None"
) -> object:
    """Run a coroutine on the worker's loop, which may be running in another thread."""
    import asyncio

    if loop is None:
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(coroutine)
    if loop.is_running():
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()
    return loop.run_until_complete(coroutine)
