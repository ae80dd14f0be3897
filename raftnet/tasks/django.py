"""A backend for django.tasks, and the `app` that runs its tasks in a worker pool (docs/django.md).
"""

import contextlib
import functools
import importlib
import json
from typing import Any

from django.conf import settings
from django.core.exceptions import ImproperlyConfigured

from raftnet.client import Client, ErrorCode, JobError, LeasedMessage
from raftnet.client.core.logs import warn
from raftnet.client.values.checks import milliseconds
from raftnet.client.values.endings import reason_of
from raftnet.client.workers.attempts import Policy
from raftnet.client.workers.loops import in_thread
from raftnet.errors import MalformedError, RefusedError
from raftnet.tasks import sending
from raftnet.tasks.app import App
from raftnet.tasks.calls import Call, read_body
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery.deployment import Deployment
from raftnet.tasks.integrations import databases, projects
from raftnet.tasks.integrations.delivery import Delivery
from raftnet.tasks.integrations.djangoapi import (
    BaseTaskBackend,
    base,
    exceptions,
    signals,
    task_backends,
)
from raftnet.tasks.integrations.records import (
    Record,
    Status,
    datetime_of,
    new_record,
    note_error,
    plain,
    result_of,
)
from raftnet.tasks.policies import PolicyOptions, limit_of, policy_of
from raftnet.tasks.running import builtin
from raftnet.tasks.running.retrying import unknown_task_error
from raftnet.tasks.serialization import values
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S
from raftnet.wire.reservedkeys import JobKeys

_DEFAULTS: dict[str, Any] = {"KEEP": "1d", "MODULES": (), "ON_COMMIT": False} | dict.fromkeys(
    ["TIMEOUT", *map(str.upper, PolicyOptions.__annotations__)])
_LEVELS = (-50, -10, 0, 1, 10, 50, 100)     # Django's lowest priority in raftnet's levels 1 to 7


class Backend(BaseTaskBackend):
    """The BACKEND of the setting TASKS. docs/django.md lists its OPTIONS."""

    supports_defer = supports_async_task = supports_get_result = supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        options = _DEFAULTS | self.options
        if "RETRIES" not in self.options and options["ATTEMPTS"] is None:
            options["RETRIES"] = 0
        self.retries, self.modules = options["RETRIES"], options["MODULES"]
        self.keep_s = milliseconds(options["KEEP"], f"the option KEEP of TASKS[{alias!r}]") / 1000
        invalid = f"TASKS[{alias!r}] has invalid OPTIONS {self.options!r}"
        if len(options) > len(_DEFAULTS) or not isinstance(self.modules, list | tuple):
            raise ImproperlyConfigured(f"{invalid}: use only {', '.join(_DEFAULTS)}, with a list "
                                       "of module names for MODULES")
        listed = params.get("QUEUES") or ["default"]
        self.first_queue = listed[0] if isinstance(listed, list | tuple) else min(listed)
        self.on_commit = options["ON_COMMIT"]
        if not isinstance(self.on_commit, bool):
            raise ImproperlyConfigured(f"{invalid}: ON_COMMIT must be True or False")
        try:
            self.timeout_s = limit_of(options, "TIMEOUT")
            self.policy = policy_of({name.lower(): each for name, each in options.items()}, invalid)
        except (TypeError, MalformedError) as error:
            raise ImproperlyConfigured(str(error)) from None

    def bind(self, task: Any, args: Any, kwargs: Any, sent: float | None = None) -> Call[Any]:
        """Return the call of a task, without a delay. Its worker honours `run_after` anyway."""
        self.validate_task(task)
        if self.find(name := task.module_path) is None:     # now, and not after hours of retries
            raise ImproperlyConfigured(f"a worker cannot find the task {name!r:.200}: assign it to "
                                       "a variable of the module that defines its function")
        args, kwargs = plain([args, kwargs], f"the arguments of {name}")
        return Call(name, args, kwargs, {
            "queue": task.queue_name, "keep": self.keep_s,
            "priority": sum(task.priority >= lowest for lowest in _LEVELS),
            "fields": {"django": {"backend": self.alias, "priority": task.priority,
                                  "run_after": task.run_after and task.run_after.timestamp(),
                                  "sent": sent}}})

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        now = (connection := app.connection_for(self)).now()
        (call,) = sending.with_headers([self.bind(task, args, kwargs, now)], app.headers)
        record = new_record(vars(call) | call.options["fields"])
        call.options["delay"] = min(max((record["run_after"] or now) - now, 0), DELAY_MAX_S)
        (id,) = self.on_commit and sending.hold(connection, [call]) or connection.client.execute(
            [call.operation(now)])[0]
        result = result_of(task, id, record, Status.READY)
        signals.task_enqueued.send(type(self), task_result=result)
        connection.enqueued()
        return result

    def get_result(self, result_id: str) -> Any:
        name, _, id = str(result_id).rpartition(":")
        try:
            if self.queues and name not in self.queues or not id.isdecimal() or len(id) > 19:
                raise LookupError("it is no id of this backend")
            # In this order, because a record is written before its message leaves the queue.
            queue = (client := app.connection_for(self).client).queue(name)
            listed = queue.inspect(1, id=int(id))[1]
            state, data = queue.job(int(id)).outcome(0)
            item = client.kv_get(JobKeys(name, int(id)).django_record)
            body = read_body(listed[0].message) if listed else None
            if state == "unknown" or not (item or body):
                raise LookupError("it has expired, or was cancelled before it started")
            record = item.json() if item else new_record(body or {})
            task = _backend(record).task_of(name, record)
        except (LookupError, ImportError, MalformedError, ImproperlyConfigured) as error:
            raise exceptions.TaskResultDoesNotExist(result_id) from error
        if state == "done":
            return result_of(task, int(id), record, Status.SUCCESSFUL, json.loads(data or "null"))
        if state == "failed" and not record["ended"]:       # it crashed, or was cancelled
            note_error(record, JobError(data.decode(errors="replace"), state))
        is_running = item and listed and listed[0].state == "leased"
        return result_of(task, int(id), record, Status.FAILED if state == "failed" else
                         Status.RUNNING if is_running else Status.READY)

    def check_module(self, path: str) -> None:
        """Raise ImproperlyConfigured unless a message may make us import this task's module."""
        projects.check_module(path, self.modules, self.alias)

    def find(self, path: str) -> Any:
        """Return the task with this path, or None."""
        self.check_module(path)
        return projects.find_task(path, self.modules, base.Task)

    def task_of(self, queue: str, record: Record) -> Any:
        """Return the Django task that a message names, with the options of its enqueue."""
        if (task := self.find(record["task"])) is None:
            raise unknown_task_error(f"{record['task']!r:.200}")
        return task.using(backend=self.alias, queue_name=queue, priority=record["priority"],
                          run_after=datetime_of(record["run_after"]))


def _backend(record: Record) -> Backend:
    backend = task_backends[alias := record["backend"] or "default"]
    if not isinstance(backend, Backend):
        raise ImproperlyConfigured(f"TASKS[{alias!r}] has another backend: set its BACKEND to "
                                   f"{__name__}.Backend")
    return backend


def _write_result(result: Any) -> Record:
    task = result.task
    return {"id": result.id, "task": task.module_path, "args": result.args, "kwargs": result.kwargs,
            "django": {"backend": result.backend, "priority": task.priority,
                       "run_after": task.run_after and task.run_after.timestamp(),
                       "sent": result.enqueued_at and result.enqueued_at.timestamp()}}


def _read_result(data: Record) -> Any:
    """Return a step's TaskResult as `enqueue` has returned it."""
    (queue, _, id), record = data["id"].rpartition(":"), new_record(data)
    return result_of(_backend(record).task_of(queue, record), int(id), record, Status.READY)


values.add_handle(base.TaskResult, _write_result, _read_result)


def _backends() -> list[Backend]:
    """Return our backends, with the default one first."""
    return sorted((each for each in task_backends.all() if isinstance(each, Backend)),
                  key=lambda each: each.alias != "default")


@functools.cache
def _with_timeout(timeout_s: float) -> Connection:
    return Connection(lambda: Client(None, timeout_s))


class _DjangoApp(App):
    """Runs Django's tasks, and those of `app.task`. The latter use the default backend's
    ON_COMMIT and TIMEOUT."""

    def __init__(self) -> None:
        super().__init__(on_commit=True)
        self._task_queues.clear()
        self._deployment = Deployment(self._owner)
        self._is_prepared = False

    def _owner(self) -> str:
        """Return a name that a token for the queues may use, and that no other App has."""
        return next((each.first_queue for each in _backends()), self.name) + "/django"

    @property
    def on_commit(self) -> bool:
        return any(each.on_commit for each in _backends()[:1])

    @property
    def connection(self) -> Connection:
        return self._given or self.connection_for(*(_backends()[:1] if settings.configured else ()))

    def connection_for(self, backend: Backend | None = None) -> Connection:
        found, timeout_s = super().connection, backend and backend.timeout_s
        return _with_timeout(timeout_s) if timeout_s and found is self._own else found

    def bind(self, task: Any, /, *args: Any, **kwargs: Any) -> Call[Any]:
        """Return the call of a Django task, for `schedule`, `set_schedule`, `then` or `gather`."""
        if not hasattr(task, "get_backend"):
            raise TypeError(f"expected a task of django.tasks, not {task!r:.100}: write "
                            "app.bind(task, argument, ...)")
        if not isinstance(backend := task.get_backend(), Backend):      # as in a test's settings
            backend = Backend(backend.alias, {"QUEUES": []})
        return backend.bind(task, args, kwargs)

    def _call_of(self, given: Any) -> Call[Any]:
        return self.bind(given) if hasattr(given, "get_backend") else super()._call_of(given)

    @property
    def queues(self) -> list[str]:
        return sorted({queue for backend in _backends() for queue in backend.queues or [self.name]}
                      | set(super().queues))

    def prepare(self) -> None:
        """Import the modules that may declare schedules. A broken one fails only its own tasks."""
        projects.set_up()
        for name in () if self._is_prepared else projects.task_modules():
            try:
                importlib.import_module(name)
            except Exception as error:      # noqa: BLE001  # it may be for another task queue
                self._deployment.is_complete = False
                warn(f"cannot import {name}, so no schedule is removed: {reason_of(error)}")
        self._is_prepared = True
        super().prepare()

    def deploy(self) -> None:
        try:
            super().deploy()
        except RefusedError as error:       # a pool's token may cover only some of the queues
            if error.code != ErrorCode.FORBIDDEN or self._deployment.queues:
                raise

    def _is_djangos(self, body: dict[str, Any]) -> bool:
        return body["task"] not in self._definitions and body["task"] not in builtin.NAMES and (
            "." in body["task"] or "django" in body)

    def _policy_of(self, body: dict[str, Any]) -> Policy:
        if self._is_djangos(body):
            with contextlib.suppress(Exception):        # the run raises it again
                return _backend(new_record(body)).policy
        return super()._policy_of(body)

    def __call__(self, message: LeasedMessage) -> object:
        if (body := read_body(message.data)) is None or not self._is_djangos(body):
            return super().__call__(message)
        try:
            backend = _backend(new_record(body))
        except ImproperlyConfigured as error:
            return builtin.unable_run(message, body, self, error).call()
        databases.close_old()
        try:
            Delivery(message, body, self, backend).run()
        finally:
            databases.close_old()       # also after the receivers of task_finished
        return None

    async def run_async(self, message: LeasedMessage) -> object:
        """Run Django's async tasks in a thread too, so that each has its own connections."""
        if (body := read_body(message.data)) is None or not self._is_djangos(body):
            return await super().run_async(message)
        return await in_thread(self, message)


app = _DjangoApp()
