"""The producers and the worker of storedcelery.py. `call` in storing_version6.py runs each function
in a process of its own. Needs Celery."""

import os
import signal
import threading
from datetime import UTC, datetime
from unittest import mock

from celery import chord, group

from tests.cluster.upgrade.storedcelery import app, client, collect, fail, mail, square
from tests.cluster.upgrade.storing import ANSWER_S, DAY_S
from tests.cluster.upgrade.storing_version5 import PAST_S
from tests.cluster.upgrade.storing_version6 import CHORD_SIZE
from tools.processes import wait_until


def publish_tasks():
    """Return the ids by name. The chord's even members go to the queue `later`."""
    members = [square.s(number) for number in range(CHORD_SIZE)]
    for member in members[::2]:
        member.set(queue="later")
    saved_group = group(mail.s("ada"), mail.s("bob")).delay()
    saved_group.save()
    tasks = {
        "done": mail.delay("done").id,
        "failed": fail.delay().id,
        "chord": chord(members)(collect.s()).id,
    }
    return {"tasks": tasks, "group": saved_group.id}


def publish_countdowns():
    """Return the ids by name. A worker compares a task's ETA with its own clock, so this producer's
    clock is in the past. The messages still wait a day in the cluster."""
    past = datetime.fromtimestamp(PAST_S, UTC)
    with mock.patch.object(app, "now", lambda: past), mock.patch("time.time", lambda: PAST_S):
        tasks = {
            name: mail.apply_async([name], countdown=DAY_S).id for name in ("countdown", "revoked")
        }
    app.control.revoke(tasks["revoked"])
    return tasks


def read_results(said):
    """Return the state and the value of each task by name, and the values of the saved group."""
    found = {"group": app.GroupResult.restore(said["group"]).get(ANSWER_S)}
    for name, task_id in said["tasks"].items():
        result = app.AsyncResult(task_id)
        value = result.result
        if isinstance(value, Exception):
            value = repr(value)
        found[name] = [result.state, value]
    return found


def work(*queues):
    """Run a worker until the queues are empty, one after the other."""
    threading.Thread(target=shut_down_when_empty, args=(queues,), daemon=True).start()
    app.worker_main(
        ["--quiet", "worker", "--pool", "solo", "--without-mingle", "--queues", ",".join(queues)]
    )


def shut_down_when_empty(queues):
    try:
        for name in queues:
            queue = client.queue(name)
            wait_until(
                lambda queue=queue: queue.describe().held_bytes == 0, ANSWER_S, f"{name} is empty"
            )
    finally:
        os.kill(os.getpid(), signal.SIGTERM)
