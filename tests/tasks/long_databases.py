"""Soft limits and cancels hit an import that commits row by row. Needs PostgreSQL.

    python3 -m tests.tasks.long_databases [--stops N] [LIBRARY+DRIVER...]
"""

import argparse
import contextlib
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg

from raftnet.client import Client
from tests.jobs.long_crash import Worker
from tests.sharding.stores import WAIT_S, clusters_of
from tests.support import postgres
from tools.processes import wait_until

LIBRARIES = ["django+psycopg", "django+psycopg2", "sqlalchemy+psycopg", "sqlalchemy+psycopg2"]
_PROCESSES = 2


def _names(database, pattern):
    return {name for name, in database.execute("SELECT * FROM items WHERE name LIKE %s", [pattern])}


def _stop_an_import(queue, database, number):
    if number % 2:
        job = queue.submit(json={"task": "load", "args": [number]})
        wait_until(lambda: _names(database, f"row {number} 0"), WAIT_S, "the import begins")
        job.cancel(running=True)
        expected = b"cancelled"
    else:
        job = queue.submit(json={"task": "load briefly", "args": [number]})
        expected = b"SoftTimeLimit"
    outcome = job.outcome(WAIT_S)
    assert expected in outcome.data, outcome
    queue.submit(json={"task": "later", "args": [number]}).result(WAIT_S)


def _check(library, stops, database):
    os.environ["DATABASE_LIBRARY"] = library
    database.execute("DROP TABLE IF EXISTS items; CREATE TABLE items (name text PRIMARY KEY)")
    with contextlib.ExitStack() as stack:
        (cluster,) = stack.enter_context(clusters_of(1))
        client = stack.enter_context(Client(cluster.endpoint, WAIT_S))
        pool = Worker(Path(cluster.directory, "pool"), "mqclient.py", "work", "-q", "shop",
                      "tests.tasks.databasetasks:app", "-s", cluster.addresses[0],
                      f"--processes={_PROCESSES}", f"--grace={WAIT_S}")
        pool.start()
        stack.callback(pool.kill)
        with ThreadPoolExecutor(_PROCESSES) as threads:
            list(threads.map(lambda number: _stop_an_import(client.queue("shop"), database, number),
                             range(stops)))
        mails = []
        while messages := client.queue("mail").dequeue_many(1000):
            mails += [message.json()["args"][0] for message in messages]

    rows = _names(database, "row %")
    begun = {name.split()[1] for name in rows}      # a soft limit can end before the first line
    cleaned = {name.split()[1] for name in _names(database, "cleanup %")}
    assert begun <= cleaned, f"these imports could not clean up: {begun - cleaned}"
    assert len(_names(database, "later %")) == stops, "later jobs have lost their rows"
    if library.startswith("django"):
        assert sorted(mails) == sorted(rows), f"rows or mails without the other: {rows ^ {*mails}}"
    print(f"{library}: {stops} stops, {len(cleaned)} cleanups, {len(rows)} rows, "
          f"{len(mails)} mails", flush=True)


def main():
    parser = argparse.ArgumentParser(prog="python3 -m tests.tasks.long_databases",
                                     description=__doc__.split("\n")[0])
    parser.add_argument("--stops", type=int, default=500)
    parser.add_argument("libraries", nargs="*", default=LIBRARIES)
    arguments = parser.parse_args()
    with postgres.running() as (host, _):
        os.environ.update(PGHOST=host, PGUSER=postgres.USER)
        with psycopg.connect(dbname="postgres", autocommit=True) as database:
            for library in arguments.libraries:
                _check(library, arguments.stops, database)


if __name__ == "__main__":
    main()
