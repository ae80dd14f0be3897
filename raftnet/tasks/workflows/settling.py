"""The last transaction of a workflow's run: when it must wait, has succeeded, or has failed."""

import contextlib
from typing import Any

from raftnet.limits import MachineConfig
from raftnet.tasks.calls import Operation
from raftnet.tasks.workflows import children
from raftnet.tasks.workflows.checkpoints import (
    DELAY_MAX_S,
    WAITS,
    Checkpoints,
    Conflict,
)
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.runstate import DELAY_MIN_S, Pending

_OPERATIONS_MAX = MachineConfig().execute_operations_max
_WAKE_REQUESTS_MAX = 100  # in the transaction that releases the message; others are sent before
_DELETE_TRIES = 3  # a try fails if an event arrives after the events were listed


def suspend(store: Checkpoints, inbox: Inbox, waits: dict[str, Pending]) -> None:
    """Store the entries, and release the message until the first of the waits is over."""
    inbox.renew()
    event_names = [wait.event for wait in waits.values() if wait.event]
    awaited_children = [wait.child for wait in waits.values() if wait.child]
    left_s = min(wait.until for wait in waits.values()) - store.now()
    delay_s = min(max(round(left_s, 3), DELAY_MIN_S), DELAY_MAX_S)

    wake_requests = [children.ask_to_wake(store.keys, child, delay_s) for child in awaited_children]
    store.execute_all(wake_requests[_WAKE_REQUESTS_MAX:])

    if not inbox.has_any(event_names):
        operations = wake_requests[:_WAKE_REQUESTS_MAX] + inbox.announce(event_names)
        operations.append({"release": store.message, "delay": delay_s})
        condition = None
        if event_names:
            condition = inbox.unchanged
        with contextlib.suppress(Conflict):  # an event has arrived since they were read
            store.save({WAITS: list(waits)}, *operations, when=condition)
            children.wake_if_ended(store.message, awaited_children)
            return

    # An event has just arrived, so the job runs again at once. The shortest delay tells the nodes
    # that this is a wait, and so that the job must not be dropped if it expires.
    store.save({}, {"release": store.message, "delay": DELAY_MIN_S})


def succeed(store: Checkpoints, inbox: Inbox, operations: list[Operation]) -> list[Any]:
    """Run the transaction that acknowledges the message, and return the results of its operations.

    `operations` includes the ack. The same transaction deletes the job's keys. If this run has not
    read them, there are too many, or events keep arriving, the pool deletes them later
    (workers/pool/sweeping.py)."""
    if not store.is_used:
        return store.execute(operations)

    for _ in range(_DELETE_TRIES):
        event_deletes = []
        condition = None
        if inbox.is_used:
            event_deletes = inbox.deletes()
            condition = inbox.unchanged
        with_deletes = [*operations, *store.deletes(), *event_deletes]
        if len(with_deletes) > _OPERATIONS_MAX:
            break
        with contextlib.suppress(Conflict):
            return store.execute(with_deletes, condition)
    return store.execute(operations)


def prepare_retry(store: Checkpoints, inbox: Inbox) -> None:
    """Try to leave the keys of a failed job ready for its retry.

    Storing the notes keeps the deadlines, so that no wait starts again. Announcing that the job
    waits for no event keeps senders from waking it during its backoff."""
    if not store.message.settled:
        store.flush(*inbox.announce([]))
