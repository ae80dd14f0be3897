"""The functions that a running task can call without waiting: step, then, report and current."""

import contextlib
import inspect
import threading
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, ParamSpec, TypeVar

from raftnet.client import RefusedError
from raftnet.client.values.storedsteps import VALUE_BYTES_MAX, Entries
from raftnet.client.workers import reporting
from raftnet.client.workers.interrupting import interruptibly
from raftnet.tasks import headers
from raftnet.tasks.calls import CALLS_LIMIT, Call, UniqueError, dumps, listed
from raftnet.tasks.running.run import UNCOMMITTED, Run, active
from raftnet.tasks.runningjob import RunningJob
from raftnet.tasks.serialization import notes, values
from raftnet.tasks.serialization.roundtrip import HANDLES, show
from raftnet.tasks.serialization.signatures import result_annotation
from raftnet.tasks.workflows import parts
from raftnet.tasks.workflows.checkpoints import Leaving, TaskError
from raftnet.tasks.workflows.runstate import TIME, Step, enclosing

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
_NOTES = "notes "       # the prefix of an entry


def running() -> Run:
    """Return the run of the task that is calling."""
    if (run := active.get()) is not None:
        return run
    if Run.in_process and threading.current_thread() is not threading.main_thread():
        raise RuntimeError("no task is running in this thread: call this from the task's own "
                           "thread, or start the thread with asyncio.to_thread or "
                           "contextvars.copy_context().run")
    raise RuntimeError("no task is running here: enqueue the task instead of calling it, in a "
                       "test inside `with app.testing():`")


def current() -> RunningJob:
    """Return the running job's `task`, `id`, `queue`, `attempt`, `tick`, `args`, `kwargs`,
    `headers` and `cancelled`."""
    return running().job


def report(value: object) -> None:
    """Publish a JSON value of up to 1 KiB as `job.progress().value`. This never blocks or raises,
    and does nothing outside a job."""
    if (run := active.get()) is None:
        return
    with contextlib.suppress(Exception):
        if len(data := dumps(value)) <= reporting.BYTES_MAX:
            run.reported = data
            return run.connection.report(reporting.Report(run.message, data))
    run.warn_once("report() ignores a value that is not JSON or exceeds 1 KiB: pass a number, or a "
                  "small dict of numbers and strings")


def then(*calls: Call[Any]) -> None:
    """Enqueue the calls together with this job's acknowledgement: once if the job succeeds, and
    otherwise never."""
    run = running()
    if enclosing.get():
        raise TaskError("then() is called inside a step, which later runs skip: call it after "
                        "the step")
    run.follow_ups += [call.operation(run.connection.now()) for call in checked_calls(calls)]


def checked_calls(calls: Iterable[Call[Any]]) -> list[Call[Any]]:
    """Return the calls with the job's headers. Raises TaskError if they cannot be enqueued."""
    try:
        found = listed(calls)
    except UniqueError as error:
        raise TaskError(str(error)) from None
    except RefusedError as error:
        if error.limit != CALLS_LIMIT:      # from the task's own generator
            raise
        raise TaskError(str(error)) from None
    run = running()
    inherited = headers.from_source(run.app.headers) | run.headers
    return [call.with_headers(inherited) for call in found]


def step(name: str, function: Callable[Parameters, Result], /, *args: Parameters.args,
         **kwargs: Parameters.kwargs) -> Result:
    """Call the function and store its result. Later runs of this job get the result without a call.
    The function's return annotation restores its type."""
    run = running()
    with run.progress.named("step", name) as key:
        annotation, mark = result_annotation(function), UNCOMMITTED + name
        if key not in run.store.entries:
            _check_function("step", name, function)
            if run.needs_expiry:
                run.read_expiry()
            run.before_step()
            with run.progress.step(key) as running_step:
                with run.watching_commits(mark) as uncommitted:
                    value = interruptibly(function, *args, **kwargs)
                    changes = _changes(run, running_step, name, annotation, value)
                run.store.record(changes | ({mark: True} if uncommitted else {}))
        elif mark in run.store.entries:
            run.fail_uncommitted(mark)
        return _restored(name, annotation, run.store.entries, key)


async def astep(name: str, function: Callable[Parameters, Awaitable[Result]], /,
                *args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
    """Await the function, and store its result as `step` does."""
    run = running()
    scheduler, store = run.loops.scheduler(), run.store
    async with scheduler.calling("step", name) as key:
        annotation = result_annotation(function)
        await scheduler.turn(key)
        if key not in store.entries:
            _check_function("astep", name, function)
            if run.needs_expiry:
                await scheduler.request(run.read_expiry)
            run.before_step(is_async=True)
            async with scheduler.step(key) as running_step:
                try:
                    found = function(*args, **kwargs)
                    value = await found if inspect.isawaitable(found) else found
                except BaseException:
                    if TIME + key not in store.entries:     # its place in the order of a replay
                        store.note_for_later_runs(run.progress.times(key, running_step.began))
                    raise
                await scheduler.request(
                    store.record, _changes(run, running_step, name, annotation, value))
        return _restored(name, annotation, store.entries, key)


def _check_function(caller: str, name: str, function: object) -> None:
    if not callable(function):
        if inspect.iscoroutine(function):
            function.close()
        raise TaskError(f"the step {name!r} needs a function, not its result {show(function)}: "
                        f"write {caller}(name, f, x), not {caller}(name, f(x))")


def _changes(run: Run, finished: Step, name: str, annotation: Any, value: object) -> Entries:
    """Return a step's entries. The first has its JSON value, and the name of its type if that is a
    scalar or a job, because functions such as uuid4 and datetime.now have no annotation."""
    if finished not in run.progress.running:    # its function has caught Leaving
        raise Leaving
    if inspect.iscoroutine(value):
        value.close()
        raise TaskError(f"the function of the step {name!r} is async: write `await astep(...)`")
    named = values.SCALARS | HANDLES if annotation is Any else {}
    kinds = [kind for kind, each in named.items() if isinstance(value, each)]
    what, note = f"the result of the step {name!r}", notes.Note()
    try:
        data = values.encode(value, named[kinds[0]] if kinds else annotation, what, note)
    except TypeError as error:
        raise TaskError(str(error)) from None
    if (size := len(dumps(data))) > VALUE_BYTES_MAX:
        with run.store.guarded():
            parts.check_size(size, VALUE_BYTES_MAX, f"{what} is")
    return ({finished.key: [data, *kinds[:1]]} | run.progress.times(finished.key, finished.began)
            | ({_NOTES + finished.key: notes.pack(note)} if note else {}))


def _restored(name: str, annotation: Any, entries: Entries, key: str) -> Any:
    (data, *kind), note = entries[key], entries.get(_NOTES + key)
    return values.decode(data, (values.SCALARS | HANDLES)[kind[0]] if kind else annotation,
                         f"the stored result of the step {name!r}", note and notes.unpack(note),
                         values.READING_STORED)
