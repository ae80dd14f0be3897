"""Held messages: enqueues that take effect when a database transaction commits.

They have the longest delay, and their field `parent` names a marker key, as in children.py. The
commit deletes the marker and promotes them. No message runs while its marker exists.

A call with a delay of its own gets that delay back at the commit. A cluster below state version 6
cannot do that, so a timer message promotes the call later. A worker of 0.1.0 retries that unknown
task, and cannot run the call too early.
"""

import logging
import os
import threading
import time
from typing import Any, NamedTuple

from raftnet.client import Client, NoAnswerError, RaftnetError, RefusedError, Status
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.logs import NAME
from raftnet.client.values.checks import bounded_milliseconds
from raftnet.client.values.newdelays import SinceEnqueue
from raftnet.client.values.statuses import is_too_old
from raftnet.config import MachineConfig
from raftnet.tasks.calls import Call, Operation, merged
from raftnet.tasks.connection import Connection
from raftnet.tasks.delivery import uncommitted
from raftnet.tasks.delivery.conditional import execute_if
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S
from raftnet.tasks.workflows.children import MARKER_S
from raftnet.wire import reservedkeys

TIMER = "raftnet.promote"       # the name of a built-in task
_IDS_MAX = MachineConfig().ids_per_command_max
_PAUSE_S = 1.0
_Route = tuple[Connection, str]     # with a queue, because only its shard may be down


class _Batch(NamedTuple):
    """Held messages that one command can promote. `due` is the Unix time when their delay ends."""

    queue: str
    ids: list[int]
    delay_s: float
    due: float

    def promote(self) -> Operation:
        return {"promote": self.queue, "ids": self.ids, "delay": SinceEnqueue(self.delay_s)}

    def timer(self, now: float) -> Operation:
        options = {"queue": self.queue, "priority": 7, "ttl": DELAY_MAX_S,
                   "delay": min(max(self.due - now, 0), DELAY_MAX_S)}
        return Call(TIMER, self.ids, {}, options).operation(now)


class Held:
    """Creating it enqueues the calls, with the `ids`."""

    error: RaftnetError | None = None       # of the last attempt to release them
    _is_disturbed = False                   # someone has cancelled or promoted a message

    def __init__(self, connection: Connection, calls: list[Call[Any]]) -> None:
        self.connection, now = connection, connection.now()
        self.route = connection, (queue := calls[0].options["queue"])
        self._marker = reservedkeys.HELD.key(queue, os.urandom(10).hex())
        if any(call.is_unique or call.options.get("dedup") is not None for call in calls):
            raise TypeError("a call with unique or dedup cannot wait for the commit: write "
                            "transaction.on_commit(lambda: task.using(...).enqueue(...))")
        operations = merged(call.operation(now, parent=self._marker) for call in calls)
        delays = [bounded_milliseconds(each["delay"], "delay", "delay_ms_max") / 1000
                  for each in operations]
        _, *found = connection.client.execute([
            {"put": self._marker, "json": [now, len(calls)], "ttl": MARKER_S},
            *(each | {"delay": DELAY_MAX_S} for each in operations)])
        self.ids = [id for ids in found for id in ids]
        self._batches = [_Batch(each["enqueue"], ids[at:at + _IDS_MAX], delay_s, now + delay_s)
                         for each, ids, delay_s in zip(operations, found, delays, strict=True)
                         for at in range(0, len(ids), _IDS_MAX)]

    def commit(self) -> None:
        """Let the calls run. The database has committed, so an outage raises no exception."""
        self.error = _late.outage_of(self.route) or self.release()
        if self.error:
            logging.getLogger(NAME).error(
                "job %d of %s is committed but still held (%s); this process keeps trying. If it "
                "exits first, delete the key %s and promote the messages that contain this name",
                self.ids[0], self.route[1], self.error, self._marker)
            _late.add(self)
        self.connection.enqueued()

    def release(self) -> RaftnetError | None:
        """Make one attempt, and return its error."""
        try:
            try:
                self._release(promoted=self._batches, timed=[])
            except RefusedError as error:
                if not is_too_old(error):
                    raise
                self._release_with_timers()
        except RaftnetError as error:
            return error
        return None

    def _release_with_timers(self) -> None:
        now = self.connection.now()
        overdue = [batch._replace(delay_s=0) for batch in self._batches if batch.due <= now]
        self._release(promoted=overdue, timed=[batch for batch in self._batches if batch.due > now])

    def _release(self, promoted: list[_Batch], timed: list[_Batch]) -> None:
        client = self.connection.client
        is_held: Operation = {"kv": self._marker, "present": True}
        operations: list[Operation] = [{"delete": self._marker}]
        operations += [batch.timer(self.connection.now()) for batch in timed]
        try:
            execute_if(client, is_held, operations + [batch.promote() for batch in promoted])
        except RefusedError as error:
            if error.status != Status.ABORTED:
                raise
            self._is_disturbed = True
        if not self._is_disturbed:
            return
        execute_if(client, is_held, operations)
        for batch in promoted:
            promote_committed(client, batch.queue, batch.ids, batch.delay_s)


def promote_committed(client: Client, queue: str, ids: list[int], delay_s: float = 0) -> None:
    """Promote messages whose marker is gone, even if some of them are no longer delayed."""
    outcomes = client.queue(queue).promote(ids, delay=SinceEnqueue(delay_s))
    if outcomes.failed:
        uncommitted.redrive(client, queue, outcomes.failed)


class _Late:
    """The commits that the cluster has not taken yet. A thread repeats them in order."""

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self._waiting: dict[_Route, dict[Held, None]] = {}
        self._lock = threading.Lock()

    def outage_of(self, route: _Route) -> RaftnetError | None:
        """Return the error if nobody answers, so that further commits need not wait for it."""
        with self._lock:
            error = next((held.error for held in self._waiting.get(route, ()) if held.error), None)
        return error if isinstance(error, NoAnswerError) else None

    def add(self, held: Held) -> None:
        with self._lock:
            if held.route not in self._waiting:
                start_thread(threading.Thread(target=self._repeat, args=[held.route], daemon=True))
            self._waiting.setdefault(held.route, {})[held] = None

    def _repeat(self, route: _Route) -> None:
        while True:
            with self._lock:
                if not (waiting := list(self._waiting.get(route, ()))):
                    self._waiting.pop(route, None)      # missing if `add` was interrupted
                    return
            for held in waiting:
                held.error = held.release()
                if isinstance(held.error, NoAnswerError):
                    break
                if held.error is None:
                    with self._lock:
                        del self._waiting[route][held]
            time.sleep(_PAUSE_S)


_late = _Late()
if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_late.reset)


# --- in a worker


def marker_of(body: dict[str, Any]) -> str | None:
    """Return the marker of a message that was held."""
    parent = body.get("parent")
    if not isinstance(parent, str):
        return None
    folder, slash, _ = parent.rpartition("/")
    if (folder + slash).endswith(reservedkeys.HELD.folder):
        return parent
    return None
