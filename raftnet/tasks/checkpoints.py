"""Checkpoints: the stored steps of one job, and the transactions that need its lease.

All entries are in one key, by kind and name. Every transaction has the condition `leased`, so a
worker that has lost the lease can neither read nor write them. A failed transaction ends the run.
"""

import contextlib
import json
import threading
import time
from collections.abc import Iterator
from typing import Any, NoReturn

from raftnet.client import (
    ErrorCode,
    LeasedMessage,
    MalformedError,
    RaftnetError,
    RefusedError,
    Reject,
    StateRefusedError,
    Status,
)
from raftnet.config import WireConfig
from raftnet.tasks.calls import Operation, dumps

DAY_S = 86_400
DELAY_MAX_S = 30 * DAY_S
KEPT_S = 90 * DAY_S
FULL_WAIT_S = 60.0      # how long a step's result waits for memory, before the step is repeated
_FULL_PAUSE_S = 0.5
_BYTES_MAX = WireConfig().message_bytes_max
_CLUSTER_LIMITS = ("keys_max", "dedup_ids_max", "kept_reply_bytes_max")     # not the job's fault


class TaskError(Reject):
    """A task has broken a rule or a size limit, so a retry would only repeat its work."""


class Leaving(BaseException):
    """Leaves a task's function, because the job must wait or a checkpoint has failed. It is no
    Exception, so that `except Exception` does not catch it."""


class Checkpoints:
    """The entries of one job, during one run. Any thread may use them.

    `failure` is the error of a failed transaction. `wait_s` is the time after which the job wants
    to run again, unless one of the `awaited` children ends earlier."""

    def __init__(self, message: LeasedMessage) -> None:
        self.message = message
        self.key = f"{message.queue}/steps/{message.id}"
        self.failure: Exception | None = None
        self.wait_s: float | None = None
        self.awaited: list[tuple[str, int]] = []        # children, as (queue, id)
        self.open: set[str] = set()                     # the names of steps that are running
        self.lock = threading.RLock()
        self._entries: dict[str, Any] | None = None
        self._names: set[str] = set()

    @property
    def is_used(self) -> bool:
        """Whether this run has found or added an entry."""
        return bool(self._entries)

    @property
    def entries(self) -> dict[str, Any]:
        """The entries by name, which are read on first use."""
        if self._entries is None:
            with self.lock:
                if self._entries is None:
                    (item,) = self.execute([{"get": self.key}])
                    self._entries = json.loads(item.value) if item else {}
        return self._entries

    @contextlib.contextmanager
    def named(self, kind: str, name: str) -> Iterator[str]:
        """Reserve a name for a step, sleep or gather, and yield the name of its entry. After an
        exception the name is free again, so that the task can retry the step."""
        if self.failure is not None or self.wait_s is not None:
            raise Leaving
        if not isinstance(name, str):
            raise TaskError(f"the first argument of {kind} must be a name, not "
                            f'{type(name).__name__}: write {kind}("name", ...)')
        if name in self._names:
            raise TaskError(f"the name {name!r:.100} is used twice: give each step, sleep and "
                            "gather its own name, in a loop with the item's id")
        self._names.add(name)
        self.open.add(name)
        try:
            yield f"{kind} {name}"
        except BaseException:
            self._names.discard(name)
            raise
        finally:
            self.open.discard(name)

    def record(self, name: str, entry: object) -> None:
        """Store the result of a step. If the nodes' memory is full, wait for room."""
        with self.lock:
            self.entries[name] = entry
            end = time.monotonic() + FULL_WAIT_S
            with self.guarded():
                while True:
                    try:
                        self._execute([self._put()])
                        return
                    except RefusedError as error:
                        if error.code != ErrorCode.FULL or time.monotonic() >= end:
                            raise
                    time.sleep(_FULL_PAUSE_S)

    def _put(self) -> Operation:
        """Return the operation that stores all entries."""
        if len(value := dumps(self.entries)) > _BYTES_MAX:
            raise RefusedError(ErrorCode.TOO_LARGE, "the stored results of this job are too large: "
                               f"{len(value)} bytes (maximum: {_BYTES_MAX}); store the data "
                               "elsewhere, and return its location")
        return {"put": self.key, "value": value, "ttl": KEPT_S}

    def save(self, *operations: Operation) -> list[Any]:
        """Store all entries in one transaction with these operations, and return their results."""
        with self.lock, self.guarded():
            return self._execute([*operations, self._put()])[:-1]

    def execute(self, operations: list[Operation]) -> list[Any]:
        """Run a transaction, if the job still has its lease."""
        with self.guarded():
            return self._execute(operations)

    def _execute(self, operations: list[Operation]) -> list[Any]:
        if self.failure is not None:        # the entries may not be what the cluster has
            raise Leaving
        try:
            return self.message.client.execute(operations, when=[{"leased": self.message}])
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
        raise StateRefusedError(Status.STALE, "the job's lease has ended, so this run stops and "
                                "stores nothing: raise --lease if workers often stall")

    @contextlib.contextmanager
    def guarded(self) -> Iterator[None]:
        """End the run if a request fails. If it can never succeed, the job is rejected."""
        try:
            yield
        except RaftnetError as error:
            self.failure = self.failure or (TaskError(str(error)) if _is_final(error) else error)
            raise Leaving from error

    def wait(self, seconds: float, child: tuple[str, int] | None = None) -> NoReturn:
        """Leave the function, and run again after this time or when that child has ended."""
        with self.lock:
            self.wait_s = min(round(seconds, 3), self.wait_s or DELAY_MAX_S)
            self.awaited += [child] if child else []
        raise Leaving


def _is_final(error: RaftnetError) -> bool:
    return isinstance(error, MalformedError) or (
        isinstance(error, RefusedError) and error.code == ErrorCode.TOO_LARGE
        and error.limit not in _CLUSTER_LIMITS)
