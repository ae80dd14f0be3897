"""The figures of a worker pool, without the pool's processes."""

import json
import zlib

from raftnet.client.values.checks import to_bytes
from raftnet.wire.reservedkeys import OwnKey
from raftnet.wire.surveys import POOL_FOLDER, POOL_KEPT_MS
from raftnet.workers.activity.figures.poolfigures import decode
from raftnet.workers.activity.figures.tally import Tally


def _key(queue, name):
    return f"{queue}{POOL_FOLDER.decode()}{zlib.crc32(name.encode()):08x}"


def _value(name, running=(), done=None, next_s=600, celery=""):
    """`running` has (id, task, seconds) for each job, and `done` the number of attempts by task."""
    tasks = {}
    for task, count in (done or {}).items():
        tally = Tally(0)
        tally.add("done", [1.0] * count, 0)
        tasks[task] = tally.document(0)
    fields = {"name": name, "started": 1, "processes": 1, "concurrency": 500, "celery": celery}
    rows = [[number, task, 1, seconds, "running"] for number, task, seconds in running]
    fields |= {"next_s": next_s, "busy": len(rows), "running": rows, "tasks": tasks}
    return json.dumps(fields).encode()


def record(queue, name, age_s=0, **fields):
    """Return the record of a report that was written `age_s` ago."""
    return decode(to_bytes(_key(queue, name)), _value(name, **fields), age_s)


def publish(test, client, queue, name, age_s=0, **fields):
    """Store a report until the test ends. A node derives a report's age from its time to live."""
    key = OwnKey(_key(queue, name))
    client.execute(
        [{"put": key, "value": _value(name, **fields), "ttl": POOL_KEPT_MS / 1000 - age_s}]
    )
    test.addCleanup(client.execute, [{"delete": key}])
