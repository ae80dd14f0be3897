"""TaskJob, the handle on an enqueued call, and its JSON form."""

import weakref
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Generic, Never, Protocol, TypeVar

from raftnet.client import Client, Job, JobProgress
from raftnet.client.values.times import Time
from raftnet.tasks.connection import Connection
from raftnet.tasks.headers import Source
from raftnet.tasks.running.run import active
from raftnet.tasks.serialization import values
from raftnet.tasks.serialization.scalars import parse_float
from raftnet.tasks.serialization.signatures import Signature
from raftnet.tasks.workflows import events

Result_co = TypeVar("Result_co", covariant=True)


class Connected(Protocol):
    """An App, as far as its tasks need it."""

    name: str
    headers: Source | None

    @property
    def on_commit(self) -> bool: ...

    @property
    def connection(self) -> Connection: ...

    def signature_of(self, task: str) -> Signature | None: ...


apps = weakref.WeakKeyDictionary[Connected, None]()     # all of this process, oldest first


def missing_attribute(spellings: Mapping[str, str]) -> Callable[[object, str], Never]:
    """Return a __getattr__ whose error names our method for that of another task queue."""
    def fail(owner: object, name: str) -> Never:
        advice = f": write .{spellings[name]}" if name in spellings else ""
        raise AttributeError(f"{type(owner).__name__!r} object has no attribute {name!r}{advice}")
    return fail


@dataclass(frozen=True)
class TaskJob(Generic[Result_co]):
    """An enqueued call. `task.job(id)` finds it again."""

    queue: str
    id: int
    _app: Connected = field(repr=False, compare=False)
    _signature: Signature | None = field(repr=False, compare=False)

    if not TYPE_CHECKING:       # a type checker would accept every attribute
        __getattr__ = missing_attribute({"get": "result()", "wait": "result()", "ready": "state()",
                                         "status": "state()", "revoke": "cancel()"})

    def state(self) -> str:
        """Return "pending", "done", "failed", or "unknown" if nothing is stored about the job."""
        return self._of(self._app.connection.client).state()

    def result(self, timeout_s: Time | None = None, **unknown: Never) -> Result_co:
        """Wait for the job and return its result. Raises JobError if the job failed, is unknown, or
        is still pending after `timeout_s`."""
        _check_wait("result", timeout_s, unknown)
        return self._restored(self._data(self._app.connection.client, timeout_s))

    def progress(self) -> JobProgress:
        """Return the attempt and the last failure of a pending job, whether it is `running`, and
        the `value` of its newest report."""
        return self._of(self._app.connection.client).progress()

    def cancel(self, *, running: bool = False) -> bool:
        """Remove the job's message. Returns False if the job has ended, or is running and `running`
        is false. With `running`, its pool stops it soon, and its children are cancelled too."""
        return self._of(self._app.connection.client).cancel(running=running)

    def send(self, name: str, value: object = None) -> bool:
        """Store an event for the job's `receive`, and wake the job. Returns False if the job has
        ended, already has an event with this name, or has stored that event's timeout."""
        return self._of(self._app.connection.client).send(name, events.encode(name, value))

    async def asend(self, name: str, value: object = None) -> bool:
        """`send` for asyncio."""
        data = events.encode(name, value)
        return await self._app.connection.awaited(lambda client: self._of(client).send(name, data))

    async def astate(self) -> str:
        """`state` for asyncio."""
        return await self._app.connection.awaited(lambda client: self._of(client).state())

    async def aresult(self, timeout_s: Time | None = None, **unknown: Never) -> Result_co:
        """`result` for asyncio."""
        _check_wait("aresult", timeout_s, unknown)
        return self._restored(await self._app.connection.awaited(
            lambda client: self._data(client, timeout_s)))

    async def aprogress(self) -> JobProgress:
        """`progress` for asyncio."""
        return await self._app.connection.awaited(lambda client: self._of(client).progress())

    async def acancel(self, *, running: bool = False) -> bool:
        """`cancel` for asyncio."""
        return await self._app.connection.awaited(
            lambda client: self._of(client).cancel(running=running))

    def _of(self, client: Client) -> Job:
        return client.queue(self.queue).job(self.id)

    def _data(self, client: Client, timeout_s: Time | None) -> Any:
        return self._of(client).result(timeout_s,
                                       parse_float=parse_float if self._signature else None)

    def _json_form(self) -> dict[str, Any]:
        return {"app": self._app.name, "task": self._signature and self._signature.name,
                "queue": self.queue, "id": self.id}

    def _restored(self, data: Any) -> Any:
        return data if self._signature is None else self._signature.decode_result(data)


def _check_wait(method: str, timeout_s: Time | None, unknown: Mapping[str, object]) -> None:
    if unknown:
        raise TypeError(f"{method}() has no option {min(unknown)!r}: write {method}(timeout_s=...)")
    if timeout_s != 0 and (run := active.get()) is not None:
        run.warn_once(f"{method}() occupies a worker while it waits, and blocks the pool if all "
                      "workers do that: use gather to wait for other jobs")


def _read(data: dict[str, Any]) -> TaskJob[Any]:
    """Restore a job. If several apps have its app name, prefer the newest that has its task."""
    found = sorted(apps, key=lambda app: (
        app.name == data["app"], app.signature_of(data["task"]) is not None))[::-1]
    if not found or found[0].name != data["app"]:
        raise LookupError(f"this program has not imported the app {data['app']!r:.100}")
    signatures = filter(None, (app.signature_of(data["task"]) for app in found))
    return TaskJob(data["queue"], data["id"], found[0], next(signatures, None))


values.add_handle(TaskJob, TaskJob._json_form, _read)
