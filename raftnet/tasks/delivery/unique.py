"""Unique calls: a call merges into the newest job with its task and value of `unique`, if that job
is an equal call and has yet to start. Otherwise it becomes a job that runs after the earlier ones,
for which they all share a group.

The key `QUEUE/unique/DIGEST` names the newest job. It is only a hint: a producer always reads the
job's message, so no crash can block a key.

A transaction cannot store the id that it creates. So a producer first stores a random *token*, in
the transaction that enqueues the job with that token as its dedup id. Then it adds the job's id. If
it dies in between, the next producer enqueues with the same token, and so learns the id.
"""

import contextlib
import json
import os
from typing import Any, NamedTuple

from raftnet.client import Client, LeasedMessage, RaftnetError
from raftnet.client.calls.sendrole import needs_write
from raftnet.tasks import headers
from raftnet.tasks.calls import Call, Operation, read_body
from raftnet.tasks.delivery.conditional import digest, execute_if
from raftnet.tasks.serialization import notes
from raftnet.tasks.workflows.checkpoints import DELAY_MAX_S
from raftnet.wire.reservedkeys import UNIQUE, JobKeys

FIELD = "raftnet_unique"  # of the message; its value is DIGEST/TOKEN
_KEPT_S = 2 * DELAY_MAX_S  # unless a worker deletes the key
_COMPARED = ("task", "args", "kwargs", notes.FIELD, headers.FIELD)  # equal in calls that merge


class _Hint(NamedTuple):
    """The key of a unique call. Its value is `TOKEN` at first, and then `TOKEN ID`."""

    version: int = 0  # 0 if the key does not exist
    token: str = ""
    job_id: str = ""


class _Unstarted(NamedTuple):
    """A job whose message shows no sign of a delivery."""

    keys: JobKeys
    body: bytes
    delay_s: float  # the rest of its delay


@needs_write("a unique call")
def enqueue(client: Client, call: Call[Any], now: float) -> int:
    """Enqueue the call, unless the newest job with its key is an equal call that has yet to start.
    Returns the id of the job."""
    queue = call.options["queue"]
    name = digest([call.task, call.options["unique"]])
    key = UNIQUE.key(queue, name)
    while True:
        hint = _read_hint(client, key)
        newest = None
        if hint.job_id.isdecimal():
            newest = _find_unstarted(client, JobKeys(queue, int(hint.job_id)))
        if newest and _can_merge(client, call, newest):
            return newest.keys.id

        # A token without an id means that another producer is between its two writes, or has died
        # there. An enqueue with the same token is then a duplicate, and returns that job's id.
        lacks_id = bool(hint.token) and not hint.job_id
        token = hint.token
        if not lacks_id:
            token = os.urandom(8).hex()
        operations = [_enqueue_after(newest, call, now, name, token)]
        if not lacks_id:
            operations.append(_put(key, token))
        results = execute_if(client, {"kv": key, "version": hint.version}, operations)
        if results is None:  # another producer was faster
            continue

        ids = results[0]
        is_our_job = not ids.duplicates
        try:
            stored = execute_if(
                client, {"kv": key, "equals": token}, [_put(key, f"{token} {ids[0]}")]
            )
            if lacks_id and is_our_job and not stored:
                # The queue had forgotten the token, so two jobs have it. The key may now name the
                # older one, and no call may merge into that.
                client.execute([{"delete": key}])
        except RaftnetError:
            # If the job is ours, the enqueue has succeeded, and the next producer stores the id.
            if not is_our_job:
                raise
        if is_our_job:
            return ids[0]
        # The job is another producer's. The next round compares it with the call.


def _enqueue_after(
    newest: _Unstarted | None, call: Call[Any], now: float, name: str, token: str
) -> Operation:
    """Return the operation that enqueues a call so that it runs after the key's other jobs."""
    operation = call.operation(now, **{FIELD: f"{name}/{token}"})
    operation["dedup"] = [token]
    if operation["group"] is None:
        operation["group"] = f"unique/{name}"
    if newest:  # a job joins its group only when its delay ends
        operation["delay"] = max(operation["delay"], newest.delay_s)
    return operation


def _read_hint(client: Client, key: str) -> _Hint:
    item = client.kv_get(key)
    if item is None:
        return _Hint()
    token, _, job_id = item.value.decode(errors="replace").partition(" ")
    return _Hint(item.version, token, job_id)


def _put(key: str, value: str) -> Operation:
    return {"put": key, "value": value, "ttl": _KEPT_S}


def _find_unstarted(client: Client, job: JobKeys) -> _Unstarted | None:
    """Return the job if its message is in its queue, and shows no sign of a delivery."""
    now_ms, listing = client.queue(job.queue).inspect(1, id=job.id)
    for listed in listing:
        if listed.state == "leased" or listed.deliveries or listed.waiting:
            continue
        delay_ms = 0
        if listed.state == "delayed":
            delay_ms = max(listed.due_ms - now_ms, 1)  # the nodes may not have ended it yet
        return _Unstarted(job, listed.message, delay_ms / 1000)
    return None


def _can_merge(client: Client, call: Call[Any], job: _Unstarted) -> bool:
    """Return whether the job is an equal call, and has never run.

    The message of a workflow that has woken up looks new, so check that it has no stored steps. The
    steps would also be missing if the job had just finished, so then look at the message again."""
    if _contents(job.body) != _contents(call.body()):
        return False
    if client.kv_get(job.keys.steps) is not None:
        return False
    return _find_unstarted(client, job.keys) is not None


def _contents(body: bytes) -> str:
    """Return the arguments and headers of a message as a text, which ignores the order of dicts.
    Python's == would also take 1 for True and 1.0."""
    fields = read_body(body) or {}
    return json.dumps([fields.get(name) for name in _COMPARED], sort_keys=True)


def forget(message: LeasedMessage, field: object) -> None:
    """Delete the key of a job that starts, unless the key already names a newer job. `field` is the
    value of FIELD in the job's message."""
    name, _, token = str(field).partition("/")
    key = UNIQUE.key(message.queue, name)
    with contextlib.suppress(RaftnetError):
        for value in (token, f"{token} {message.id}"):  # in the order of the producer's writes
            if execute_if(message.client, {"kv": key, "equals": value}, [{"delete": key}]):
                return
