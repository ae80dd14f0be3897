"""Settles a held message (oncommit.py) that reaches a worker although no commit has released it.

After 30 days, that is a rollback. Earlier, someone has promoted the message, and its transaction
may still commit, so it is held again. But a message that was delivered blocks its group, and its
ttl runs. Such a message waits as a dead letter instead, which the commit redrives.
"""

import contextlib

from raftnet.client import Client
from raftnet.client.core.logs import warn
from raftnet.tasks.calls import Operation
from raftnet.tasks.workflows.checkpoints import (
    DAY_S,
    DELAY_MAX_S,
    Checkpoints,
    Conflict,
)
from raftnet.tasks.workflows.expiry import can_expire

_REASON = "it was promoted, but its database transaction has not committed"


def settle_if_held(store: Checkpoints, marker: str) -> None:
    """Do nothing if the transaction has committed."""
    message = store.message
    with store.guarded():
        item = message.client.kv_get(marker)
    if item is None:
        return
    held_since, call_count = item.json()
    name = f"job {message.id} of {message.queue}"
    is_held: Operation = {"kv": marker, "present": True}
    with contextlib.suppress(Conflict):
        if store.now() - held_since >= DAY_S:
            operations: list[Operation] = [{"ack": message}, {"delete": store.keys.result}]
            if call_count == 1:     # else the other calls still need the marker
                operations.append({"delete": marker})
            store.execute(operations, is_held)
            warn(f"{name} is dropped, because its database transaction was rolled back or never "
                 "reported its commit")
        elif message.group or can_expire(store):
            store.execute([{"reject": message, "reason": _REASON}], is_held)
            warn(f"{name} is a dead letter until its database transaction commits: to run it "
                 f"anyway, delete the key {marker} and redrive it")
        else:
            store.execute([{"release": message, "delay": DELAY_MAX_S}], is_held)
            warn(f"{name} does not run, because its database transaction has not committed: to "
                 f"run it anyway, delete the key {marker} and promote it again")


def redrive(client: Client, queue: str, ids: list[int]) -> None:
    """Bring back those of the messages that `settle_if_held` has made dead letters."""
    dead = client.queue(client.queue(queue).describe().settings["dead_letter"] or f"{queue}.dead")
    for id in ids:
        for message in dead.inspect(1, id=id, preview=1)[1]:
            if message.history and message.history[-1].text == _REASON.encode():
                dead.redrive(ids=[id])
