"""Runs application/ under real hosts, with raftnet as pip installs it, and judges the answers.

    python -m tests.environments.hosts.long_hosts [--commit COMMIT] [--cluster KIND] HOST...

table.py has the hosts, and verdict.py the checks. Needs Linux, Django and Celery;
.ci/run and `.ci/measure hosts` install them. `--commit 9d3394ca uwsgi uvicorn` shows two failures.
"""

import argparse
import contextlib
import os
import re
import shlex
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections import Counter
from pathlib import Path

from raftnet import shards
from raftnet.client import Client, RaftnetError
from tests.environments.hosts import verdict
from tests.environments.hosts.load import ASGI_ACTIONS, WSGI_ACTIONS, Load, request
from tests.environments.hosts.table import HOSTS, WORKERS
from tests.environments.platforms.long_installed import pip
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, clusters_of, store_of
from tools.processes import (
    HOST,
    ROOT,
    die_with_parent,
    free_ports,
    port_is_taken,
    wait_until,
)

PLAIN, SECURED, FAILOVER = "plain", "secured-shards", "failover"
KILLS = 2
LOG_LINES = 30
SOURCE = ("raftnet", ".ci", "pyproject.toml", "README.md", "protocol.md")
QUEUES = ("shop.client", "shop.app", "shop.django", "shop.celery/celery")
MARK = re.compile(r"mark-[\w-]+")


def install(folder, commit):
    """Put the application into the folder, and raftnet beside it."""
    shutil.copytree(
        Path(__file__).with_name("application"),
        folder,
        dirs_exist_ok=True,
        ignore=shutil.ignore_patterns("__*"),
    )
    options = ("install", "--no-compile", "--target", folder)
    if commit is not None:
        pip(sys.executable, *options, f"git+file://{ROOT}@{commit}")
        return
    with tempfile.TemporaryDirectory() as copy:  # another check may be building in the checkout
        subprocess.run(["cp", "-R", *SOURCE, copy], cwd=ROOT, check=True)
        pip(sys.executable, *options, copy)


def environment():
    return os.environ | {"PATH": f"{sysconfig.get_path('scripts')}:{os.environ['PATH']}"}


@contextlib.contextmanager
def cluster_of(kind):
    """Yield the first shard's nodes, an operator's client, and the application's variables."""
    if kind == SECURED:
        starting = store_of(2, secret=secret_file())
    elif kind == FAILOVER:
        starting = clusters_of(1, nodes=3, arguments=())
    else:
        starting = clusters_of(1)
    with starting as clusters, Client(clusters[0].endpoint, WAIT_S) as operator:
        if kind == SECURED:
            shards.move(operator, [name.encode() for name in QUEUES[0::2]], 1)
            shards.move(operator, [name.encode() for name in QUEUES[1::2]], 2)
            assert {operator.shard_of(name) for name in QUEUES} == {1, 2}
            variables = {"RAFTNET_URL": operator.create_token("shop", prefix="shop.")}
        else:
            variables = {"RAFTNET_SERVERS": ",".join(clusters[0].addresses)}
        yield clusters[0], operator, variables


@contextlib.contextmanager
def serving(host, folder, variables, log):
    """Start the host, and yield its port."""
    (port,) = free_ports(1)
    command = host.command.format(
        port=port, workers=WORKERS, folder=folder, libraries=sysconfig.get_path("purelib")
    )
    with subprocess.Popen(
        shlex.split(command),
        cwd=folder,
        stdin=subprocess.PIPE,
        stdout=log,
        stderr=log,
        env=environment() | variables,
        start_new_session=True,
        preexec_fn=die_with_parent,  # noqa: PLW1509
    ) as process:
        try:
            wait_until(
                lambda: port_is_taken(f"{HOST}:{port}") or process.poll(),
                WAIT_S,
                "the host listens",
            )
            if process.returncode:
                raise RaftnetError(f"the host has exited with status {process.returncode}")
            yield port
            process.terminate()
            wait_until(lambda: process.poll() is not None, WAIT_S, "the host stops at SIGTERM")
        finally:
            with contextlib.suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)


def kill_leader(cluster):
    leader = cluster.leader(WAIT_S)
    leader.kill()
    cluster.leader(WAIT_S)
    leader.start().wait_ready(WAIT_S)


def hang_a_worker(port):
    answer = request(port, "hang")
    assert answer.pid is None, f"the host did not kill its worker: {answer}"


def is_renewed_while_idle(port, operator):
    """Return whether a worker that gets no requests renews its lock."""
    key = f"shop.{request(port, 'keep').mark}"
    first = operator.kv_get(key)
    if first is None:
        return False
    wait_until(lambda: operator.kv_get(key) != first, WAIT_S, "the lock is renewed or expires")
    return operator.kv_get(key) is not None


def take_stored(operator):
    """Empty the queues, and count their messages by mark."""
    stored = Counter()
    for name in QUEUES:
        while messages := operator.queue(name).dequeue_many(1000):
            stored.update(MARK.search(message.text)[0] for message in messages)
    return stored


def run(host, kind, folder, log):
    """Yield the problems of one host with one kind of cluster."""
    with (
        cluster_of(kind) as (cluster, operator, variables),
        serving(host, folder, variables, log) as port,
    ):
        injections, faults = [], []
        if kind == FAILOVER:
            injections += [lambda: kill_leader(cluster)] * KILLS
        if host.kills_hung_workers:
            injections.append(lambda: hang_a_worker(port))
        with Load(port, ASGI_ACTIONS if host.is_asgi else WSGI_ACTIONS) as load:
            load.wait_for_a_round()
            for inject in injections:
                start = time.monotonic()
                inject()
                faults.append(verdict.Fault(start, time.monotonic()))
                load.wait_for_a_round()
        failed = sum(answer.error is not None for answer in load.answers)
        workers = {answer.pid for answer in load.answers} - {None}
        print(f"    {len(load.answers)} requests, {failed} failed, {len(workers)} workers")
        yield from verdict.problems(host, load.answers, take_stored(operator), faults)
        if kind == PLAIN and not is_renewed_while_idle(port, operator):
            yield "an idle worker did not renew its lock"


def passes(name, kind, folder):
    """Run one host with one kind of cluster, and print its problems."""
    print(f"{name}, {kind}:")
    problems = []
    path = Path(folder, "host.log")
    with open(path, "w", encoding="utf-8") as log:
        try:
            problems.extend(run(HOSTS[name], kind, folder, log))
        except RaftnetError as error:
            problems.append(str(error))
    output = path.read_text("utf-8", "replace")
    if "Traceback" in output:
        problems.append("the host has logged a traceback")
        print(*output[output.index("Traceback") :].splitlines()[:LOG_LINES], sep="\n")
    elif problems:
        print(*output.splitlines()[-LOG_LINES:], sep="\n")
    for problem in problems:
        print(f"FAILED: {name}, {kind}: {problem}")
    return not problems


def main():
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("hosts", nargs="+", choices=HOSTS, metavar="HOST", help=", ".join(HOSTS))
    parser.add_argument("--commit", help="install this commit instead of the working tree")
    parser.add_argument(
        "--cluster",
        action="append",
        choices=(PLAIN, SECURED, FAILOVER),
        help="one node; two shards with a secret and a prefixed token; or three "
        "nodes whose leader is killed (default: each in turn)",
    )
    arguments = parser.parse_args()
    sys.stdout.reconfigure(line_buffering=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # stop the host then too
    results = []
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        install(folder, arguments.commit)
        os.chmod(folder, 0o755)  # Apache's workers never run as root
        for name in arguments.hosts:
            if HOSTS[name].build:
                subprocess.run(
                    shlex.split(HOSTS[name].build), cwd=folder, env=environment(), check=True
                )
            for kind in arguments.cluster or (PLAIN, SECURED, FAILOVER):
                results.append(passes(name, kind, folder))
    return 0 if all(results) else 1


if __name__ == "__main__":
    sys.exit(main())
