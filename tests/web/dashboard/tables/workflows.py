"""A waiting workflow without a worker, as a pool leaves it in the cluster."""

import time

from raftnet.wire.reservedkeys import JobKeys, OwnKey


def waiting_workflow(queue, client, entries, event=""):
    """Return a job that has these stored steps. With `event`, it also waits for that."""
    job = queue.submit(json={"task": "approve"})
    (message,) = queue.lease(60)
    client.release([message], 3_600)
    keys = JobKeys(queue.name, job.id)
    if event:
        entries = entries | {
            f"receive {event}": {"until": time.time() + 3_600},
            f"time receive {event}": [time.time(), None],
        }
        inbox = {
            "id": "x",
            "waits": [event],
            "attempts": queue.inspect(1, id=job.id)[1][0].deliveries,
        }
        client.kv_put(OwnKey(keys.inbox), json=inbox)
    client.kv_put(OwnKey(keys.steps), json=entries)
    return job


def gather_of(queue, ids, name="parts"):
    """Return the stored steps of a workflow that waits for these children."""
    runs = {"queues": [[queue.name, len(ids)]], "tasks": [["part", len(ids)]]}
    return {f"gather {name}": runs | {"ids": list(ids)}}
