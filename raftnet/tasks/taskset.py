"""TaskSet: the tasks and the connection of an App. It runs the messages that a pool gives it."""

import importlib
import weakref
from collections.abc import Mapping
from typing import Any, Protocol

from raftnet.client import Client, Endpoint, LeasedMessage, MalformedError
from raftnet.client.core.lazyimports import finish_own_imports
from raftnet.client.core.logs import warn
from raftnet.client.internal.running import reserve_keys
from raftnet.client.values.endings import reason_of
from raftnet.tasks import discovery, opentests
from raftnet.tasks.calls import TIME_LIMIT, checked_body, read_body
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery.deployment import Deployment
from raftnet.tasks.headers import Source
from raftnet.tasks.origins import Origin
from raftnet.tasks.policies import retry_conflict
from raftnet.tasks.running import builtin, surroundings
from raftnet.tasks.running.definition import Definition
from raftnet.tasks.running.hooks import Hook
from raftnet.tasks.running.run import Run, active, active_run
from raftnet.tasks.runningjob import RunningJob
from raftnet.tasks.serialization import converters
from raftnet.tasks.serialization.signatures import Signature
from raftnet.tasks.task import BaseTask
from raftnet.tasks.variables import Variable, find_variable
from raftnet.workers.application import Application
from raftnet.workers.attempts import DEFAULT_POLICY, Policy
from raftnet.workers.usercode import load_lazy_modules

# Slow to load, and a program that only enqueues does not need them.
_FOR_ASYNCIO = (
    "raftnet.workers.job.asyncoutages",
    "raftnet.workers.job.loops",
    "raftnet.tasks.workflows.aio.loops",
)
_LIMIT_S_MAX = 1e9  # a message's time limit above this is ignored


class UserSettings(Protocol):
    """The attributes of an App that a program may change at any time."""

    name: str
    around: list[Hook]
    headers: Source | None


class TaskSet(Application):
    """The part of an App that only raftnet uses. `own` is the connection that the app's arguments
    describe, and `has_own_cluster` says whether they name a cluster."""

    def __init__(
        self, app: UserSettings, own: Connection, *, has_own_cluster: bool, on_commit: bool
    ) -> None:
        self._app: UserSettings = weakref.proxy(app)  # a cycle would keep an unused client open
        self._on_commit = on_commit
        self._has_own_cluster = has_own_cluster
        self._own = own
        self._given: Connection | None = None  # by a worker; it replaces `_own`

        name = app.name
        self._definitions: dict[str, Definition] = {}  # by the task's name
        self._origins: dict[str, Origin] = {}  # by the task's name
        self._task_queues = {"": name}  # by the task's name; "" for the app's own queue
        self.deployment = Deployment(lambda: name)
        self.to_discover: list[tuple[str, ...]] = []  # the postponed calls of App.discover
        # Warnings, which `deploy` logs. The key is "defaults" or "task NAME".
        self._retry_conflicts: dict[str, str] = {}
        # `describe` has parsed this message. Its job starts next, and need not parse it again.
        self._described: tuple[LeasedMessage | None, dict[str, Any] | None] = (None, None)

    # --- declaring

    def check_name(self, name: str, origin: Origin) -> None:
        """Raise MalformedError if a task has this name, and code at `origin` may not replace it."""
        if name in self._definitions and not origin.may_replace(self._origins[name]):
            raise MalformedError(
                f"two tasks are named {name}: give one of them name=, or use "
                "App(qualified_names=True)"
            )

    def add(self, name: str, definition: Definition, origin: Origin, queue: str) -> None:
        """Add a task, or replace the one with this name and end its schedules."""
        is_redefinition = name in self._definitions
        self._definitions[name] = definition
        self._origins[name] = origin
        self._task_queues[name] = queue
        self.deployment.note_task(name, queue, definition.policy)
        if is_redefinition:
            self.deployment.forget_schedules_of(name)

    def note_retry_conflict(self, own: Mapping[str, Any], policy: Policy, owner: str) -> None:
        """Remember a warning for `deploy`, if the options `own` contradict each other."""
        conflict = retry_conflict(own, policy, owner)
        if conflict is None:
            self._retry_conflicts.pop(owner, None)  # that of an earlier definition
        else:
            self._retry_conflicts[owner] = conflict

    # --- for the app's tasks, jobs and runs

    @property
    def connection(self) -> Connection:
        """The connection of the test or worker, or else the one that the app's arguments name.
        Inside a task of another app, an app that names no cluster uses that task's connection."""
        if opentests.tests:
            run = active_run()
            cluster = opentests.cluster_for(self, run.connection if run else None)
            if cluster is not None:
                return cluster
        if self._given is not None:
            return self._given
        run = active.get()  # a worker's connection outlasts its runs, but a test's does not
        if run is None or self._has_own_cluster or run.connection.is_testing:
            return self._own
        return run.connection

    @property
    def client(self) -> Client:
        """The blocking client of `connection`, which refuses the reserved keys of the queues."""
        client = self.connection.client
        reserve_keys(client, self)
        return client

    @property
    def on_commit(self) -> bool:
        """Whether an enqueue waits for the commit of Django's transaction."""
        return self._on_commit

    @property
    def around(self) -> list[Hook]:
        return self._app.around

    @property
    def headers(self) -> Source | None:
        return self._app.headers

    def signature_of(self, task: str) -> Signature | None:
        """Return the Signature that converts a task's arguments and result to and from JSON, or
        None if the app has no task with this name."""
        if task not in self._definitions:
            return None
        return self._definitions[task].signature

    def variable_of(self, task: str) -> Variable:
        """Return the variable by which a pickle refers to a task, or raise TypeError."""

        def is_task(value: Any) -> bool:
            # Unlike isinstance, this evaluates no lazy object.
            if not issubclass(type(value), BaseTask):
                return False
            return value.app._task_set is self and value.name == task

        function = self._definitions[task].function
        variable = find_variable(is_task, function, self._origins[task].module)
        if variable is None:
            raise TypeError(
                f"cannot pickle the task {task} or its jobs, because it is not a "
                "variable of a module: define it at the top level of a module"
            )
        return variable

    # --- in a worker process; the base class Application describes these methods

    @property
    def queues(self) -> list[str]:
        return sorted(set(self._task_queues.values()) | self.deployment.queues)

    @property
    def endpoint(self) -> Endpoint | None:
        if not self._has_own_cluster:
            return None
        return self._own.client.endpoint

    def prepare(self) -> None:
        for packages in self.to_discover:
            discovery.load(packages)
        self.to_discover.clear()
        # A module that is imported lazily may declare tasks or schedules.
        for name, error in load_lazy_modules(self._app.__module__).items():
            self._note_failed_import(name, error)

    def _note_failed_import(self, module: str, error: Exception) -> None:
        """Warn of a module that may declare schedules. The deployment must then remove none."""
        self.deployment.is_complete = False
        warn(f"cannot import {module}, so no schedule is removed: {reason_of(error)}")

    def preload(self) -> None:
        for module in _FOR_ASYNCIO:
            importlib.import_module(module)
        surroundings.preload()
        finish_own_imports()

    def note_aborted(self, task: str, id: int, queue: str, attempt: int, reason: str) -> None:
        surroundings.note_aborted(RunningJob(task, id, queue, attempt), reason)

    def attach(self, client: Client) -> None:
        # Import these now, because an import fails once a job has used up the file descriptors.
        for module in _FOR_ASYNCIO:
            importlib.import_module(module)
        # A call that was bound during an import may have missed types that exist by now.
        converters.forget()
        for task in self._definitions.values():
            task.signature.forget_types()
        self._given = Connection(lambda: client)

    def deploy(self) -> None:
        for conflict in self._retry_conflicts.values():
            self.connection.warn_once(conflict)
        for name, task in self._definitions.items():
            for problem in task.signature.unresolved():
                self.connection.warn_once(f"task {name}: {problem}")
        self.deployment.apply(self.client, self.queues)

    def describe(self, message: LeasedMessage) -> tuple[str, Policy]:
        body = read_body(message.data)
        if body is None:
            return "", DEFAULT_POLICY
        self._described = (message, body)
        policy = self._policy_of(body)
        limit_s = body.get(TIME_LIMIT)  # from `using(time_limit=...)`
        if isinstance(limit_s, int | float) and 0 < limit_s < _LIMIT_S_MAX:
            policy = policy._replace(call_limit_s=float(limit_s))
        return body["task"], policy

    def _policy_of(self, body: dict[str, Any]) -> Policy:
        task = self._definitions.get(body["task"])
        if task is None:
            return DEFAULT_POLICY
        return task.policy

    def __call__(self, message: LeasedMessage) -> object:
        run = self._run_of(message)
        if run.task.is_async:
            return run.call_async()  # the worker runs this coroutine
        return run.call(run.connection.event_loop or self.event_loop)

    async def run_async(self, message: LeasedMessage) -> object:
        from raftnet.workers.job.loops import in_thread

        run = self._run_of(message)
        if run.task.is_async:
            return await run.call_async()
        return await in_thread(run.call, run.connection.event_loop or self.event_loop)

    def _run_of(self, message: LeasedMessage) -> Run:
        """Return the run of a message. Raises Reject if the message is not a task."""
        described_message, body = self._described
        self._described = (None, None)
        if body is None or described_message is not message:
            body = checked_body(message.data)
        task = self._definitions.get(body["task"])
        if task is None:
            return builtin.run_of(message, body, self, self._definitions)
        return Run(task, message, body, self)
