"""Unique calls: for each task and value of `unique`, at most one job is waiting to start.

The key `QUEUE/unique/DIGEST` names the newest such job. It is only a hint: a producer always checks
that the job has not started, so no crash can block a key.

A transaction cannot store the id that it creates. So a producer first stores a random *token*, in
the transaction that enqueues the job with that token as its dedup id. Then it adds the job's id. If
it dies in between, the next producer enqueues with the same token, and so learns the id.
"""

import contextlib
import os
from typing import Any, NamedTuple

from raftnet.client import Client, LeasedMessage, RaftnetError
from raftnet.tasks.calls import Call, Operation
from raftnet.tasks.delivery.conditional import digest, execute_if
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S
from raftnet.wire.reservedkeys import UNIQUE, JobKeys

FIELD = "raftnet_unique"  # of the message; its value is DIGEST/TOKEN
_KEPT_S = 2 * DELAY_MAX_S  # unless a worker deletes the key


class _Hint(NamedTuple):
    """The key of a unique call. Its value is `TOKEN` at first, and then `TOKEN ID`."""

    version: int = 0  # 0 if the key does not exist
    token: str = ""
    job_id: str = ""


def enqueue(client: Client, call: Call[Any], now: float) -> int:
    """Enqueue the call, unless a job with its key has yet to start. Returns the id of the job."""
    queue = call.options["queue"]
    name = digest([call.task, call.options["unique"]])
    key = UNIQUE.key(queue, name)
    while True:
        hint = _read_hint(client, key)
        if hint.job_id.isdecimal() and _has_not_started(client, JobKeys(queue, int(hint.job_id))):
            return int(hint.job_id)

        # A token without an id means that another producer is between its two writes, or has died
        # there. An enqueue with the same token is then a duplicate, and returns that job's id.
        lacks_id = bool(hint.token) and not hint.job_id
        token = hint.token
        if not lacks_id:
            token = os.urandom(8).hex()
        operations = [call.operation(now, **{FIELD: f"{name}/{token}"}) | {"dedup": [token]}]
        if not lacks_id:
            operations.append(_put(key, token))
        results = execute_if(client, {"kv": key, "version": hint.version}, operations)
        if results is None:  # another producer was faster
            continue

        ids = results[0]
        is_our_job = not ids.duplicates
        try:
            execute_if(client, {"kv": key, "equals": token}, [_put(key, f"{token} {ids[0]}")])
        except RaftnetError:
            # If the job is ours, the enqueue has succeeded, and the next producer stores the id.
            if not is_our_job:
                raise
        if is_our_job:
            return ids[0]
        # The job is another producer's. The next round checks that it has not started.


def _read_hint(client: Client, key: str) -> _Hint:
    item = client.kv_get(key)
    if item is None:
        return _Hint()
    token, _, job_id = item.value.decode(errors="replace").partition(" ")
    return _Hint(item.version, token, job_id)


def _put(key: str, value: str) -> Operation:
    return {"put": key, "value": value, "ttl": _KEPT_S}


def _has_not_started(client: Client, job: JobKeys) -> bool:
    """Return whether the job is in its queue, and has never run.

    The message of a workflow that has woken up looks new, so check that it has no stored steps. The
    steps would also be missing if the job had just finished, so then look at the message again."""
    if not _looks_new(client, job):
        return False
    if client.kv_get(job.steps) is not None:
        return False
    return _looks_new(client, job)


def _looks_new(client: Client, job: JobKeys) -> bool:
    """Return whether the job's message is in its queue, and shows no sign of a delivery."""
    _, listing = client.queue(job.queue).inspect(1, id=job.id, preview=1)
    return any(
        listed.state != "leased" and not listed.deliveries and not listed.waiting
        for listed in listing
    )


def forget(message: LeasedMessage, field: object) -> None:
    """Delete the key of a job that starts, unless the key already names a newer job. `field` is the
    value of FIELD in the job's message."""
    name, _, token = str(field).partition("/")
    key = UNIQUE.key(message.queue, name)
    with contextlib.suppress(RaftnetError):
        for value in (token, f"{token} {message.id}"):  # in the order of the producer's writes
            if execute_if(message.client, {"kv": key, "equals": value}, [{"delete": key}]):
                return
