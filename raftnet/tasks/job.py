"""TaskJob, the handle on an enqueued call, and its JSON form."""

import functools
import sys
import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Never, Protocol, Self

from raftnet.client import Client, Job, JobProgress
from raftnet.client.values.results import read_result
from raftnet.client.values.times import Time
from raftnet.tasks.connection import Connection
from raftnet.tasks.headers import Source
from raftnet.tasks.running.run import active_run
from raftnet.tasks.serialization import tagged, values
from raftnet.tasks.serialization.scalars import parse_float
from raftnet.tasks.serialization.signatures import Signature
from raftnet.tasks.variables import Variable
from raftnet.tasks.workflows import events


class _TaskSet(Protocol):
    """The attributes of a TaskSet that tasks and jobs use."""

    @property
    def on_commit(self) -> bool: ...

    @property
    def connection(self) -> Connection: ...

    def signature_of(self, task: str) -> Signature | None: ...

    def variable_of(self, task: str) -> Variable: ...


class Connected(Protocol):
    """The attributes of an App that its tasks and jobs use."""

    name: str
    headers: Source | None

    @property
    def _task_set(self) -> _TaskSet: ...


apps = weakref.WeakKeyDictionary[Connected, None]()  # all of the process's apps, oldest first


def missing_attribute(spellings: Mapping[str, str]) -> Callable[[object, str], Never]:
    """Return a __getattr__ that helps users of other task queues. `spellings` maps their names,
    such as `delay`, to ours, which the AttributeError then suggests."""

    def fail(owner: object, name: str) -> Never:
        text = f"{type(owner).__name__!r} object has no attribute {name!r}"
        if name in spellings:
            text += f": write .{spellings[name]}"
        raise AttributeError(text)

    return fail


@dataclass(frozen=True)
class TaskJob[Result]:
    """An enqueued call. `task.job(id)` finds it again."""

    queue: str
    id: int
    _app: Connected = field(repr=False, compare=False)
    _signature: Signature | None = field(repr=False, compare=False)

    if not TYPE_CHECKING:  # with a __getattr__, a type checker would accept every attribute
        __getattr__ = missing_attribute(
            {
                "get": "result()",
                "wait": "result()",
                "ready": "state()",
                "status": "state()",
                "revoke": "cancel()",
            }
        )

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the job with the name of its task, so that the receiver uses its own app."""
        if self._signature is None:
            return TaskJob, (self.queue, self.id, self._app, None)
        task = self._signature.name
        declaring_app = self._declaring_app(self._signature)
        enqueuing_app = None
        if self._app is not declaring_app:
            enqueuing_app = self._app  # an app is pickled by name too
        variable = declaring_app._task_set.variable_of(task)
        return _unpickle, (variable, self.queue, self.id, enqueuing_app)

    def __copy__(self) -> Self:
        return self  # it is immutable

    def __deepcopy__(self, memo: dict[int, Any]) -> Self:
        return self

    def state(self) -> str:
        """Return "pending", "done", "failed", or "unknown" if nothing is stored about the job."""
        return self._client_job(self._app_connection.client).state()

    def result(self, timeout_s: Time | None = None, **unknown: Never) -> Result:
        """Wait for the job and return its result. Raises JobError if the job failed, is unknown, or
        is still pending after `timeout_s`, and RuntimeError in the transaction that holds it."""
        check_wait("result", timeout_s, unknown)
        if timeout_s != 0 and "django.db" in sys.modules:
            from raftnet.tasks.integrations import transactions

            transactions.refuse_wait(self.queue, self.id, transactions.open_ones())
        return self._decode_result(self._read_result(self._app_connection.client, timeout_s))

    def progress(self) -> JobProgress:
        """Return the attempt and the last failure of a pending job, whether it is `running`, and
        the `value` of its newest report."""
        return self._decode_progress(self._client_job(self._app_connection.client).progress())

    def cancel(self, *, running: bool = False) -> bool:
        """Remove the job's message. Returns False if the job has ended, or is running and `running`
        is false. With `running`, its pool stops it soon, and its children are cancelled too."""
        return self._client_job(self._app_connection.client).cancel(running=running)

    def send(self, name: str, value: object = None) -> bool:
        """Store an event for the job's `receive`, and wake the job. Returns False if the job has
        ended, already has an event with this name, or has stored that event's timeout."""
        job = self._client_job(self._app_connection.client)
        return job.send(name, events.encode(name, value, self._is_typed))

    async def asend(self, name: str, value: object = None) -> bool:
        """`send` for asyncio."""
        data = events.encode(name, value, self._is_typed)
        return await self._app_connection.awaited(
            lambda client: self._client_job(client).send(name, data)
        )

    async def astate(self) -> str:
        """`state` for asyncio."""
        return await self._app_connection.awaited(lambda client: self._client_job(client).state())

    async def aresult(self, timeout_s: Time | None = None, **unknown: Never) -> Result:
        """`result` for asyncio."""
        check_wait("aresult", timeout_s, unknown)
        if timeout_s != 0 and "django.db" in sys.modules:
            from raftnet.tasks.integrations import transactions

            refuse_wait = functools.partial(transactions.refuse_wait, self.queue, self.id)
            await transactions.with_open_ones(refuse_wait, self._app_connection.is_testing)
        data = await self._app_connection.awaited(
            lambda client: self._read_result(client, timeout_s)
        )
        return self._decode_result(data)

    async def aprogress(self) -> JobProgress:
        """`progress` for asyncio."""
        progress = await self._app_connection.awaited(
            lambda client: self._client_job(client).progress()
        )
        return self._decode_progress(progress)

    async def acancel(self, *, running: bool = False) -> bool:
        """`cancel` for asyncio."""
        return await self._app_connection.awaited(
            lambda client: self._client_job(client).cancel(running=running)
        )

    @property
    def _is_typed(self) -> bool:
        """False if the job's task belongs to an app with typed=False."""
        return self._signature is None or self._signature.is_typed

    @property
    def _app_connection(self) -> Connection:
        return self._app._task_set.connection

    def _declaring_app(self, signature: Signature) -> Connected:
        """Return the app of the job's task. One app may enqueue the task of another."""
        candidates = [self._app, *apps]
        for app in candidates:
            if app._task_set.signature_of(signature.name) is signature:
                return app
        for app in candidates:  # the task was redefined since
            if app._task_set.signature_of(signature.name) is not None:
                return app
        raise TypeError(
            f"cannot pickle a job of the task {signature.name}, whose app no longer "
            "exists: define both at the top level of a module"
        )

    def _client_job(self, client: Client) -> Job:
        """Return the client's own handle on this job. `client` may also be an AsyncClient."""
        return client.queue(self.queue).job(self.id)

    def _read_result(self, client: Client, timeout_s: Time | None) -> Any:
        """Wait for the result as a JSON value. With an AsyncClient, return an awaitable."""
        job = self._client_job(client)
        if self._signature is None:
            return job.result(timeout_s)
        return job.result(timeout_s, parse_float=parse_float)  # keeps the digits of a Decimal

    def _decode_result(self, data: Any) -> Any:
        if self._signature is None:
            return data
        return self._signature.decode_result(data)

    def _decode_stored(self, stored: bytes) -> Any:
        """Decode the stored bytes of the result, as `result` does."""
        if self._signature is None:
            return read_result(stored)
        return self._signature.decode_result(read_result(stored, parse_float))

    def _decode_progress(self, progress: JobProgress) -> JobProgress:
        if not self._is_typed:
            progress.value = tagged.decode(progress.value, "the job's report")
        return progress

    def _json_form(self) -> dict[str, Any]:
        """Return the JSON that stands for this job in an argument, a result or a step."""
        task = None
        if self._signature is not None:
            task = self._signature.name
        return {"app": self._app.name, "task": task, "queue": self.queue, "id": self.id}


def _unpickle(
    variable: Variable, queue: str, id: int, enqueuing_app: Connected | None
) -> TaskJob[Any]:
    task = variable.import_task()
    return TaskJob(queue, id, enqueuing_app or task.app, task.app._task_set.signature_of(task.name))


def check_wait(method: str, timeout_s: Time | None, unknown: Mapping[str, object]) -> None:
    """Check a call of a `method` that waits, such as `result`. Raise TypeError for an unknown
    option, and warn if the call would make a running task wait."""
    if unknown:
        raise TypeError(f"{method}() has no option {min(unknown)!r}: write {method}(timeout_s=...)")
    run = active_run()
    if run is not None and timeout_s != 0:
        run.warn_once(
            f"{method}() occupies a worker while it waits, and blocks the pool if all "
            "workers do that: use gather to wait for other jobs"
        )


def _from_json_form(data: dict[str, Any]) -> TaskJob[Any]:
    """Return the TaskJob that `_json_form` describes. Raises LookupError if its app is unknown.

    If several apps have that name, prefer the newest that has the job's task."""

    def suitability(app: Connected) -> tuple[bool, bool]:
        return app.name == data["app"], app._task_set.signature_of(data["task"]) is not None

    best_first = sorted(apps, key=suitability)[::-1]  # among equals, the newest comes first
    if not best_first or best_first[0].name != data["app"]:
        raise LookupError(f"this program has not imported the app {data['app']!r:.100}")
    signature = None
    for app in best_first:  # one app may enqueue the task of another
        signature = app._task_set.signature_of(data["task"])
        if signature is not None:
            break
    return TaskJob(data["queue"], data["id"], best_first[0], signature)


values.add_handle(TaskJob, TaskJob._json_form, _from_json_form)
