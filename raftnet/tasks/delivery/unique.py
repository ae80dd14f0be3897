"""Unique calls: at most one job of a task and key waits for its start.

The key `QUEUE/unique/DIGEST` names the newest job. It is only a hint: a producer always checks that
the job has not started, so no crash can block a key. A transaction cannot store the id that it
creates. It stores the job's dedup id instead, with which any producer can ask for the job's id.
"""

import contextlib
import os
from typing import Any

from raftnet.client import Client, LeasedMessage, RaftnetError
from raftnet.tasks.calls import Call, dumps
from raftnet.tasks.delivery.conditional import digest, execute_if
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S
from raftnet.wire import reservedkeys
from raftnet.wire.reservedkeys import JobKeys

FIELD = "raftnet_unique"        # DIGEST/DEDUP-ID
_KEPT_S = 2 * DELAY_MAX_S       # unless a worker deletes the key


def enqueue(client: Client, call: Call[Any], now: float) -> int:
    """Return the id of a job that starts after this call, or has been enqueued by it."""
    queue, name = call.options["queue"], digest(dumps([call.task, call.options["unique"]]))
    key = reservedkeys.UNIQUE.key(queue, name)
    while True:
        item = client.kv_get(key)
        token, _, id = item.value.decode(errors="replace").partition(" ") if item else ("", "", "")
        if id.isdecimal() and _has_not_started(client, JobKeys(queue, int(id))):
            return int(id)
        is_new, version = bool(id or not token), item.version if item else 0
        token = os.urandom(8).hex() if is_new else token
        operations = [call.operation(now, **{FIELD: f"{name}/{token}"}) | {"dedup": [token]},
                      *[{"put": key, "value": token, "ttl": _KEPT_S}] * is_new]
        if (found := execute_if(client, {"kv": key, "version": version}, operations)) is None:
            continue
        ids = found[0]
        try:
            execute_if(client, {"kv": key, "equals": token},
                       [{"put": key, "value": f"{token} {ids[0]}", "ttl": _KEPT_S}])
        except RaftnetError:
            if ids.duplicates:      # else the call is enqueued, and the next producer stores its id
                raise
        if not ids.duplicates:
            return ids[0]


def _has_not_started(client: Client, job: JobKeys) -> bool:
    """A workflow that has woken up differs from a new message only by its steps. The second look
    shows that they were not missing because it has just finished."""
    def looks_new() -> bool:
        return any(each.state != "leased" and not (each.deliveries or each.waiting)
                   for each in client.queue(job.queue).inspect(1, id=job.id, preview=1)[1])

    return looks_new() and client.kv_get(job.steps) is None and looks_new()


def forget(message: LeasedMessage, field: object) -> None:
    """Free the key of a job that starts, unless it names a newer job."""
    name, _, token = str(field).partition("/")
    key = reservedkeys.UNIQUE.key(message.queue, name)
    with contextlib.suppress(RaftnetError):
        for value in (token, f"{token} {message.id}"):      # in the order of the producer's writes
            if execute_if(message.client, {"kv": key, "equals": value}, [{"delete": key}]):
                return
