"""Records for tests, and the calls that store and search them."""

import json
import time

from raftnet.client.internal.running import perform
from raftnet.workers.activity.history import batches as history
from raftnet.workers.activity.history import search as historysearch
from raftnet.workers.activity.history.records import Record, encode_batch

WEEK_MS = 7 * 86_400_000
NOW_MS = round(1000 * time.time())


def record(job_id, *args, task="ship", **fields):
    """Return the record of a call that has just succeeded."""
    message = json.dumps({"task": task, "args": args}, ensure_ascii=False)
    usual = Record(
        job_id,
        task,
        message,
        len(message),
        group="",
        outcome="done",
        reason="",
        attempts=1,
        pool="host:1",
        sent_ms=NOW_MS - 5_000,
        ended_ms=NOW_MS,
        duration_us=1_500,
    )
    return usual._replace(**fields)


def append(client, *batches, queue="shop", kept_ms=WEEK_MS):
    """Store lists of records with one request."""
    values = [encode_batch(records, kept_ms) for records in batches]
    perform(client, lambda caller: history.append(caller, queue, values, kept_ms, pause_s=0.001))


def search(client, queue="shop", limit=1_000_000, after=None, requests_max=None, **query):
    return perform(
        client,
        lambda _: historysearch.search(
            queue, historysearch.Query(**query), limit, after, requests_max=requests_max
        ),
    )


def found_records(client, queue="shop", **query):
    """Return all records that match, the newest first."""
    return [match.record for match in search(client, queue, **query).matches]


def found_ids(client, queue="shop", **query):
    return [each.id for each in found_records(client, queue, **query)]


def stored(client, queue="shop"):
    """Return the values of a history by key."""
    return {key: value for key, _, value in client.kv_list(f"{queue}/raftnet.history/")}
