"""Django: runs one message of the backend for django.tasks."""

import contextlib
import os
import socket
from typing import Any

from asgiref.sync import async_to_sync, iscoroutinefunction

from raftnet.client import LeasedMessage, Outcome
from raftnet.client.values.endings import TASK_CALLERS, is_request, reason_of
from raftnet.client.values.receipts import settle
from raftnet.client.values.storedsteps import KEPT_S
from raftnet.client.workers.attempts import is_clean_exit
from raftnet.client.workers.interrupting import interruptibly
from raftnet.errors import RefusedError
from raftnet.tasks.calls import Operation, dumps
from raftnet.tasks.integrations.djangoapi import (
    base,
    signals,
)
from raftnet.tasks.integrations.records import (
    Status,
    new_record,
    note_error,
    plain,
    result_of,
)
from raftnet.tasks.running.run import Definition, Owner, Run
from raftnet.tasks.serialization.hints import signature_of
from raftnet.tasks.serialization.signatures import UNTYPED
from raftnet.tasks.serialization.wrappers import is_refused_call
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S, TaskError
from raftnet.wire.reservedkeys import JobKeys

_CALLERS = (*TASK_CALLERS, "django.tasks.", "django.utils.json.", "django_tasks.", "asgiref.",
            "concurrent.futures.")


class _BadResult(TaskError):
    """The task has finished, but its return value cannot be stored."""


class Delivery:
    """One run of a message. It keeps the record, sends the signals, and settles a failure."""

    def __init__(self, message: LeasedMessage, body: dict[str, Any], app: Owner,
                 backend: Any) -> None:
        self._message, self._record = message, new_record(body)
        self._backend, self._key = backend, JobKeys(message.queue, message.id).django_record
        self._task: Any = None      # stays None if this worker cannot run the message
        self._value = None
        self._run = Run(Definition(self._perform, UNTYPED, False, self._backend.policy), message,
                        body, app, {})
        self._run.is_preparing = True
        self._keep_s = backend.keep_s if message.is_job else 0      # else nobody can find it

    def run(self) -> None:
        left_s = (self._record["run_after"] or 0) - self._run.connection.now()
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
        message, now = self._message, self._run.connection.now()
        with self._run.store.guarded():
            item = message.client.kv_get(self._key)
        record = self._record = item.json() if item else self._record | {"started": now}
        is_new = record["ended"] or record["attempt"] != message.deliveries     # else it resumes
        if is_new:
            record |= {"attempt": message.deliveries, "attempted": now, "ended": None}
            record["workers"].append(f"{socket.gethostname()[:50]}:{os.getpid()}")
        self._run.is_unable = True
        self._task = task = self._backend.task_of(message.queue, record)
        _check_arguments(task, args, kwargs)
        self._run.is_unable = False
        self._run.is_preparing = False
        if is_new:
            self._run.store.execute([self._put(KEPT_S)])
            self._send(signals.task_started, Status.RUNNING)
        if task.takes_context:
            running = result_of(task, message.id, record, Status.RUNNING)
            args = (base.TaskContext(task_result=running), *args)
        try:
            self._value = (async_to_sync(self._run.supervise)(self._acall(args, kwargs))
                           if iscoroutinefunction(task.func)
                           else self._stored(interruptibly(task.call, *args, **kwargs)))
        except SystemExit as error:
            if not (is_clean_exit(error) and self._run.control.is_undisturbed):
                raise
        except Exception as error:      # noqa: BLE001  # a reason names the first frame's file
            self._run.is_unable = is_refused_call(task.func, error)
            trace = error.__traceback__
            while trace and f"{trace.tb_frame.f_globals.get('__name__')}.".startswith(_CALLERS):
                trace = trace.tb_next
            raise error.with_traceback(trace)
        record["ended"] = self._run.connection.now()
        self._run.with_ack.append(self._put(self._keep_s))
        return self._value

    async def _acall(self, args: Any, kwargs: Any) -> Any:
        return self._stored(await self._task.acall(*args, **kwargs))

    def _stored(self, value: object) -> Any:
        try:
            return plain(value, f"the result of {self._task.module_path}")
        except (TypeError, ValueError, RecursionError) as error:
            raise _BadResult(reason_of(error)) from error

    def _fail(self, error: BaseException) -> None:
        message = self._message
        ending = self._run.control.ending(message, error)
        if ending.verb == "release" or message.settled or not self._record["attempt"]:
            return
        is_last = ending.verb == "reject"
        note_error(self._record, isinstance(error, _BadResult) and error.__cause__ or error)
        self._record["ended"] = self._run.connection.now()
        with contextlib.suppress(RefusedError):     # it is too large, or the lease is lost
            message.client.execute([self._put(self._keep_s if is_last else KEPT_S)],
                                   when=[{"leased": message}])
        if settle(message, ending) == Outcome.DEAD_LETTERED and self._task is not None:
            self._send(signals.task_finished, Status.FAILED)

    def _put(self, ttl_s: float) -> Operation:
        return {"put": self._key, "value": dumps(self._record), "ttl": ttl_s} if ttl_s else {
            "delete": self._key}

    def _send(self, signal: Any, status: Any) -> None:
        signal.send_robust(type(self._backend), task_result=result_of(
            self._task, self._message.id, self._record, status, self._value))


def _check_arguments(task: Any, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
    """Raise TypeError if this worker's version of the task has other parameters."""
    if hasattr(task.func, "__wrapped__"):       # a decorator may add or consume arguments
        return
    context = [None] if task.takes_context else []
    try:
        signature_of(task.func).bind(*context, *args, **kwargs)
    except TypeError as error:
        raise TypeError(f"{task.module_path}: {error}") from None
