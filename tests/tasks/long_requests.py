"""Django requests enqueue tasks, and then commit, roll back or die. Needs PostgreSQL.

    python3 -m tests.tasks.long_requests [--seed N] [--requests N] [--driver psycopg2]

The site (requestsite.py) sets no option of raftnet.
"""

import argparse
import contextlib
import json
import os
import random
import subprocess
import sys
from collections import Counter
from pathlib import Path

import psycopg

from raftnet.client import Client
from tests.cluster.jobs.long_crash import Worker
from tests.support import postgres
from tests.support.stores import WAIT_S, clusters_of
from tools.processes import ROOT, wait_until

SITE = "tests.tasks.requestsite"
COMMITS = {"commit", "keep_savepoint", "commit_in_outage"}
# The fates after which no producer knows whether all databases have committed.
DOUBTS = {"lose_commit", "lose_reply_to_commit", "have_second_commit_refused"}
ACCIDENTS = {"die", "lose_enqueue"}  # after these, a call may be in doubt

_TABLES = """
CREATE TABLE orders (number int);
CREATE TABLE runs (number int, has_row bool);
CREATE TABLE traps (effect text);
CREATE FUNCTION spring() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
    IF NEW.effect = 'disconnect' THEN PERFORM pg_terminate_backend(pg_backend_pid()); END IF;
    RAISE 'refused';
END $$;
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON traps INITIALLY DEFERRED
    FOR EACH ROW EXECUTE FUNCTION spring();
"""


def _create_databases():
    with psycopg.connect(dbname="postgres", autocommit=True) as server:
        for name in ("shop", "ledger"):
            server.execute(f"CREATE DATABASE {name}")
            with psycopg.connect(dbname=name, autocommit=True) as database:
                database.execute(_TABLES)


def _send_requests(seed, count, node):
    """Return the fate of each request, by its number."""
    program = f"import {SITE} as site; site.main()"
    lines = subprocess.check_output(
        [sys.executable, "-c", program, str(seed), str(count), str(node.pid)], cwd=ROOT, text=True
    ).splitlines()
    fates = {int(number): fate for number, fate in map(str.split, lines)}
    assert len(fates) == count, len(fates)
    return fates


def _messages(queue):
    """Return the queue's messages by the numbers of their requests, once no job is ready."""

    def is_idle():
        description = queue.describe()
        return not description.ready and not description.leased

    if not queue.name.endswith(".dead"):
        wait_until(is_idle, WAIT_S, "the pool is idle")
    listing = queue.inspect(10_000, state="all")[1]
    return {json.loads(each.message)["args"][0]: each for each in listing}


def _runs(database):
    runs = database.execute("SELECT number, has_row FROM runs").fetchall()
    assert all(has_row for _, has_row in runs), [run for run in runs if not run[1]]
    numbers = {number for number, _ in runs}
    assert len(numbers) == len(runs), "a task has run twice"
    return numbers


def _check(fates, client, database):
    def having(wanted_fates):
        return {number for number, fate in fates.items() if fate in wanted_fates}

    queue, dead_letter_queue = client.queue("default"), client.queue("default.dead")
    held = _messages(queue)
    rows = {number for (number,) in database.execute("SELECT number FROM orders")}
    runs = _runs(database)
    assert having(COMMITS) <= runs <= having(COMMITS | ACCIDENTS), runs ^ having(COMMITS)
    assert having(DOUBTS) <= held.keys() <= having(DOUBTS | ACCIDENTS), held.keys() ^ having(DOUBTS)
    assert rows <= runs | held.keys(), f"lost tasks: {rows - runs - held.keys()}"

    queue.promote([each.id for each in held.values()])  # see `end_holds`
    assert not _messages(queue)
    dead_letters = _messages(dead_letter_queue)
    assert dead_letters.keys() == held.keys() and _runs(database) == runs
    assert all(each.history[-1].text.startswith(b"in doubt") for each in dead_letters.values())

    committed_ids = [each.id for number, each in dead_letters.items() if number in rows]
    dead_letter_queue.redrive(ids=committed_ids)
    assert not _messages(queue)
    assert _runs(database) == rows, _runs(database) ^ rows

    print(", ".join(f"{fate} {count}" for fate, count in Counter(fates.values()).most_common()))
    deaths = having({"die"})
    print(
        f"{len(fates)} requests, {len(rows)} rows: {len(runs)} tasks ran by themselves, and "
        f"{len(committed_ids)} of {len(held)} dead letters after a redrive. {len(deaths)} deaths "
        f"left {len(deaths & held.keys())} calls in doubt, {len(deaths & held.keys() & rows)} of "
        "them committed"
    )


def main():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.tasks.long_requests", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(10**9))
    parser.add_argument("--requests", type=int, default=2000)
    parser.add_argument("--driver", choices=["psycopg", "psycopg2"], default="psycopg")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    with contextlib.ExitStack() as stack:
        host, _ = stack.enter_context(postgres.running())
        (cluster,) = stack.enter_context(clusters_of(1))
        os.environ.update(
            PGHOST=host,
            PGUSER=postgres.USER,
            DATABASE_DRIVER=arguments.driver,
            RAFTNET_SERVERS=cluster.addresses[0],
        )
        _create_databases()
        work = ["mqclient.py", "work", f"{SITE}:app", f"--setup={SITE}:end_holds", "--processes=1"]
        pool = Worker(Path(cluster.directory, "pool"), *work)
        pool.start()
        stack.callback(pool.kill)
        fates = _send_requests(arguments.seed, arguments.requests, cluster.nodes[0])
        client = stack.enter_context(Client(cluster.endpoint, WAIT_S))
        _check(fates, client, stack.enter_context(psycopg.connect(dbname="shop", autocommit=True)))


if __name__ == "__main__":
    main()
