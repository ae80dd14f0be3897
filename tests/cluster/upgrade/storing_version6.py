"""Makes an archive with the stored forms that version 0.3.0 added: a history of finished jobs,
tagged values, delays that `promote` has changed (state version 6), and Celery's results,
countdowns, revocations and chords. It needs Celery.

    git archive --prefix=COMMIT/ COMMIT | tar -x -C /tmp
    PYTHONPATH=/tmp/COMMIT python3 -P -m tests.cluster.upgrade.storing_version6 ARCHIVE.zip

The archives of 9d3394ca and 4d998c74 were made with this file as it is in the commits that added
them. The second also has the figures of Celery's worker.

`log`, `snapshot` and `backup` hold the same state, as in storing_version5.py. Nothing in them
expires while they are stored, because cluster time passes only while a node runs.
"""

import json
import os
import sys
from decimal import Decimal

from raftnet.client import Client
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storedshipping import add_up, refuse, ship
from tests.cluster.upgrade.storing import DAY_S
from tests.cluster.upgrade.storing_version5 import run_python, work

APP = "tests.cluster.upgrade.storedshipping:app"
CELERY_STEPS = "tests.cluster.upgrade.celerysteps"
THIS_MODULE = "tests.cluster.upgrade.storing_version6"
CHORD_SIZE = 24  # its first 8 members to end use partial counts, and the others its main key
NEW_DELAYS_S = {"sooner": 3600, "later": 3 * DAY_S}  # both were enqueued with a delay of a day


def call(client, folder, module, function, *arguments):
    """Call a module's function in a process that uses the client's cluster. Return its result."""
    program = (
        f"import json, sys; from {module} import {function}; "
        f"print(json.dumps({function}(*{arguments!r})), file=sys.__stdout__)"
    )
    output = run_python(client, folder, "-c", program)
    return json.loads(output.splitlines()[-1])  # a Celery worker prints other lines before it


def finished_jobs(client, folder, *options):
    """Return the records that `raftnet inspect` finds in the history."""
    return json.loads(
        run_python(
            client,
            folder,
            "-m",
            "raftnet",
            "inspect",
            "-q",
            "shipping",
            "--state",
            "finished",
            "--json",
            *options,
        )
    )


def celery_figures(client, folder):
    """Return the rows that `raftnet tasks` shows for Celery's queue."""
    return json.loads(
        run_python(client, folder, "-m", "raftnet", "tasks", "-q", "celery", "--json")
    )


def enqueue_orders():
    return {"shipped": ship.enqueue(4711).id, "refused": refuse.enqueue(4712).id}


def enqueue_prices(price):
    return add_up.enqueue({"book": Decimal(price), "postage": Decimal("0.10")}).id


def read_totals(job_ids):
    return [repr(add_up.job(job_id).result(0)["total"]) for job_id in job_ids]


def fill_history(client, folder):
    """Two pools have written a batch each, and one job is still ready."""
    jobs = call(client, folder, THIS_MODULE, "enqueue_orders")
    work(client, folder, APP, "--history", "30d")
    jobs["added up"] = call(client, folder, THIS_MODULE, "enqueue_prices", "1.00")
    work(client, folder, APP, "--history", "7d")
    jobs["ready"] = call(client, folder, THIS_MODULE, "enqueue_prices", "2.00")
    return {"jobs": jobs, "finished": finished_jobs(client, folder)}


def fill_celery(client, folder):
    """Half of the chord has ended. No worker has seen the countdowns or the revocation."""
    said = call(client, folder, CELERY_STEPS, "publish_tasks")
    call(client, folder, CELERY_STEPS, "work", "celery")
    said["tasks"] |= call(client, folder, CELERY_STEPS, "publish_countdowns")
    return said


def fill_delays(client):
    """Return the cluster time at which each message is due, by its text."""
    queue = client.queue("promoted")
    for text, delay_s in NEW_DELAYS_S.items():
        queue.promote(queue.enqueue(text, delay_s=DAY_S), delay=delay_s)
    _, messages = queue.inspect(state="delayed")
    return {each.message.decode(): each.due_ms for each in messages}


def store(making):
    folder = making.made
    node = making.start(version4.ONE)
    with Client(node.endpoint) as client:
        said = fill_history(client, folder)
        said["celery"] = fill_celery(client, folder)
        said["celery_figures"] = celery_figures(client, folder)
        said["due_ms"] = fill_delays(client)
        making.store(node, "log", "snapshot").update(said, listing=version4.listing(client))
        client.backup(os.path.join(folder, "backup"))
    making.end()


if __name__ == "__main__":
    making = version4.MakingVersion4()
    with making.cluster:
        store(making)
        making.pack(sys.argv[1])
