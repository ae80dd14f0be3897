"""The functions that a running task can call: step, sleep, gather, then and current."""

import asyncio
import contextlib
import contextvars
import inspect
import math
from collections.abc import Awaitable, Callable, Iterable, Iterator
from datetime import datetime
from typing import Any, Literal, ParamSpec, TypeVar, overload

from raftnet.client import JobError, MalformedError, RefusedError
from raftnet.client.values.times import FORMS, Time, to_seconds
from raftnet.tasks import children, values
from raftnet.tasks.calls import CALLS_LIMIT, Call, listed
from raftnet.tasks.checkpoints import TaskError
from raftnet.tasks.run import Run, RunningJob, active
from raftnet.tasks.signatures import result_annotation

Parameters = ParamSpec("Parameters")
Result = TypeVar("Result")
_in_step = contextvars.ContextVar("raftnet step", default=False)


def running() -> Run:
    """Return the run of the task that is calling."""
    if (run := active.get()) is None:
        raise RuntimeError("no task is running here: enqueue the task instead of calling it, in a "
                           "test inside `with app.testing():`")
    return run


def current() -> RunningJob:
    """Return the running job's `task`, `id`, `queue`, `attempt` and `tick`."""
    return running().job


def then(*calls: Call[Any]) -> None:
    """Enqueue the calls together with this job's acknowledgement: once if the job succeeds, and
    otherwise never."""
    run = running()
    if _in_step.get():
        raise TaskError("then() is called inside a step, which later runs skip: call it after "
                        "the step")
    run.follow_ups += [call.operation(run.connection.now()) for call in _listed(calls)]


# --- steps


def step(name: str, function: Callable[Parameters, Result], /, *args: Parameters.args,
         **kwargs: Parameters.kwargs) -> Result:
    """Call the function and store its result. Later runs of this job get the result without a call.
    The function's return annotation restores its type."""
    store = running().store
    with store.named("step", name) as key:
        if key not in store.entries:
            with _inside_step():
                value = function(*args, **kwargs)
            store.record(key, _stored(name, function, value))
        return _restored(name, function, store.entries[key])


async def astep(name: str, function: Callable[Parameters, Awaitable[Result]], /,
                *args: Parameters.args, **kwargs: Parameters.kwargs) -> Result:
    """Await the function, and store its result as `step` does."""
    store = running().store
    with store.named("step", name) as key:
        if key not in await asyncio.to_thread(lambda: store.entries):
            with _inside_step():
                found = function(*args, **kwargs)
                value = await found if inspect.isawaitable(found) else found
            await asyncio.to_thread(store.record, key, _stored(name, function, value))
        return _restored(name, function, store.entries[key])


@contextlib.contextmanager
def _inside_step() -> Iterator[None]:
    token = _in_step.set(True)
    try:
        yield
    finally:
        _in_step.reset(token)


def _stored(name: str, function: Callable[..., Any], value: object) -> list[Any]:
    """Return a step's entry: [JSON value], and the name of its type if that is a scalar. Functions
    such as uuid4 and datetime.now have no annotation."""
    if inspect.iscoroutine(value):
        value.close()
        raise TaskError(f"the function of the step {name!r} is async: write `await astep(...)`")
    annotation = result_annotation(function)
    kinds = [kind for kind, scalar in values.SCALARS.items()
             if annotation is Any and isinstance(value, scalar)]
    try:
        return [values.encode(value, values.SCALARS[kinds[0]] if kinds else annotation,
                              f"the result of the step {name!r}"), *kinds[:1]]
    except TypeError as error:
        raise TaskError(str(error)) from None


def _restored(name: str, function: Callable[..., Any], entry: list[Any]) -> Any:
    annotation = values.SCALARS[entry[1]] if entry[1:] else result_annotation(function)
    return values.decode(entry[0], annotation, f"the stored result of the step {name!r}")


# --- waits


def sleep(name: str, time: Time | datetime) -> None:
    """Continue after this time, or at this datetime. The job holds no worker meanwhile, and its
    function then starts again from the first line."""
    with running().store.named("sleep", name) as key:
        _sleep(key, time)


async def asleep(name: str, time: Time | datetime) -> None:
    """`sleep` for async tasks."""
    await _in_thread("sleep", name, lambda key: _sleep(key, time))


async def _in_thread(kind: str, name: str, wait: Callable[[str], Result]) -> Result:
    with running().store.named(kind, name) as key:
        await asyncio.sleep(0)      # lets other waits of an asyncio.gather begin too
        return await asyncio.to_thread(wait, key)


def _sleep(key: str, time: Time | datetime) -> None:
    run = running()
    with run.store.lock:
        entries, now = run.store.entries, run.connection.now()
        if key not in entries:
            entries[key] = _end_of(time, now)
        if (left_s := entries[key] - now) >= 0.001:
            run.store.wait(left_s)


def _end_of(time: Time | datetime, now: float) -> float:
    if isinstance(time, datetime) and time.utcoffset() is not None:
        return time.timestamp()
    with contextlib.suppress(MalformedError):
        if math.isfinite(seconds := to_seconds(time, "time")):
            return now + seconds
    raise TaskError(f"sleep needs a datetime with a time zone, or {FORMS}, not {time!r:.100}")


@overload
def gather(name: str, calls: Iterable[Call[Result]],
           errors: Literal[False] = False) -> list[Result]: ...
@overload
def gather(name: str, calls: Iterable[Call[Result]], errors: bool) -> list[Result | JobError]: ...


def gather(name: str, calls: Iterable[Call[Any]], errors: bool = False) -> list[Any]:
    """Enqueue each call exactly once, wait for all as `sleep` waits, and return their results in
    order. Raises ChildError if one has failed; with `errors`, a JobError takes its place."""
    with running().store.named("gather", name) as key:
        return _gather(key, _listed(calls), errors)


def _listed(calls: Iterable[Call[Any]]) -> list[Call[Any]]:
    try:
        return listed(calls)
    except RefusedError as error:
        if error.limit != CALLS_LIMIT:      # from the task's own generator
            raise
        raise TaskError(str(error)) from None


def _gather(key: str, calls: list[Call[Any]], errors: bool) -> list[Any]:
    run = running()
    entry = children.gather(run.store, key, calls, errors, run.connection.now())
    signatures = {name: task.signature for name, task in run.known.items()} | {
        call.task: call.signature for call in calls}
    results = []
    for place, task in enumerate(children.expanded(entry["tasks"])):
        data = entry["results"][place]
        if failure := entry["failed"].get(str(place)):
            results.append(JobError(f"{task} failed: {failure[1] or failure[0]}", *failure))
        elif signature := signatures.get(task):
            results.append(signature.decode_result(data))
        else:
            results.append(values.decode(data, Any, f"the result of {task}"))
    return results


@overload
async def agather(name: str, calls: Iterable[Call[Result]],
                  errors: Literal[False] = False) -> list[Result]: ...
@overload
async def agather(name: str, calls: Iterable[Call[Result]],
                  errors: bool) -> list[Result | JobError]: ...


async def agather(name: str, calls: Iterable[Call[Any]], errors: bool = False) -> list[Any]:
    """`gather` for async tasks."""
    found = _listed(calls)
    return await _in_thread("gather", name, lambda key: _gather(key, found, errors))
