"""The functions with which a task waits without a worker: sleep, receive and gather."""

import contextlib
import math
from collections.abc import Callable, Iterable
from datetime import datetime
from typing import Any, Literal, TypeVar, overload

from raftnet.client import JobError, MalformedError
from raftnet.client.core.logs import warn
from raftnet.client.values.storedsteps import expanded
from raftnet.client.values.times import FORMS, Time, to_seconds
from raftnet.tasks.calls import Call
from raftnet.tasks.running.run import Run
from raftnet.tasks.serialization import scalars, values
from raftnet.tasks.steps import checked_calls, running
from raftnet.tasks.workflows import children, matching
from raftnet.tasks.workflows.checkpoints import Leaving, TaskError
from raftnet.tasks.workflows.runstate import Pending, enclosing, is_due

Result = TypeVar("Result")
Timeout = Time | datetime | None


def _wait(kind: str, name: str, check: Callable[[Run, str], Any]) -> Any:
    run = running()
    with run.progress.named(kind, name) as key:
        run.inbox.is_fresh = False
        if not isinstance(found := run.progress.check(key, lambda: check(run, key)), Pending):
            return found
        if run.loops.has_branches:
            run.warn_once(f"{kind}() stops all parallel branches: write `await a{kind}(...)`")
        run.progress.waits[key] = found
        run.progress.abandon(enclosing.get())
        raise Leaving


async def _await(kind: str, name: str, check: Callable[[Run, str], Any]) -> Any:
    run = running()
    scheduler = run.loops.scheduler()
    async with scheduler.calling(kind, name) as key:
        return await scheduler.wait(key, lambda: check(run, key))


def _end_of(time: Time | datetime, run: Run, what: str) -> float:
    if isinstance(time, datetime) and time.utcoffset() is not None:
        return time.timestamp()
    with contextlib.suppress(MalformedError):
        if math.isfinite(seconds := to_seconds(time, "time")):
            return run.connection.now() + seconds
    raise TaskError(f"{what} needs a datetime with a time zone, or {FORMS}, not {time!r:.100}")


def _deadline(timeout: Timeout, run: Run) -> float | None:
    return None if timeout is None or timeout == math.inf else _end_of(timeout, run, "timeout")


# --- sleep


def sleep(name: str, time: Time | datetime) -> None:
    """Continue after this time, or at this datetime. The job holds no worker meanwhile, and its
    function then starts again from the first line."""
    _wait("sleep", name, lambda run, key: _sleep(run, key, time))


async def asleep(name: str, time: Time | datetime) -> None:
    """`sleep` for async tasks."""
    await _await("sleep", name, lambda run, key: _sleep(run, key, time))


def _sleep(run: Run, key: str, time: Time | datetime) -> Pending | None:
    if key not in run.store.entries:
        run.store.note({key: _end_of(time, run, "sleep")})
    end = run.store.entries[key]
    return None if is_due(end, run.connection.now()) else Pending(end)


# --- receive


@overload
def receive(name: str, type: type[Result], *, timeout: Timeout = None) -> Result: ...
@overload
def receive(name: str, type: Any = Any, *, timeout: Timeout = None) -> Any: ...


def receive(name: str, type: Any = Any, *, timeout: Timeout = None) -> Any:
    """Wait as `sleep` does for the event that `job.send(name, value)` sends, and return its value
    as this type. Raises TimeoutError after `timeout`. Later runs get the same outcome."""
    return _wait("receive", name, lambda run, key: _receive(run, key, name, type, timeout))


@overload
async def areceive(name: str, type: type[Result], *, timeout: Timeout = None) -> Result: ...
@overload
async def areceive(name: str, type: Any = Any, *, timeout: Timeout = None) -> Any: ...


async def areceive(name: str, type: Any = Any, *, timeout: Timeout = None) -> Any:
    """`receive` for async tasks."""
    return await _await("receive", name, lambda run, key: _receive(run, key, name, type, timeout))


def _receive(run: Run, key: str, name: str, annotation: Any, timeout: Timeout) -> Any:
    if isinstance(annotation, Time | datetime):
        raise TaskError(f"the second argument of receive must be a type, not {annotation!r:.100}: "
                        "pass a time as timeout=")
    return run.inbox.receive(key, name, annotation, _deadline(timeout, run))


# --- gather


@overload
def gather(name: str, calls: Iterable[Call[Result]], errors: Literal[False] = False, *,
           timeout: Timeout = None) -> list[Result]: ...
@overload
def gather(name: str, calls: Iterable[Call[Result]], errors: bool, *,
           timeout: Timeout = None) -> list[Result | JobError]: ...


def gather(name: str, calls: Iterable[Call[Any]], errors: bool = False, *,
           timeout: Timeout = None) -> list[Any]:
    """Enqueue each call exactly once, wait for all as `sleep` waits, and return their results in
    order. Raises ChildError if one has failed; with `errors`, a JobError takes its place. After
    `timeout`, it cancels the children that are not running, and raises TimeoutError."""
    found = checked_calls(calls)
    return _wait("gather", name, lambda run, key: _gather(run, key, found, errors, timeout))


@overload
async def agather(name: str, calls: Iterable[Call[Result]], errors: Literal[False] = False, *,
                  timeout: Timeout = None) -> list[Result]: ...
@overload
async def agather(name: str, calls: Iterable[Call[Result]], errors: bool, *,
                  timeout: Timeout = None) -> list[Result | JobError]: ...


async def agather(name: str, calls: Iterable[Call[Any]], errors: bool = False, *,
                  timeout: Timeout = None) -> list[Any]:
    """`gather` for async tasks."""
    found = checked_calls(calls)
    return await _await("gather", name, lambda run, key: _gather(run, key, found, errors, timeout))


def _gather(run: Run, key: str, calls: list[Call[Any]], errors: bool,
            timeout: Timeout) -> list[Any] | Pending:
    entry = children.gather(run.store, key, calls, errors, _deadline(timeout, run),
                            run.body.get("groups"))
    if isinstance(entry, Pending):
        return entry
    tasks = expanded(entry["tasks"])
    places = matching.places(key, entry["calls"], calls) if "calls" in entry else None
    if places is None and "calls" in entry:
        warn(f"job {run.message.id}: the calls of {key!r:.100} have changed since they were "
             "enqueued, and it returns the results of the earlier calls: get the items from a step")
    signatures = {name: task.signature for name, task in run.known.items()} | {
        call.task: call.signature for call in calls}
    results = []
    for place in places or range(len(tasks)):
        task, text = tasks[place], entry.get("texts", {}).get(str(place))
        data = scalars.loads(text) if text else entry["results"][place]
        if failure := entry["failed"].get(str(place)):
            results.append(JobError(f"{task} failed: {failure[1] or failure[0]}", *failure))
        elif signature := signatures.get(task):
            results.append(signature.decode_result(data))
        else:
            results.append(values.decode(data, Any, f"the result of {task}"))
    return results
