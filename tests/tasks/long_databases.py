"""Soft limits and cancels hit an import that commits row by row. Needs PostgreSQL.

    python3 -m tests.tasks.long_databases [--stops N] [--below] [LIBRARY+DRIVER...]

With --below, Django's imports take turns running in each of the PLACES.
"""

import argparse
import contextlib
import functools
import os
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg

from raftnet.client import Client
from tests.cluster.jobs.long_crash import Worker
from tests.support import postgres
from tests.support.stores import WAIT_S, clusters_of
from tools.processes import wait_until

LIBRARIES = ["django+psycopg", "django+psycopg2", "sqlalchemy+psycopg", "sqlalchemy+psycopg2"]
# For each place, how many queries may begin after the stop's signal. The handler of a committed row
# must finish, and the row and its handler make ten queries.
PLACES = {"create": 1, "manager": 1, "post_save": 1, "post_save-autocommit": 10}
_PROCESSES = 2


def _names(database, pattern):
    return {
        name for (name,) in database.execute("SELECT * FROM items WHERE name LIKE %s", [pattern])
    }


def _place_of(number):
    return list(PLACES)[number // 2 % len(PLACES)]  # a soft limit and a cancel for each


def _stop_an_import(queue, database, is_below, number):
    task, arguments = "load", [number]
    if is_below:
        task, arguments = "load_below", [number, _place_of(number)]
    if number % 2:
        job = queue.submit(json={"task": task, "args": arguments})
        wait_until(lambda: _names(database, f"row {number} 0"), WAIT_S, "the import begins")
        job.cancel(running=True)
        expected = b"cancelled"
    else:
        job = queue.submit(json={"task": f"{task} briefly", "args": arguments})
        expected = b"SoftTimeLimit"
    outcome = job.outcome(WAIT_S)
    assert expected in outcome.data, outcome
    queue.submit(json={"task": "later", "args": [number]}).result(WAIT_S)


def _check_arrivals(database):
    late_queries = {place: [] for place in PLACES}
    stops_below = dict.fromkeys(PLACES, 0)
    arrivals = [name.split()[1:] for name in _names(database, "arrival %")]
    for number, queries, is_below in arrivals:
        place = _place_of(int(number))
        late_queries[place].append(int(queries))
        stops_below[place] += is_below == "True"
    for place, counts in late_queries.items():
        latest = max(counts, default=0)
        print(
            f"  {place}: {len(counts)} stops, {stops_below[place]} raised below a manager, "
            f"at most {latest} queries late",
            flush=True,
        )
        assert latest <= PLACES[place], f"{place} allows {PLACES[place]}: {counts}"


def _check(library, stops, is_below, database):
    os.environ["DATABASE_LIBRARY"] = library
    database.execute("DROP TABLE IF EXISTS items; CREATE TABLE items (name text PRIMARY KEY)")
    module = "databasemodels" if is_below else "databasetasks"
    with contextlib.ExitStack() as stack:
        (cluster,) = stack.enter_context(clusters_of(1))
        client = stack.enter_context(Client(cluster.endpoint, WAIT_S))
        pool = Worker(
            Path(cluster.directory, "pool"),
            "mqclient.py",
            "work",
            "-q",
            "shop",
            f"tests.tasks.{module}:app",
            "-s",
            cluster.addresses[0],
            f"--processes={_PROCESSES}",
            f"--grace={WAIT_S}",
        )
        pool.start()
        stack.callback(pool.kill)
        stop = functools.partial(_stop_an_import, client.queue("shop"), database, is_below)
        with ThreadPoolExecutor(_PROCESSES) as threads:
            list(threads.map(stop, range(stops)))
        mails = []
        while messages := client.queue("mail").dequeue_many(1000):
            mails += [message.json()["args"][0] for message in messages]

    rows = _names(database, "row %")
    begun = {name.split()[1] for name in rows}  # a soft limit can end before the first line
    cleaned = {name.split()[1] for name in _names(database, "cleanup %")}
    assert begun <= cleaned, f"these imports could not clean up: {begun - cleaned}"
    assert len(_names(database, "later %")) == stops, "later jobs have lost their rows"
    if library.startswith("django"):
        assert sorted(mails) == sorted(rows), f"rows or mails without the other: {rows ^ {*mails}}"
    print(
        f"{library}: {stops} stops, {len(cleaned)} cleanups, {len(rows)} rows, {len(mails)} mails",
        flush=True,
    )
    if is_below:
        _check_arrivals(database)


def main():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.tasks.long_databases", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--stops", type=int, default=500)
    parser.add_argument("--below", action="store_true")
    parser.add_argument("libraries", nargs="*", default=LIBRARIES)
    arguments = parser.parse_args()
    with postgres.running() as (host, _):
        os.environ.update(PGHOST=host, PGUSER=postgres.USER)
        with psycopg.connect(dbname="postgres", autocommit=True) as database:
            for library in arguments.libraries:
                is_below = arguments.below and library.startswith("django")
                _check(library, arguments.stops, is_below, database)


if __name__ == "__main__":
    main()
