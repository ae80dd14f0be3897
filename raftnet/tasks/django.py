"""A backend for django.tasks, and the `app` that runs its tasks in a worker pool (docs/django.md).

A task is a job whose message has the further field `django`. Its job key has the state and the
return value. From its first attempt on, the key `QUEUE/django/ID` has its record: the message's
fields with the times, workers and errors. A record is written only with the job's lease.
"""

import contextlib
import importlib
import json
import os
import socket
import traceback
from datetime import UTC, datetime
from typing import Any

import django
from asgiref.sync import async_to_sync, iscoroutinefunction
from django.apps import apps
from django.conf import settings
from django.core.exceptions import ImproperlyConfigured
from django.db import connections

from raftnet.client import JobError, LeasedMessage, Outcome
from raftnet.client.values.checks import milliseconds
from raftnet.client.values.endings import TASK_CALLERS, is_request, reason_of
from raftnet.client.values.receipts import settle
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.client.workers.attempts import DEFAULT_POLICY, Policy, is_clean_exit
from raftnet.client.workers.interrupting import interruptibly
from raftnet.client.workers.loops import in_thread
from raftnet.errors import MalformedError, RefusedError
from raftnet.tasks import values
from raftnet.tasks.app import App
from raftnet.tasks.calls import Call, Operation, dumps, read_body
from raftnet.tasks.checkpoints import DELAY_MAX_S, TaskError
from raftnet.tasks.policies import PolicyOptions, policy_of
from raftnet.tasks.run import Definition, Run
from raftnet.tasks.signatures import Signature

if django.VERSION >= (6,):
    from django.tasks import base, exceptions, signals, task_backends
    from django.tasks.backends.base import BaseTaskBackend
    from django.utils.json import normalize_json
else:
    from django_tasks import base, exceptions, signals, task_backends
    from django_tasks.backends.base import BaseTaskBackend
    from django_tasks.utils import normalize_json

Status = base.TaskResultStatus
Record = dict[str, Any]
_DEFAULTS: dict[str, Any] = {"KEEP": "1d", "MODULES": ()} | dict.fromkeys(
    map(str.upper, PolicyOptions.__annotations__))
_LEVELS = (-50, -10, 0, 1, 10, 50, 100)     # Django's lowest priority in raftnet's levels 1 to 7
_ERRORS_MAX, _TRACEBACK_MAX = 10, 10_000    # a record must fit into one key
_UNTYPED = Signature(lambda *args, **kwargs: None, "the task")
_CALLERS = (*TASK_CALLERS, "django.tasks.", "django.utils.json.", "django_tasks.", "asgiref.",
            "concurrent.futures.")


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
        try:
            self.policy = policy_of({name.lower(): each for name, each in options.items()}, invalid)
        except (TypeError, MalformedError) as error:
            raise ImproperlyConfigured(str(error)) from None

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        self.validate_task(task)
        name, now = task.module_path, app.connection.now()
        self.check_module(name)     # now, and not after hours of retries
        at = task.run_after and task.run_after.timestamp()
        args, kwargs = _plain([args, kwargs], f"the arguments of {name}")
        call: Call[Any] = Call(name, args, kwargs, {
            "queue": task.queue_name, "keep": self.keep_s,
            "priority": sum(task.priority >= lowest for lowest in _LEVELS),
            "delay": min(max((at or now) - now, 0), DELAY_MAX_S)})
        extras = {"backend": self.alias, "priority": task.priority, "run_after": at, "sent": now}
        ((id,),) = app.client.execute([call.operation(now, django=extras)])
        result = _result(task, id, _new_record(vars(call) | {"django": extras}), Status.READY)
        signals.task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        name, _, id = str(result_id).rpartition(":")
        try:
            if self.queues and name not in self.queues or not id.isdecimal() or len(id) > 19:
                raise LookupError("it is no id of this backend")
            # In this order, because a record is written before its message leaves the queue.
            queue = app.client.queue(name)
            listed = queue.inspect(1, id=int(id))[1]
            state, data = queue.job(int(id)).outcome(0)
            item = app.client.kv_get(f"{name}/django/{int(id)}")
            body = read_body(listed[0].message) if listed else None
            if state == "unknown" or not (item or body):
                raise LookupError("it has expired, or was cancelled before it started")
            task = _task(name, record := item.json() if item else _new_record(body or {}))
        except (LookupError, ImportError, MalformedError, ImproperlyConfigured) as error:
            raise exceptions.TaskResultDoesNotExist(result_id) from error
        if state == "done":
            return _result(task, int(id), record, Status.SUCCESSFUL, json.loads(data or "null"))
        if state == "failed" and not record["ended"]:       # it crashed, or was cancelled
            _note_error(record, JobError(data.decode(errors="replace"), state))
        is_running = item and listed and listed[0].state == "leased"
        return _result(task, int(id), record, Status.FAILED if state == "failed" else
                       Status.RUNNING if is_running else Status.READY)

    def check_module(self, path: str) -> None:
        """Raise ImproperlyConfigured unless a message may make us import this task's module."""
        allowed = tuple(f"{name}." for name in (
            *(config.name for config in apps.get_app_configs()), *self.modules))
        if not path.startswith(allowed) or not all(
                part.isidentifier() and part != "__main__" for part in path.split(".")):
            raise ImproperlyConfigured(
                f"the task {path!r:.200} is not in a module of an installed app: move it there, or "
                f"add its module to the option MODULES of TASKS[{self.alias!r}]")


def _plain(value: Any, what: str) -> Any:
    """Return what Django's rules make of a value, also of a subclass such as SafeString."""
    return values.encode(json.loads(json.dumps(normalize_json(value))), Any, what)


def _new_record(body: dict[str, Any]) -> Record:
    extras = body["django"] if isinstance(body.get("django"), dict) else {}
    return {name: body[name] for name in ("task", "args", "kwargs")} | {
        name: extras.get(name) for name in ("backend", "priority", "run_after", "sent")
    } | dict.fromkeys(("attempt", "started", "attempted", "ended")) | {"workers": [], "errors": []}


def _backend(record: Record) -> Backend:
    backend = task_backends[alias := record["backend"] or "default"]
    if not isinstance(backend, Backend):
        raise ImproperlyConfigured(f"TASKS[{alias!r}] has another backend: set its BACKEND to "
                                   f"{__name__}.Backend")
    return backend


def _task(queue: str, record: Record) -> Any:
    """Return the Django task that a message names, with the options of its enqueue."""
    (backend := _backend(record)).check_module(record["task"])
    module, _, name = record["task"].rpartition(".")
    if not isinstance(task := getattr(importlib.import_module(module), name, None), base.Task):
        raise LookupError(f"this worker has no task {record['task']!r:.200}")   # noqa: TRY004
    return task.using(backend=backend.alias, queue_name=queue, priority=record["priority"],
                      run_after=_datetime(record["run_after"]))


def _datetime(unix: float | None) -> datetime | None:
    return None if unix is None else datetime.fromtimestamp(unix, UTC if settings.USE_TZ else None)


def _result(task: Any, id: int, record: Record, status: Any, value: object = None) -> Any:
    is_finished = status in (Status.SUCCESSFUL, Status.FAILED)
    result = base.TaskResult(
        task=task, id=f"{task.queue_name}:{id}", status=status, backend=task.backend,
        args=record["args"], kwargs=record["kwargs"], worker_ids=list(record["workers"]),
        errors=[base.TaskError(**error) for error in record["errors"]],
        enqueued_at=_datetime(record["sent"]), started_at=_datetime(record["started"]),
        last_attempted_at=_datetime(record["attempted"]),
        finished_at=_datetime(record["ended"] if is_finished else None))
    object.__setattr__(result, "_return_value", value)
    return result


def _write_result(result: Any) -> Record:
    task = result.task
    return {"id": result.id, "task": task.module_path, "args": result.args, "kwargs": result.kwargs,
            "django": {"backend": result.backend, "priority": task.priority,
                       "run_after": task.run_after and task.run_after.timestamp(),
                       "sent": result.enqueued_at and result.enqueued_at.timestamp()}}


def _read_result(data: Record) -> Any:
    """Return a step's TaskResult as `enqueue` has returned it."""
    (queue, _, id), record = data["id"].rpartition(":"), _new_record(data)
    return _result(_task(queue, record), int(id), record, Status.READY)


values.add_handle(base.TaskResult, _write_result, _read_result)


def _note_error(record: Record, error: BaseException) -> None:
    record["errors"] = [*record["errors"], {
        "exception_class_path": f"{type(error).__module__}.{type(error).__qualname__}",
        "traceback": "".join(traceback.format_exception(error))[-_TRACEBACK_MAX:]}][-_ERRORS_MAX:]


class _BadResult(TaskError):
    """The task has finished, but its return value cannot be stored."""


class _Delivery:
    """One run of a message. It keeps the record, sends the signals, and settles a failure."""

    def __init__(self, message: LeasedMessage, body: dict[str, Any]) -> None:
        self._message, self._record = message, _new_record(body)
        self._backend, self._key = _backend(self._record), f"{message.queue}/django/{message.id}"
        self._task: Any = None      # stays None if this worker cannot run the message
        self._value = None
        self._run = Run(Definition(self._perform, _UNTYPED, False, self._backend.policy), message,
                        body, app.connection, app.around, {})
        self._run.is_unable = True

    def run(self) -> None:
        left_s = (self._record["run_after"] or 0) - app.connection.now()
        if left_s >= 0.001:         # it is beyond the longest delay, or the clocks differ
            self._message.client.execute([{"release": self._message,
                                           "delay": min(left_s, DELAY_MAX_S)}])
            return
        try:
            self._run.call()
        except BaseException as error:
            if is_request(error) or not (error is self._run.store.failure or is_clean_exit(error)):
                self._fail(error)
            raise
        if self._run.with_ack and not self._run.progress.waits:
            self._send(signals.task_finished, Status.SUCCESSFUL)

    def _perform(self, /, *args: Any, **kwargs: Any) -> object:
        message, now = self._message, app.connection.now()
        item = message.client.kv_get(self._key)
        record = self._record = item.json() if item else self._record | {"started": now}
        is_new = record["ended"] or record["attempt"] != message.deliveries     # else it resumes
        if is_new:
            record |= {"attempt": message.deliveries, "attempted": now, "ended": None}
            record["workers"].append(f"{socket.gethostname()[:50]}:{os.getpid()}")
            self._run.store.execute([self._put(KEPT_S)])
        self._task = task = _task(message.queue, record)
        self._run.is_unable = False
        if is_new:
            self._send(signals.task_started, Status.RUNNING)
        if task.takes_context:
            args = (base.TaskContext(task_result=_result(task, message.id, record, Status.RUNNING)),
                    *args)
        try:
            value = (async_to_sync(self._run.loops.supervise)(task.acall(*args, **kwargs))
                     if iscoroutinefunction(task.func)
                     else interruptibly(task.call, *args, **kwargs))
        except SystemExit as error:
            if not (is_clean_exit(error) and self._run.control.is_undisturbed):
                raise
            value = None
        except Exception as error:      # noqa: BLE001  # a reason names the first frame's file
            trace = error.__traceback__
            while trace and f"{trace.tb_frame.f_globals.get('__name__')}.".startswith(_CALLERS):
                trace = trace.tb_next
            raise error.with_traceback(trace)
        try:
            self._value = _plain(value, f"the result of {task.module_path}")
        except (TypeError, ValueError, RecursionError) as error:
            raise _BadResult(reason_of(error)) from error
        record["ended"] = app.connection.now()
        self._run.with_ack.append(self._put(self._backend.keep_s))
        return self._value

    def _fail(self, error: BaseException) -> None:
        message = self._message
        ending = self._run.control.ending(message, error)
        if ending.verb == "release" or message.settled or not self._record["attempt"]:
            return
        is_last = ending.verb == "reject"
        _note_error(self._record, isinstance(error, _BadResult) and error.__cause__ or error)
        self._record["ended"] = app.connection.now()
        with contextlib.suppress(RefusedError):     # it is too large, or the lease is lost
            message.client.execute([self._put(self._backend.keep_s if is_last else KEPT_S)],
                                   when=[{"leased": message}])
        if settle(message, ending) == Outcome.DEAD_LETTERED and self._task is not None:
            self._send(signals.task_finished, Status.FAILED)

    def _put(self, ttl_s: float) -> Operation:
        return {"put": self._key, "value": dumps(self._record), "ttl": ttl_s} if ttl_s else {
            "delete": self._key}

    def _send(self, signal: Any, status: Any) -> None:
        signal.send_robust(type(self._backend), task_result=_result(
            self._task, self._message.id, self._record, status, self._value))


def _close_old_connections() -> None:
    """As Django does around a request. Closing one inside a TestCase would end its transaction."""
    for connection in connections.all(initialized_only=True):
        if not connection.in_atomic_block:
            connection.close_if_unusable_or_obsolete()


class _DjangoApp(App):
    @property
    def queues(self) -> list[str]:
        return sorted({queue for backend in task_backends.all() if isinstance(backend, Backend)
                       for queue in backend.queues or [self.name]})

    def deploy(self) -> None:
        if self._deployment.queues:     # its key is outside the prefix of most tokens
            super().deploy()

    def _policy_of(self, body: dict[str, Any]) -> Policy:
        with contextlib.suppress(Exception):        # the run raises it again
            return _backend(_new_record(body)).policy
        return DEFAULT_POLICY

    def __call__(self, message: LeasedMessage) -> object:
        if (body := read_body(message.data)) is None:
            return super().__call__(message)        # which rejects it
        _close_old_connections()
        try:
            _Delivery(message, body).run()
        finally:
            _close_old_connections()
        return None

    async def run_async(self, message: LeasedMessage) -> object:
        """Run async tasks in a thread too, so that each job has its own database connections."""
        return await in_thread(self, message)


app = _DjangoApp()
