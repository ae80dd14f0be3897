"""Runs plans undisturbed and disturbed, and compares the two runs. Needs Django and Linux.

    python3 -m tests.tasks.combined.long_seeds [--first SEED] [--count N] [OPTION...]

A plan with an odd seed runs on secured nodes, with a token that has a prefix.
"""

import argparse
import functools
import json
import os
import random
import sys
import tempfile
from concurrent.futures import ProcessPoolExecutor

from raftnet.client import Client
from tests.support import releases
from tests.support.secretfiles import secret_file
from tests.support.stores import clusters_of
from tests.tasks.combined import plans, world
from tools.processes import ROOT


def _check_plan(seed, arguments, release):
    """Return the number of calls and the problems. A process can load only one plan's tasks."""
    os.environ[world.PLAN] = json.dumps([seed, arguments.rounds, arguments.series])
    from tests.tasks.combined import application, running, verdict

    _check_options_of_django()
    secret = secret_file() if seed % 2 else None
    facts = []
    with clusters_of(2, arguments.nodes, secret=secret) as clusters:
        for cluster, is_disturbed in zip(clusters, (False, True), strict=True):
            os.environ[world.FOLDER] = cluster.directory
            servers = ",".join(cluster.addresses)
            if secret:
                with Client(cluster.endpoint, running.WAIT_S) as operator:
                    servers = operator.create_token("app", prefix="shop")
            with Client(servers, running.WAIT_S) as client:
                application.app._task_set.attach(client)
                run = running.Run(cluster, servers, is_disturbed, release)
                try:
                    run.run()
                except Exception as error:
                    error.add_note(f"seed {seed}; the logs are in {cluster.keep()}")
                    raise
                facts.append(verdict.Facts(run))
        if problems := list(verdict.problems(*facts)):
            problems.append(f"the logs are in {[cluster.keep() for cluster in clusters]}")
    return len({call for calls in run.calls.values() for call in calls}), problems


def _check_options_of_django():
    """test_plans.py checks the other options, but cannot import Django."""
    from raftnet.tasks.django import _DEFAULTS

    assert set(map(str.lower, _DEFAULTS)) == {*plans.POLICY, *plans.NOT_DRAWN["django"]}


def _unpack_release(folder):
    """Put the newest release into the folder, with today's tests for its pools to load."""
    releases.unpack(releases.LAST_RELEASE, folder)
    os.symlink(os.path.join(ROOT, "tests"), os.path.join(folder, "tests"))
    return folder


def main():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.tasks.combined.long_seeds", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--first", type=int, default=random.randrange(1 << 32), metavar="SEED")
    parser.add_argument("--count", type=int, default=18, help="number of plans (default: 18)")
    parser.add_argument("--rounds", type=int, default=8, help="in each plan (default: 8)")
    parser.add_argument("--series", type=int, default=15, help="tasks in each round (default: 15)")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument(
        "--beside-release",
        action="store_true",
        help="also run a pool of the newest release in each round",
    )
    arguments = parser.parse_args()
    seeds = range(arguments.first, arguments.first + arguments.count)
    total = failed = 0
    with (
        tempfile.TemporaryDirectory(prefix="raftnet-") as folder,
        ProcessPoolExecutor(3, max_tasks_per_child=1) as processes,
    ):
        release = _unpack_release(folder) if arguments.beside_release else None
        check = functools.partial(_check_plan, arguments=arguments, release=release)
        outcomes = processes.map(check, seeds)
        for seed, (calls, problems) in zip(seeds, outcomes, strict=True):
            total += calls
            failed += bool(problems)
            print(f"seed {seed}: {calls} calls", *problems, sep="\n", flush=True)
    print(f"{len(seeds)} plans with {total} calls; {failed} with problems")
    sys.exit(bool(failed))


if __name__ == "__main__":
    main()
