"""Makes an archive with the stored forms that version 0.2.0 added: held calls and their timers,
unique calls, steps in parts, events, packed results and a pool's figures. It needs Django.

The commit that added the archive has this file with the release's imports, and its commands.

`log`, `snapshot` and `backup` hold the same state, as in storing_version5.py.
"""

import importlib
import json
import os
import sys
from decimal import Decimal

from raftnet.client import Client
from raftnet.tasks.connection import Connection
from tests.cluster.upgrade import storing_version4 as version4
from tests.cluster.upgrade.storedcalls import Payment, book, mail, order, square
from tests.cluster.upgrade.storing_version5 import PAST_S, run_python, work

APP = "tests.cluster.upgrade.storedcalls:app"
SQUARES = 300  # enough for several blocks of packed results


def call_as_producer(client, folder, function, *arguments):
    """Call a function of this module in a process whose app uses the client's cluster."""
    program = (
        f"from tests.cluster.upgrade.storing_calls import {function.__name__} as call; "
        f"import json; print(json.dumps(call(*{arguments!r})))"
    )
    return json.loads(run_python(client, folder, "-c", program))


def set_clock_back():
    Connection.now = lambda _: PAST_S


def pay(job_id, event, amount):
    order.job(job_id).send(event, Payment(Decimal(amount)))


def enqueue_unique():
    return mail.using(unique="digest", delay="1d").enqueue("unique").id


def enqueue_workflows():
    """One order will have received its first event, and the other has its second one too early."""
    jobs = {name: order.enqueue(name).id for name in ("received", "early")}
    pay(jobs["received"], "deposit", "1.10")
    pay(jobs["early"], "rest", "2.20")
    return jobs | {"book": book.enqueue().id}


def enqueue_squares():
    return [square.enqueue(number).id for number in range(SQUARES)]


def enqueue_in_transactions():
    set_clock_back()
    database = {"ENGINE": "django.db.backends.sqlite3", "NAME": ":memory:"}
    importlib.import_module("django.conf").settings.configure(DATABASES={"default": database})
    transaction = importlib.import_module("django.db.transaction")
    jobs = {}
    with transaction.atomic():
        jobs["committed"] = mail.enqueue("committed").id
        jobs["delayed"] = mail.using(delay="1d").enqueue("delayed").id
    with transaction.atomic():
        jobs["rolled back"] = mail.enqueue("rolled back").id
        transaction.set_rollback(True)
    return jobs


def store(making):
    folder = making.made
    node = making.start(version4.ONE)
    with Client(node.endpoint) as client:
        squares = call_as_producer(client, folder, enqueue_squares)
        jobs = call_as_producer(client, folder, enqueue_workflows)
        work(client, folder, APP, "--setup", "tests.cluster.upgrade.storing_calls:set_clock_back")
        jobs |= call_as_producer(client, folder, enqueue_in_transactions)
        jobs["unique"] = call_as_producer(client, folder, enqueue_unique)
        said = making.store(node, "log", "snapshot")
        said.update(squares=squares, jobs=jobs, listing=version4.listing(client))
        client.backup(os.path.join(folder, "backup"))
    making.end()


if __name__ == "__main__":
    making = version4.MakingVersion4()
    with making.cluster:
        store(making)
        making.pack(sys.argv[1])
