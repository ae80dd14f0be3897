"""Run: one delivery of a task's message. It calls the function, and ends the job.

A job without steps, follow-ups or a parent leaves its message to the pool, which acknowledges many
at once. Any other job settles its message itself, in one transaction with all that depends on it.
"""

import asyncio
import contextlib
import contextvars
import sys
import threading
from collections.abc import Callable, Coroutine, Iterator, Mapping, Sequence
from concurrent import futures
from dataclasses import dataclass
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
from raftnet.client.values.endings import CANCELLED
from raftnet.client.values.receipts import settle
from raftnet.client.values.results import as_json
from raftnet.client.workers.attempts import (
    DEFAULT_POLICY,
    Cause,
    Policy,
    ending_of,
    is_clean_exit,
)
from raftnet.client.workers.interrupting import interruptibly
from raftnet.client.workers.reporting import Report
from raftnet.tasks import children, notes, settling, tracing, wrappers
from raftnet.tasks.calls import Operation, merged
from raftnet.tasks.checkpoints import FORGIVEN, Checkpoints, Leaving, TaskError
from raftnet.tasks.connection import Connection
from raftnet.tasks.events import Inbox
from raftnet.tasks.loops import Loops
from raftnet.tasks.progress import Pending, Progress, enclosing
from raftnet.tasks.signatures import Signature

if TYPE_CHECKING:
    from raftnet.tasks.commits import Commits


class _WithMessage:
    """Not a field, so that a job can still be compared, pickled and passed to `asdict`."""

    __slots__ = ("_message",)


@dataclass(frozen=True, slots=True)
class RunningJob(_WithMessage):
    """The result of `current()`. `attempt` starts at 1, and does not count waits. `tick` is the
    planned Unix time if a schedule has enqueued the job."""

    task: str
    id: int
    queue: str
    attempt: int
    tick: int | None = None

    @property
    def cancelled(self) -> bool:
        """Whether the job should stop now: it is cancelled, past a limit, or has lost its lease."""
        message = getattr(self, "_message", None)
        return message is not None and message.cancelled


@dataclass(frozen=True)
class Definition:
    """A task's function and its options for workers."""

    function: Callable[..., Any]
    signature: Signature
    is_async: bool
    policy: Policy = DEFAULT_POLICY


UNCOMMITTED = "uncommitted "       # the prefix of an entry; see commits.py
_NOTHING = contextlib.nullcontext()
Hook = Callable[[RunningJob], contextlib.AbstractContextManager[Any]]
active: contextvars.ContextVar["Run | None"] = contextvars.ContextVar("raftnet task", default=None)


class Run:
    """One run of a job. Creating it raises TypeError if the arguments do not fit the function.

    `follow_ups` are the enqueues of `then`, and `with_ack` any other operations for the transaction
    that acknowledges the message."""

    in_process: ClassVar[set["Run"]] = set()        # the runs that have not ended

    def __init__(self, task: Definition, message: LeasedMessage, body: dict[str, Any],
                 connection: Connection, hooks: Sequence[Hook],
                 known: Mapping[str, Definition]) -> None:
        self.task, self.message, self.body, self.connection = task, message, body, connection
        self.known = known      # the app's tasks, by name
        self.store = Checkpoints(message, connection.now)
        self.progress, self.inbox = Progress(self.store), Inbox(self.store)
        self.loops = Loops(self.progress, self.inbox, connection)
        self.follow_ups: list[Operation] = []
        self.with_ack: list[Operation] = []
        self.reported = b""     # the newest value of `report`
        self.is_unable = False  # while true, an exception is not the task's fault
        self.control = self.store.control
        self.control.policy = task.policy
        self._hooks = hooks
        self._commits: Commits | None = None
        self._parent = body["parent"] if isinstance(body.get("parent"), str) else None
        self._args, self._kwargs = task.signature.decode_arguments(
            body["args"], body["kwargs"],
            notes.unpack(body[notes.FIELD]) if notes.FIELD in body else None)

    @property
    def job(self) -> RunningJob:
        message, tick = self.message, str(self.body.get("tick"))
        is_time = tick.isascii() and tick.isdigit() and len(tick) < 20
        job = RunningJob(self.body["task"], message.id, message.queue, message.deliveries,
                         int(tick) if is_time else None)
        object.__setattr__(job, "_message", message)
        return job

    def warn_once(self, text: str) -> None:
        """Log a warning about the task's code, once in each worker process."""
        self.connection.warn_once(f"task {self.body['task']}: {text}")

    def watching_commits(self, entry: str) -> contextlib.AbstractContextManager[Any]:
        """Return the context of a step. Its value is true if the step needs a later commit."""
        if self._commits is None and "django.db" in sys.modules:
            from raftnet.tasks.commits import Commits
            self._commits = Commits(self.store)
        return _NOTHING if self._commits is None else self._commits.watching(entry)

    def fail_uncommitted(self, entry: str) -> NoReturn:
        """Reject the job, because a stored step's writes may be lost."""
        self.store.fail(TaskError(
            f"the step {entry.removeprefix(UNCOMMITTED)!r:.60} is stored, but its database "
            "transaction was rolled back or never reported a commit: move transaction.atomic into "
            "the step, and rename the step to run it again"))

    def before_step(self, is_async: bool = False) -> None:
        """Leave instead of starting a step, if the job is cancelled or the pool is stopping. A step
        that cleans up after an exception still runs."""
        causes, attempts = self.control.causes, self.task.policy.attempts
        if not causes or sys.exception() is not None:
            return
        if Cause.CANCELLED in causes:
            if not is_async and (error := self.control.take()):
                raise error
        elif Cause.SHUTDOWN in causes and not (
                enclosing.get() or self._commits and self._commits.are_open):
            if attempts is None:
                self.progress.waits["shutdown"] = Pending(self.store.now())
                raise Leaving
            if self.message.deliveries < attempts:      # its last attempt uses the grace time
                self.store.fail(Retry(0, ending_of(Cause.SHUTDOWN).reason))

    def _check_attempts(self) -> None:
        """Reject a job whose last attempt nobody could report."""
        used = self.message.deliveries - 1
        if (ending := ending_of(Cause.LOST, None, self.task.policy, used)).verb == "reject":
            raise Reject(ending.reason)

    def call(self, event_loop: Callable[[], asyncio.AbstractEventLoop] | None = None) -> object:
        """Run a plain task. Returns the result if the pool has to acknowledge the message."""
        if self._parent and self._drop_orphan():
            return None
        value, token = None, active.set(self)
        self.in_process.add(self)
        self.loops.thread = threading.get_ident()
        try:
            if self.message.deliveries > 1:
                self._check_attempts()
            with self._surroundings():
                try:
                    value = interruptibly(self.task.function, *self._args, **self._kwargs)
                    if type(value) is CoroutineType:    # a plain decorator hides an async function
                        value = _complete(self.loops.supervise(value), event_loop and event_loop())
                except BaseException as error:  # noqa: BLE001  # raised again unless it is Leaving
                    self._raise_unless_leaving(error)
                self._raise_failure()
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
        if self._parent and await asyncio.to_thread(self._drop_orphan):
            return None
        value, token = None, active.set(self)
        self.in_process.add(self)
        try:
            if self.message.deliveries > 1:
                self._check_attempts()
            with self._surroundings(), self._stopping():
                value = await self.loops.supervise(self.task.function(*self._args, **self._kwargs))
            return self._end(value) if self._is_plain else await asyncio.to_thread(self._end, value)
        except BaseException as error:
            if self.control.forced and not self.store.is_used:
                self._fail(error)       # it sends nothing, and thousands may be stopped at once
            elif not isinstance(error, GeneratorExit):
                await asyncio.to_thread(self._fail, error)
            raise
        finally:
            self.in_process.discard(self)
            active.reset(token)

    @property
    def _is_plain(self) -> bool:
        return not (self.store.is_used or self.follow_ups or self.with_ack or self._parent)

    def _drop_orphan(self) -> bool:
        with self._stopping():
            if children.is_orphan(self.store, self._parent or ""):
                children.drop(self.store)
        return self.message.settled

    def _surroundings(self) -> contextlib.AbstractContextManager[Any]:
        """Enter the trace and the hooks. They see a failed checkpoint, but not a wait."""
        if not (self._hooks or tracing.is_needed(self.body)):
            return _NOTHING
        with contextlib.ExitStack() as stack:
            stack.enter_context(tracing.incoming(self.message, self.body))
            for hook in self._hooks:
                stack.enter_context(hook(self.job))
            return stack.pop_all()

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
        result = self._encoded(value) if self.message.is_job else None
        if self.reported:
            self.connection.report(Report(self.message, self.reported, is_final=True))
        if self._is_plain:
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
        wake its parent if it is dead. Otherwise, and if a request fails here, the pool does."""
        message = self.message
        self.control.is_own_fault = not (error is self.store.failure or self.is_unable
                                         or wrappers.is_refused_call(self.task.function, error))
        if message.settled or is_clean_exit(error):
            return
        if self._commits is not None:
            self._commits.finish()      # the job keeps its own reason, and a retry finds the entry
        if 0 < (self.task.policy.retries or 0) < message.deliveries and not self.control.forced:
            with contextlib.suppress(Leaving):
                self.control.forgiven = self.store.entries.get(FORGIVEN, 0)
        settling.prepare_retry(self.store, self.inbox)
        ending = self.control.ending(message, error)
        if self.reported and (ending == CANCELLED or ending.verb == "reject"):
            self.connection.report(Report(message, self.reported, is_final=True))
        # A stopped job keeps its lease until its threads and processes have ended.
        if ending.verb == "release" or not self._parent or self.control.forced:
            return
        with contextlib.suppress(RaftnetError):
            outcome = settle(message, ending)
            if outcome == Outcome.DEAD_LETTERED:
                children.wake(message, message.client.execute(children.take_request(message))[0])


def _complete(coroutine: Coroutine[Any, Any, object],
              loop: asyncio.AbstractEventLoop | None) -> object:
    """Run a coroutine on the worker's loop, which may be running in another thread."""
    if loop is None:
        with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
            return runner.run(coroutine)
    if loop.is_running():
        return asyncio.run_coroutine_threadsafe(coroutine, loop).result()
    return loop.run_until_complete(coroutine)
