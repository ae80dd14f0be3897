"""Held messages: enqueues that take effect when a database transaction commits.

They have the longest delay, and their field `parent` names a marker key, as in children.py. The
commit deletes the marker and promotes them. No message runs while its marker exists.

A delay cannot be changed. So a call with a delay of its own is promoted later, by a timer message.
A worker of 0.1.0 retries that unknown task, and cannot run the call too early.
"""

import contextlib
import logging
import os
import threading
import time
from typing import Any

from raftnet.client import NoAnswerError, RaftnetError, RefusedError, Status
from raftnet.client.blocking.threads import start_thread
from raftnet.client.core.logs import NAME, warn
from raftnet.client.values.checks import bounded_milliseconds
from raftnet.config import MachineConfig
from raftnet.tasks.calls import Call, Operation, merged
from raftnet.tasks.checkpoints import DAY_S, DELAY_MAX_S, Checkpoints, Conflict
from raftnet.tasks.children import MARKER_S
from raftnet.tasks.connection import Connection
from raftnet.tasks.keys import execute_if

TIMER = "raftnet.promote"       # the name of a built-in task
_IDS_MAX = MachineConfig().ids_per_command_max
_PAUSE_S = 1.0
_Route = tuple[Connection, str]     # with a queue, because only its shard may be down


class Held:
    """Creating it enqueues the calls, with the `ids`."""

    error: RaftnetError | None = None       # of the last attempt to release them

    def __init__(self, connection: Connection, calls: list[Call[Any]]) -> None:
        self.connection, now = connection, connection.now()
        self.route = connection, (queue := calls[0].options["queue"])
        self._marker = f"{queue}/held/{os.urandom(10).hex()}"
        if any(call.is_unique or call.options.get("dedup") is not None for call in calls):
            raise TypeError("a call with unique or dedup cannot wait for the commit: write "
                            "transaction.on_commit(lambda: task.using(...).enqueue(...))")
        operations = merged(call.operation(now, parent=self._marker) for call in calls)
        due = [each["delay"] and now + bounded_milliseconds(each["delay"], "delay", "delay_ms_max")
               / 1000 for each in operations]
        _, *found = connection.client.execute([
            {"put": self._marker, "json": [now, len(calls)], "ttl": MARKER_S},
            *(each | {"delay": DELAY_MAX_S} for each in operations)])
        self.ids = [id for ids in found for id in ids]
        self._parts = [(each["enqueue"], ids[at:at + _IDS_MAX], due_at)
                       for each, ids, due_at in zip(operations, found, due, strict=True)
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
        client, now = self.connection.client, self.connection.now()
        marked: Operation = {"kv": self._marker, "present": True}
        promotes = [{"promote": queue, "ids": ids} for queue, ids, due in self._parts if due <= now]
        operations = [{"delete": self._marker}, *(
            Call(TIMER, ids, {}, {"queue": queue, "priority": 7, "delay": min(
                due - now, DELAY_MAX_S)}).operation(now)
            for queue, ids, due in self._parts if due > now)]
        try:
            try:
                if execute_if(client, marked, operations + promotes) is not None:
                    return None
            except RefusedError as error:       # someone has cancelled or promoted a message
                if error.status != Status.ABORTED:
                    raise
                execute_if(client, marked, operations)
            for each in promotes:
                client.queue(each["promote"]).promote(each["ids"])
        except RaftnetError as error:
            return error
        return None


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
            error = next((held.error for held in self._waiting.get(route, ())), None)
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
    return parent if isinstance(parent, str) and parent.split("/")[-2:-1] == ["held"] else None


def settle_if_uncommitted(store: Checkpoints, marker: str) -> None:
    """Drop a message that no commit has marked. One that was promoted by hand on its first day is
    held again instead, because its transaction may still be open."""
    with store.guarded():
        if (item := store.message.client.kv_get(marker)) is None:
            return
    (since, count), message = item.json(), store.message
    name, marked = f"job {message.id} of {message.queue}", {"kv": marker, "present": True}
    with contextlib.suppress(Conflict):
        if store.now() - since < DAY_S:
            store.execute([{"release": message, "delay": DELAY_MAX_S}], marked)
            warn(f"{name} does not run, because its database transaction has not committed: to "
                 f"run it anyway, delete the key {marker} and promote it again")
        else:
            store.execute([{"ack": message}, {"delete": store.keys.result},
                           *[{"delete": marker}] * (count == 1)], marked)
            warn(f"{name} is dropped, because its database transaction was rolled back or never "
                 "reported its commit")
