"""The faults and the deliberate breaks of long_crash.py, which `install` adds to a worker process.

A worker is killed or stalls directly before or after a request of raftnet.tasks. Each workflow has
one aimed fault, and any AIMS consecutive workflows have all kinds. Further faults hit seeded
requests of any job. Each fault happens only once, so every job ends.
"""

import itertools
import os
import signal
import threading
import time

from raftnet.client import Client, Queue
from tests.tasks.crashtasks import chance, folder, record
from tests.tasks.generated.onnodes import root_of

BREAK = "RAFTNET_CRASH_BREAK"  # an environment variable
OVER = "over"  # a file that ends all stalls
AIMS = list(
    itertools.product(
        ("put", "release", "enqueue", "promote", "ack"), ("before", "after"), ("kill", "stall")
    )
)
OVERTAKEN = "put", "before", "stall"  # lasts until another worker has stored the job's first step
_FURTHER_SHARE = 0.005  # of all points around requests
_GENERATED_SHARE = 0.02  # generated workflows have no aimed fault

_execute, _promote = Client.execute, Queue.promote
_job = threading.local()  # the message of this thread's last transaction
_one_fault = threading.Lock()  # a kill must not end the stall of another thread


def aim_of(number):
    """Return the path of the job that gets the workflow's aimed fault, and that fault."""
    aims = chance("aims").sample(AIMS, len(AIMS))
    return chance("target", number).choice((f"{number}", f"{number}.0")), aims[number % len(aims)]


def mark_of(path, fault):
    """Return the file whose creation claims a fault. A stall lasts until it is not empty."""
    return folder() / "faults" / " ".join((path, *fault))


def _point(verbs, side):
    if (message := getattr(_job, "message", None)) is None:
        return
    path, name = message.json()["args"][0], "+".join(sorted(verbs))
    target, aim = aim_of(int(path.split(".")[0]))
    if path == target and aim[0] in verbs and aim[1] == side:
        _inject(message, path, aim)
    further = chance(path, name, side)
    if not os.environ[BREAK] and further.random() < (
        _GENERATED_SHARE if root_of(path) else _FURTHER_SHARE
    ):
        _inject(message, path, (f"({name})", side, further.choice(("kill", "stall"))))


def _inject(message, path, fault):
    """Die, or wait until the test has suspended and resumed this process and its pool."""
    mark = mark_of(path, fault)
    if mark.exists():
        return
    with _one_fault:
        try:
            mark.touch(exist_ok=False)
        except FileExistsError:
            return
        record(fault[2], message, fault=fault, worker=os.getpid(), pool=os.getppid())
        if fault[2] == "kill":
            os.kill(os.getpid(), signal.SIGKILL)
        while not (mark.stat().st_size or (folder() / OVER).exists()):
            time.sleep(0.02)


def _verb(operation):
    return next(iter(operation))


def _send(client, operations, when):
    verbs = set(map(_verb, operations))
    _point(verbs, "before")
    results = _execute(client, operations, when)
    _point(verbs, "after")
    return results


# --- the breaks, each of which replaces _send


def _without_lease(client, operations, _):
    """A checkpoint does not need the job's lease."""
    return _send(client, operations, None)


def _follow_ups_first(client, operations, when):
    """Follow-ups are enqueued before the transaction with the acknowledgement."""
    follow_ups = [each for each in operations if _verb(each) == "enqueue"]
    if follow_ups and "ack" in map(_verb, operations):
        _send(client, follow_ups, when)
        operations = [each for each in operations if each not in follow_ups]
    return _send(client, operations, when)


def _children_unrecorded(client, operations, when):
    """The transaction that enqueues children does not store that it has done so."""
    if set(map(_verb, operations)) == {"enqueue", "put"}:
        operations = [{"get": each["put"]} if "put" in each else each for each in operations]
    return _send(client, operations, when)


# By name: the break, and the text of a problem that the test must then report.
BREAKS = {
    "lease": (_without_lease, "has several results"),
    "then": (_follow_ups_first, "was enqueued 2 times"),
    "gather": (_children_unrecorded, "a message is left"),
}


def install():
    """The pool's --setup function."""
    send = BREAKS[os.environ[BREAK]][0] if os.environ[BREAK] else _send

    def execute(client, operations, when=None):
        if when:
            _job.message = when[0]["leased"]
        return send(client, operations, when)

    def promote(queue, ids):
        _point({"promote"}, "before")
        outcomes = _promote(queue, ids)
        _point({"promote"}, "after")
        return outcomes

    Client.execute, Queue.promote = execute, promote
