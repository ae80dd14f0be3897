"""Settles a held message (oncommit.py) that reaches a worker although no commit has released it.

If it was held for a day or more, usually for its whole delay, its transaction counts as rolled
back, and it is dropped. If it arrives earlier, someone has promoted it. Its transaction may still
commit, so it is held again.

But once a message has been delivered, it blocks its group, and its ttl runs. So a message with a
group or a ttl waits as a dead letter instead, and the commit redrives it.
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
    """Drop the message, reject it or hold it again. `marker` is the key that holds it. If that key
    is gone, the transaction has committed, so do nothing."""
    message = store.message
    with store.guarded():
        marker_item = message.client.kv_get(marker)
    if marker_item is None:
        return
    held_since, call_count = marker_item.json()
    name = f"job {message.id} of {message.queue}"
    is_held: Operation = {"kv": marker, "present": True}
    with contextlib.suppress(Conflict):  # the commit has just happened, so the job runs
        if store.now() - held_since >= DAY_S:
            operations: list[Operation] = [{"ack": message}, {"delete": store.keys.result}]
            if call_count == 1:  # else the other calls still need the marker
                operations.append({"delete": marker})
            store.execute(operations, is_held)
            warn(
                f"{name} is dropped, because its database transaction was rolled back or never "
                "reported its commit"
            )
        elif message.group or can_expire(store):
            store.execute([{"reject": message, "reason": _REASON}], is_held)
            warn(
                f"{name} is a dead letter until its database transaction commits: to run it "
                f"anyway, delete the key {marker} and redrive it"
            )
        else:
            store.execute([{"release": message, "delay": DELAY_MAX_S}], is_held)
            warn(
                f"{name} does not run, because its database transaction has not committed: to "
                f"run it anyway, delete the key {marker} and promote it again"
            )


def redrive(client: Client, queue: str, ids: list[int]) -> None:
    """Redrive each of these messages that `settle_if_held` has made a dead letter."""
    settings = client.queue(queue).describe().settings
    dead_letters = client.queue(settings["dead_letter"] or f"{queue}.dead")
    for id in ids:
        _, listing = dead_letters.inspect(1, id=id, preview=1)
        for listed in listing:
            if listed.history and listed.history[-1].text == _REASON.encode():
                dead_letters.redrive(ids=[id])
