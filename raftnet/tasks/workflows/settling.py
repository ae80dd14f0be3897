"""The last transaction of a workflow's run: when it must wait, has succeeded, or has failed."""

import contextlib
from typing import Any

from raftnet.config import MachineConfig
from raftnet.tasks.calls import Operation
from raftnet.tasks.workflows import children
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S, Checkpoints, Conflict
from raftnet.tasks.workflows.events import Inbox
from raftnet.tasks.workflows.runstate import Pending

_OPERATIONS_MAX = MachineConfig().execute_operations_max
_AWAITED_MAX = 100      # in the transaction itself
_TRIES = 3              # to delete the events while new ones arrive


def suspend(store: Checkpoints, inbox: Inbox, waits: dict[str, Pending]) -> None:
    """Store the entries and give the message back, until the first of the waits is over."""
    inbox.renew()
    events = [each.event for each in waits.values() if each.event]
    awaited = [each.child for each in waits.values() if each.child]
    left_s = min(each.until for each in waits.values()) - store.now()
    delay_s = min(max(round(left_s, 3), 0.001), DELAY_MAX_S)
    requests = [children.ask_to_wake(store.keys, child, delay_s) for child in awaited]
    store.execute_all(requests[_AWAITED_MAX:])
    if not inbox.has_any(events):
        with contextlib.suppress(Conflict):
            store.save({"waits": list(waits)}, *requests[:_AWAITED_MAX], *inbox.announce(events),
                       {"release": store.message, "delay": delay_s},
                       when=inbox.unchanged if events else None, folds=True)
            children.wake_if_ended(store.message, awaited)
            return
    store.save({}, {"release": store.message}, folds=True)      # an event has just arrived


def succeed(store: Checkpoints, inbox: Inbox, operations: list[Operation]) -> list[Any]:
    """Run the transaction with the acknowledgement, and delete the job's keys in it. If they are
    unknown or too many, the pool deletes them later (client/workers/pool/sweeping.py)."""
    for _ in range(_TRIES if store.is_used else 0):
        events = inbox.deletes() if inbox.is_used else []
        if len(together := [*operations, *store.deletes(), *events]) > _OPERATIONS_MAX:
            break
        with contextlib.suppress(Conflict):
            return store.execute(together, inbox.unchanged if events else None)
    return store.execute(operations)


def prepare_retry(store: Checkpoints, inbox: Inbox) -> None:
    """Try to store the deadlines, so that the retry does not start its waits again, and to fold the
    parts, so that an older worker can take it. No event may end its backoff."""
    if not store.message.settled:
        store.flush(*inbox.announce([]), folds=True)
