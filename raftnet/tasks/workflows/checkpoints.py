"""Checkpoints: the stored steps of one job, and the transactions that need its lease.

Every transaction has the condition `leased`, so a worker that has lost the lease can neither read
nor write the entries. A failed transaction ends the run. docs/internals/workflows.md lists the
entries.
"""

import contextlib
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from typing import Any, NoReturn

from raftnet.client import (
    ErrorCode,
    KeyItem,
    LeasedMessage,
    MalformedError,
    RaftnetError,
    RefusedError,
    Reject,
    StateRefusedError,
    Status,
)
from raftnet.client.calls import stepreader
from raftnet.client.running import perform
from raftnet.client.values.storedsteps import (
    VALUE_BYTES_MAX,
    Entries,
    unread_results,
    update,
)
from raftnet.client.workers import outages
from raftnet.client.workers.attempts import Cause
from raftnet.client.workers.control import control_of
from raftnet.tasks.calls import OPERATIONS_MAX, Operation
from raftnet.tasks.workflows.parts import Writer, put
from raftnet.wire.reservedkeys import JobKeys

DAY_S = 86_400
DELAY_MAX_S = 30 * DAY_S
RENEW_S = DAY_S         # keys that do not change are written again after so long
FULL_WAIT_S = 60.0      # how long a step's result waits for memory, before the step is repeated
FORGIVEN = "earlier attempts"       # the entry that counts those before the last stored step
_FULL_PAUSE_S = 0.5
_CLUSTER_LIMITS = ("keys_max", "dedup_ids_max", "kept_reply_bytes_max")     # not the job's fault


class TaskError(Reject):
    """A task has broken a rule or a size limit, so a retry would only repeat its work."""

    __module__ = "raftnet.tasks.checkpoints"        # the name in pickles and Django's records


class Leaving(BaseException):
    """Leaves a task's function, because the job must wait or a checkpoint has failed. It is no
    Exception, so that `except Exception` does not catch it."""


class Conflict(Exception):
    """The further condition of a transaction was false, so nothing was changed."""


class Checkpoints:
    """The entries of one job, during one run. Any thread may use them. An entry is replaced, and
    never changed in place.

    `failure` is the error with which the run ends, whatever the task catches."""

    _writer: Writer         # once the entries are read

    def __init__(self, message: LeasedMessage, now: Callable[[], float]) -> None:
        self.message, self.now, self.control = message, now, control_of(message)
        self.keys = JobKeys(message.queue, message.id)
        self.failure: Exception | None = None
        self.inbox: KeyItem | None = None       # as it was last read
        self.lock = threading.RLock()
        self._entries: Entries | None = None
        self._notes: list[Entries] = []         # changes that the next write includes
        self._is_in_doubt = False               # a write may have been executed, or the lease lost

    @property
    def is_read(self) -> bool:
        return self._entries is not None

    @property
    def is_used(self) -> bool:
        """Whether this run has found or added an entry."""
        return bool(self._entries)

    @property
    def has_notes(self) -> bool:
        return self.is_used and bool(self._notes)

    @property
    def entries(self) -> Entries:
        """The entries by name, which are read on first use."""
        if self._entries is None:
            with self.lock, self.guarded():
                if self._entries is None:
                    self._entries = self._read()
        return self._entries

    def _read(self) -> Entries:
        item, self.inbox, stop = self.request(
            [{"get": self.keys.steps}, {"get": self.keys.inbox}, {"get": self.keys.stop}])
        if stop is not None and not stop.value:     # a pool polls before a retry, not after a wait
            self.control.stop(Cause.CANCELLED)
        try:
            stored = perform(self.message.client, lambda _: stepreader.read_steps(self.keys, item))
            head, parts = stored
            if head.parts:      # they were read without the condition `leased`, so check it now
                self.request([{"get": self.keys.inbox}])
            entries = stored.entries()
        except ValueError as error:
            self.fail(TaskError(f"the stored steps cannot be read ({error}): to run all steps "
                                f"again, delete the key {self.keys.steps} and redrive the job"))
        if head.parts and self.now() - head.written > RENEW_S:
            self.execute_all(put(key, value) for key, _, value in parts)
            head = head._replace(written=int(self.now()))
        self._writer = Writer(self.keys, head, entries)
        if entries.get(FORGIVEN, 0) >= self.message.deliveries:     # a redrive has reset the count
            del entries[FORGIVEN]
            self._notes.append({FORGIVEN: None})
        return entries

    # --- writing

    def note(self, changes: Entries) -> None:
        """Change entries without a request. The next write stores them."""
        update(self.entries, changes)
        self._notes.append(changes)

    def note_for_later_runs(self, changes: Entries) -> None:
        """Add entries to the next write, if there is one. This never blocks."""
        self._notes.append(changes)

    def save(self, changes: Entries, *operations: Operation, when: Operation | None = None,
             folds: bool = False) -> list[Any]:
        """Store the changes in one transaction with these operations, and return their results.
        Raises Conflict unless the condition `when` holds."""
        with self.lock, self.guarded():
            return self._write(changes, list(operations), when, folds)

    def record(self, changes: Entries) -> None:
        """Store the result of a step. If the nodes' memory is full, wait for room."""
        with self.lock, self.guarded():
            if self.entries.get(FORGIVEN, 0) != self.message.deliveries - 1:
                changes = changes | {FORGIVEN: self.message.deliveries - 1}
            end = time.monotonic() + (0 if self.failure else FULL_WAIT_S)
            while True:
                try:
                    self._write(changes, [], None, False)
                    return
                except RefusedError as error:
                    if error.code != ErrorCode.FULL or time.monotonic() >= end:
                        raise
                time.sleep(_FULL_PAUSE_S)

    def flush(self, *operations: Operation, folds: bool = False) -> None:
        """Try to store the notes. A refusal does not end the run."""
        with self.lock, contextlib.suppress(Leaving), self.guarded():
            if self.is_used and (operations or self._notes or folds and self._writer.can_fold):
                try:
                    self._write({}, list(operations), None, folds)
                except RefusedError as error:
                    if not _is_without_effect(error):
                        raise

    def _write(self, changes: Entries, operations: list[Operation], when: Operation | None,
               folds: bool) -> list[Any]:
        entries, notes = self.entries, self._notes[:]
        if "waits" in entries:
            changes = {"waits": None} | changes
        together: Entries = {}
        for name, entry in (item for some in [*notes, changes] for item in some.items()):
            together.pop(name, None)
            together[name] = entry
        if together.get("waits") == entries.get("waits"):       # else parts grow with each wake-up
            together.pop("waits", None)
        plan = self._writer.plan(together, operations, self.now(), folds)
        for operation in plan.ahead:
            self.request([operation])
        found = self.request([*operations, *plan.operations], when)
        self._writer.commit(plan)
        update(entries, changes)
        del self._notes[:len(notes)]
        return found[:len(operations)]

    def deletes(self) -> list[Operation]:
        """Return the operations that delete the entries, and the results that they refer to."""
        return [{"delete": self.keys.steps}, *self._writer.deletes(),
                *({"delete": key} for key in unread_results(self.entries))]

    # --- requests

    def execute(self, operations: list[Operation], when: Operation | None = None) -> list[Any]:
        """Run a transaction, if the job still has its lease."""
        with self.guarded():
            return self.request(operations, when)

    def execute_all(self, operations: Iterable[Operation]) -> None:
        """Run any number of puts and deletes, in several transactions if necessary."""
        batch: list[Operation] = []
        size = 0
        for operation in operations:
            more = len(operation.get("value", b""))
            if len(batch) == OPERATIONS_MAX or size + more > VALUE_BYTES_MAX:
                self.execute(batch)
                batch, size = [], 0
            batch.append(operation)
            size += more
        if batch:
            self.execute(batch)

    def request(self, operations: list[Operation], when: Operation | None = None) -> list[Any]:
        """As `execute`, but raise the cluster's error. Call it inside `guarded`."""
        if self._is_in_doubt:
            raise Leaving
        try:
            return self.message.client.execute(
                operations, when=[{"leased": self.message}, *([when] if when else [])])
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            if error.position:
                raise Conflict from None
        raise StateRefusedError(Status.STALE, "the job's lease has ended, so this run stops and "
                                "stores nothing: raise --lease if workers often stall")

    @contextlib.contextmanager
    def guarded(self) -> Iterator[None]:
        """End the run if a request fails. If it can never succeed, the job is rejected. An outage
        only delays the requests, even after the soft limit."""
        try:
            with outages.retrying_until(self.message, _is_stopped):
                yield
        except RaftnetError as error:
            self._is_in_doubt |= not _is_without_effect(error)
            self.fail(TaskError(str(error)) if _is_final(error) else error)

    def fail(self, error: Exception) -> NoReturn:
        """End the run with this error, unless it has an earlier one."""
        self.failure = self.failure or error
        raise Leaving from error


def _is_stopped(message: LeasedMessage) -> bool:
    return message.lost or control_of(message).forced is not None


def _is_final(error: RaftnetError) -> bool:
    return isinstance(error, MalformedError) or (
        isinstance(error, RefusedError) and error.code == ErrorCode.TOO_LARGE
        and error.limit not in _CLUSTER_LIMITS)


def _is_without_effect(error: RaftnetError) -> bool:
    """Return whether parallel steps can still be stored after this error."""
    return isinstance(error, MalformedError) or isinstance(error, RefusedError) and (
        error.code in (ErrorCode.TOO_LARGE, ErrorCode.FULL, ErrorCode.FORBIDDEN)
        or error.status == Status.ABORTED)
