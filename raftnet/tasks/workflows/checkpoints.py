"""Checkpoints: the stored steps of one job, and the transactions that need its lease.

A job's stored state is a dict of *entries*: the result of each step, the deadline of each wait, and
so on. internals/stored-formats.md lists them. A *note* is a change to the entries that is not yet
stored; the next write includes it. The entries are stored in one key, the *head*. Large ones spill
into further keys, the *parts* (parts.py).

Every transaction has the condition `leased`, so a worker that has lost the lease can neither read
nor write the entries. A failed transaction ends the run.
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
from raftnet.client.calls.stepreader import StoredSteps, read_steps
from raftnet.client.internal.running import perform
from raftnet.client.values.storedsteps import (
    VALUE_BYTES_MAX,
    Entries,
    Head,
    unread_results,
    update,
)
from raftnet.tasks.calls import OPERATIONS_MAX, Operation
from raftnet.tasks.workflows.parts import Writer, put
from raftnet.wire.reservedkeys import JobKeys
from raftnet.workers.attempts import Cause
from raftnet.workers.job import outages
from raftnet.workers.job.control import control_of

DAY_S = 86_400
DELAY_MAX_S = 30 * DAY_S  # the longest delay of a message
RENEW_S = DAY_S  # a key that does not change is written again after this time, or it expires
FULL_WAIT_S = 60.0  # how long a step's result waits for memory, before the step is repeated
_FULL_PAUSE_S = 0.5

# The entry with the number of attempts that count neither towards the task's `retries` nor towards
# its backoff: all before the last stored step, and later ones that a shutdown or a Retry has ended.
FORGIVEN = "earlier attempts"
RETRY_REQUESTS = "retry requests"  # the entry with the number of those later Retry exceptions
WAITS = "waits"  # the entry that lists the waits of a suspended job

_CLUSTER_LIMITS = ("keys_max", "dedup_ids_max", "kept_reply_bytes_max")  # not the job's fault


class TaskError(Reject):
    """A task has broken a rule or a size limit, so a retry would only repeat its work."""

    __module__ = "raftnet.tasks.checkpoints"  # see ../formerlayout.py


class Leaving(BaseException):
    """Leaves a task's function, because the job must wait or a checkpoint has failed. It does not
    derive from Exception, so that the task's `except Exception` does not catch it."""


class Conflict(Exception):
    """The condition `when` of a transaction was false, so nothing was changed."""


class Checkpoints:
    """The entries of one job, during one run. Variables that hold an instance are named `store`.

    Any thread may use the entries. Never modify one in place. Pass *changes* instead: a dict with
    the new values by name, in which None removes an entry. These methods change or store entries:

        note      changes them in memory, and sends no write
        record    stores changes now, for a finished step; waits if the nodes' memory is full
        save      stores changes now, in one transaction with other operations
        flush     stores the notes, if any; unlike the others, it does not raise Leaving

    `record` and `save` store the notes too.
    """

    _writer: Writer  # exists once the entries are read

    def __init__(self, message: LeasedMessage, now: Callable[[], float]) -> None:
        self.message = message
        self.now = now  # returns the Unix time
        self.control = control_of(message)
        self.keys = JobKeys(message.queue, message.id)
        self.failure: Exception | None = None  # ends the run, even if the task catches it
        self.inbox: KeyItem | None = None  # the job's inbox key, as it was last read
        self.lock = threading.RLock()
        self._entries: Entries | None = None
        self._notes: list[Entries] = []
        # True if a failed write may have been executed, or the lease is lost. Our entries may then
        # differ from the stored ones, so `request` sends nothing more.
        self._is_in_doubt = False

    @property
    def is_read(self) -> bool:
        return self._entries is not None

    @property
    def is_used(self) -> bool:
        """Whether this run has found or added an entry."""
        return bool(self._entries)

    @property
    def is_workflow(self) -> bool:
        """Whether the job has any entry besides the counts of its attempts."""
        return any(name not in (FORGIVEN, RETRY_REQUESTS) for name in self.entries)

    @property
    def has_notes(self) -> bool:
        return self.is_used and bool(self._notes)

    # --- reading

    @property
    def entries(self) -> Entries:
        """The entries by name, which are read on first use."""
        if self._entries is None:
            with self.lock, self.guarded():
                if self._entries is None:
                    self._entries = self._read()
                    self.control.entries = self._entries
        return self._entries

    def exists(self) -> bool:
        """Return whether any entries are stored. Unlike reading them, this needs no log entry."""
        with self.guarded():
            return self.message.client.kv_get(self.keys.steps) is not None

    def _read(self) -> Entries:
        """Read the entries. The same transaction reads the inbox, and any request to cancel."""
        head_item, self.inbox, stop_request = self.request(
            [{"get": self.keys.steps}, {"get": self.keys.inbox}, {"get": self.keys.stop}]
        )
        # A pool looks for a request to cancel before it starts a retry, but not when a wait has
        # ended, so check here. A request is empty; a key with a value is the application's own.
        if stop_request is not None and not stop_request.value:
            self.control.stop(Cause.CANCELLED)

        try:
            stored = perform(self.message.client, lambda _: read_steps(self.keys, head_item))
            # Parts are read without the condition `leased`. Another worker may have taken over
            # meanwhile, and may even have finished the job and deleted its steps.
            if head_item is not None and Head.decode(head_item.value).parts:
                self._check_lease()
            entries = stored.entries()
        except ValueError as error:
            self.fail(
                TaskError(
                    f"the stored steps cannot be read ({error}): to run all steps "
                    f"again, delete the key {self.keys.steps} and redrive the job"
                )
            )

        head = self._renew_old_parts(stored)
        self._writer = Writer(self.keys, head, entries)
        # If the job has had fewer attempts than are forgiven, a redrive has reset its deliveries.
        if entries.get(FORGIVEN, 0) >= self.message.deliveries:
            reset = {FORGIVEN: 0, RETRY_REQUESTS: None}  # `flush` needs one entry to remain
            update(entries, reset)
            self._notes.append(reset)
        return entries

    def _check_lease(self) -> None:
        """Raise StateRefusedError if the job has lost its lease."""
        self.request([{"get": self.keys.inbox}])  # any small operation will do

    def _renew_old_parts(self, stored: StoredSteps) -> Head:
        """Write old parts again so that they do not expire. Returns the head for the next write."""
        if not stored.head.parts or self.now() - stored.head.written <= RENEW_S:
            return stored.head
        self.execute_all(put(key, value) for key, _, value in stored.parts)
        return stored.head._replace(written=int(self.now()))

    # --- writing

    def note(self, changes: Entries) -> None:
        """Change entries in memory. The next write stores them."""
        update(self.entries, changes)
        self._notes.append(changes)

    def note_for_later_runs(self, changes: Entries) -> None:
        """Add changes to the next write, but not to this run's entries. This never blocks."""
        self._notes.append(changes)

    def record(self, changes: Entries) -> None:
        """Store that a step has finished or committed. The job has made progress, so its earlier
        attempts are forgiven. If the nodes' memory is full, wait up to FULL_WAIT_S for room."""
        with self.lock, self.guarded():
            earlier_attempts = self.message.deliveries - 1
            if self.entries.get(FORGIVEN, 0) != earlier_attempts:
                changes = changes | {FORGIVEN: earlier_attempts}
            if RETRY_REQUESTS in self.entries:
                changes = changes | {RETRY_REQUESTS: None}

            give_up_at = time.monotonic()
            if not self.failure:  # a run that has already failed tries only once
                give_up_at += FULL_WAIT_S
            while True:
                try:
                    self._write(changes, [])
                    return
                except RefusedError as error:
                    if error.code != ErrorCode.FULL or time.monotonic() >= give_up_at:
                        raise
                time.sleep(_FULL_PAUSE_S)

    def save(
        self,
        changes: Entries,
        *operations: Operation,
        when: Operation | None = None,
    ) -> list[Any]:
        """Store the changes in one transaction with these operations, and return their results.

        Raises Conflict unless the condition `when` holds."""
        with self.lock, self.guarded():
            return self._write(changes, list(operations), when)

    def flush(self, *operations: Operation) -> None:
        """Try to store the notes together with these operations. Does nothing if this run has no
        entries. A refusal that has changed nothing is ignored. Any other error becomes the run's
        `failure`, but is not raised."""
        with self.lock, contextlib.suppress(Leaving), self.guarded():
            if not self.is_used or not (operations or self._notes):
                return
            try:
                self._write({}, list(operations))
            except RefusedError as error:
                if not _is_without_effect(error):
                    raise

    def _write(
        self,
        changes: Entries,
        operations: list[Operation],
        when: Operation | None = None,
    ) -> list[Any]:
        """Store the notes and the changes together with the operations, and return the results of
        the operations. The parameters are those of `save`. Call it with the lock, inside `guarded`.
        """
        entries = self.entries
        notes = self._notes.copy()  # another thread may add notes meanwhile
        # WAITS describes only the last suspension, so any write that does not set it removes it.
        if WAITS in entries:
            changes = {WAITS: None} | changes  # a value in `changes` wins
        all_changes = _combine([*notes, changes])
        # Do not write WAITS again if it is unchanged: with parts, every change adds to their size.
        if all_changes.get(WAITS) == entries.get(WAITS):
            all_changes.pop(WAITS, None)

        plan = self._writer.plan(all_changes, operations, self.now())
        for operation in plan.early_puts:  # data that is too large for the transaction
            self.request([operation])
        results = self.request([*operations, *plan.operations], when)

        self._writer.mark_executed(plan)
        update(entries, changes)  # `note` has already applied the notes
        del self._notes[: len(notes)]
        return results[: len(operations)]

    def deletes(self) -> list[Operation]:
        """Return the operations that delete the entries, and the unread results of children."""
        operations: list[Operation] = [{"delete": self.keys.steps}]
        operations += self._writer.delete_parts()
        operations += [{"delete": key} for key in unread_results(self.entries)]
        return operations

    # --- requests

    def execute(self, operations: list[Operation], when: Operation | None = None) -> list[Any]:
        """Run a transaction, if the job still has its lease. A failure ends the run."""
        with self.guarded():
            return self.request(operations, when)

    def execute_all(self, operations: Iterable[Operation]) -> None:
        """Run any number of puts and deletes, in several transactions if necessary."""
        batch: list[Operation] = []
        batch_bytes = 0
        for operation in operations:
            value_bytes = len(operation.get("value", b""))
            if len(batch) == OPERATIONS_MAX or batch_bytes + value_bytes > VALUE_BYTES_MAX:
                self.execute(batch)
                batch = []
                batch_bytes = 0
            batch.append(operation)
            batch_bytes += value_bytes
        if batch:
            self.execute(batch)

    def request(self, operations: list[Operation], when: Operation | None = None) -> list[Any]:
        """Run a transaction, if the job still has its lease. Raises Conflict unless the condition
        `when` holds. Unlike `execute`, this raises the cluster's error, so call it inside
        `guarded`."""
        if self._is_in_doubt:
            raise Leaving
        conditions: list[Operation] = [{"leased": self.message}]
        if when:
            conditions.append(when)
        try:
            return self.message.client.execute(operations, when=conditions)
        except StateRefusedError as error:
            if error.status != Status.CONFLICT:
                raise
            if error.position:  # the false condition is `when`, not the lease at position 0
                raise Conflict from None
        raise StateRefusedError(
            Status.STALE,
            "the job's lease has ended, so this run stops and "
            "stores nothing: raise --lease if workers often stall",
        )

    @contextlib.contextmanager
    def guarded(self) -> Iterator[None]:
        """End the run if a request inside this block fails: keep the error as `failure`, and raise
        Leaving. If the request can never succeed, the job is rejected. During an outage, requests
        are retried, even after the job's soft time limit."""
        try:
            with outages.retrying_until(self.message, _is_stopped):
                yield
        except RaftnetError as error:
            if not _is_without_effect(error):
                self._is_in_doubt = True
            if _is_permanent(error):
                self.fail(TaskError(str(error)))
            self.fail(error)

    def fail(self, error: Exception) -> NoReturn:
        """Leave the task's function. The run ends with this error, unless it has an earlier one."""
        if not self.failure:
            self.failure = error
        raise Leaving from error


def _combine(changes_in_order: list[Entries]) -> Entries:
    """Return one dict with the newest value of each entry, in the order of the last changes."""
    combined: Entries = {}
    for changes in changes_in_order:
        for name, value in changes.items():
            combined.pop(name, None)
            combined[name] = value
    return combined


def _is_stopped(message: LeasedMessage) -> bool:
    """Return whether the job has lost its lease, is cancelled, or is past its time limit."""
    return message.lost or control_of(message).forced_cause is not None


def _is_permanent(error: RaftnetError) -> bool:
    """Return whether a retry of the job would get the same error."""
    if isinstance(error, RefusedError):
        return error.code == ErrorCode.TOO_LARGE and error.limit not in _CLUSTER_LIMITS
    return isinstance(error, MalformedError)


def _is_without_effect(error: RaftnetError) -> bool:
    """Return whether the failed request has certainly changed nothing, and the lease may still
    hold. Parallel steps can then still be stored."""
    if isinstance(error, RefusedError):
        return (
            error.code in (ErrorCode.TOO_LARGE, ErrorCode.FULL, ErrorCode.FORBIDDEN)
            or error.status == Status.ABORTED
        )
    return isinstance(error, MalformedError)
