"""Workflows of tasks, while workers, pools and leaders are killed and workers are suspended.

    python3 -m tests.tasks.long_crash [--seed N] [--workflows N] [--secret] [--move] [--break NAME]

crashtasks.py has the workflows, crashfaults.py the faults in the workers, and crashverdict.py the
checks of their journal. generated/onnodes.py adds a generated workflow for each of them. This
program kills pools and leaders as the workflows advance, suspends the workers that ask for it
together with their pools, and checks what is left in the cluster. A slow machine makes the run
longer, but leaves out no fault. Needs Linux.
"""

import argparse
import contextlib
import itertools
import json
import os
import random
import signal
import time
from collections import Counter

from raftnet import shards
from raftnet.client import Client, JobError, JobOutcome
from raftnet.client.core.endpoint import SECRET_VARIABLE, URL_VARIABLE
from tests.cluster.jobs.long_crash import Worker
from tests.support.secretfiles import secret_file
from tests.support.stores import WAIT_S, clusters_of, store_of
from tests.tasks import crashfaults, crashtasks, crashverdict
from tests.tasks.crashfaults import AIMS, BREAKS, OVERTAKEN, aim_of, mark_of
from tests.tasks.crashtasks import app
from tests.tasks.generated.onnodes import Generated, root_of
from tests.tasks.generated.verdict import owner_of
from tools.processes import wait_until

LEASE_S = 1.5
STALL_S = LEASE_S + 0.5
NODE_OPTIONS = ("--snapshot-after", "256K", "--keep-log", "64K")
POOLS = (["--processes=2"], ["--processes=1", "--concurrency=4"])
_JOBS_PER_EVENT = 25  # after so many new jobs, a leader or a pool is killed, or the queues move


def _signal(number, *pids):
    for pid in pids:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, number)


class Pool(Worker):
    """A pool, which is suspended while any of its workers has a line in `stalls`."""

    def __init__(self, path, *arguments):
        super().__init__(path, *arguments)
        self.stalls = []

    @property
    def pid(self):
        return self._process.pid

    def suspend(self, stall):
        self.stalls.append(stall | {"since": time.monotonic()})
        _signal(signal.SIGSTOP, self.pid, stall["worker"])

    def resume(self):
        for stall in self.stalls:
            mark_of(stall["path"], stall["fault"]).write_text("resumed")
        _signal(signal.SIGCONT, *(stall["worker"] for stall in self.stalls), self.pid)
        self.stalls.clear()

    def stop(self):
        """Let the running jobs finish, and wait for the pool's end."""
        self.resume()
        self._process.terminate()
        self._process.wait(WAIT_S)


class Run:
    """One run on started clusters. `counts` says how often each fault occurred."""

    def __init__(self, clusters, operator, servers, workflows, is_broken):
        self.counts = Counter()
        self._clusters, self._operator, self._workflows = clusters, operator, workflows
        self._folder = crashtasks.folder()
        self._pools = [
            Pool(
                self._folder / f"pool-{number}",
                "mqclient.py",
                "work",
                "-s",
                servers,
                "tests.tasks.crashtasks:app",
                "--setup=tests.tasks.crashfaults:install",
                f"--lease={LEASE_S}",
                f"--timeout={WAIT_S}",
                f"--grace={WAIT_S}",
                *options,
            )
            for number, options in enumerate(POOLS)
        ]
        # Other faults could end the stall that shows a break.
        self._events = itertools.cycle(
            []
            if is_broken
            else [self._kill_leader, self._kill_pool, *[self._move] * (len(clusters) > 1)]
        )
        self._due = []  # events that have not happened yet
        self._journal, self._unread = [], b""
        self._paths = set()  # of the jobs that have run
        self._newest = {}  # by path: the last delivery that has got the result of a step
        self._jobs, self._results = {}, {}  # by path
        self._generated, self._is_broken = Generated(), is_broken

    def run(self):
        """Run all workflows, and return the problems."""
        (self._folder / "faults").mkdir()
        app._task_set.deploy()
        with contextlib.ExitStack() as stack:
            self._file = stack.enter_context((self._folder / "journal").open("a+b"))
            for pool in self._pools:
                pool.start()
                stack.callback(pool.kill)
                stack.callback(pool.resume)
            while not self._is_over():
                ended = len(self._results)
                wait_until(
                    lambda ended=ended: self._turn() or len(self._results) > ended,
                    WAIT_S,
                    "another workflow ends",
                )
            (self._folder / crashfaults.OVER).touch()
            for pool in self._pools:
                pool.stop()
            self._read()
        for cluster in self._clusters:
            assert len(cluster.wait_settled(WAIT_S)) == 3  # it compares the digests
        return [
            *crashverdict.problems(self._journal, self._results),
            *self._leftovers(),
            *self._missed_faults(),
            *self._generated.problems(),
            *(
                f"the log of {node.address} has a traceback"
                for cluster in self._clusters
                for node in cluster.nodes
                if "Traceback" in node.log_text()
            ),
        ]

    def _turn(self):
        """Do what is due, and return whether the run is over."""
        time.sleep(0.1)
        self._read()
        for pool in self._pools:
            pool.check_running()
            if pool.stalls and all(map(self._may_end, pool.stalls)):
                pool.resume()
        if self._due and self._due[0]():
            del self._due[0]
        self._advance()
        return self._is_over()

    def _advance(self):
        """Collect results, and start workflows. Two with the same aimed fault never overlap, so at
        most one pool waits for the other to overtake it."""
        pending = [path for path in self._jobs if path not in self._results]
        gets = [{"get": f"shop/jobs/{self._jobs[path].id}"} for path in pending]
        for path, item in zip(pending, gets and app.client.execute(gets), strict=True):
            if item is None or JobOutcome.of(item.value).state != "pending":
                self._results[path] = self._result(path)
        for number in range(self._workflows):
            if f"{number}" not in self._jobs and (
                number < len(AIMS) or f"{number - len(AIMS)}" in self._results
            ):
                (self._jobs[f"{number}"],) = app.enqueue([crashtasks.call_of(f"{number}")])
                if not self._is_broken:
                    self._generated.start(number)
                    self.counts["generated workflows"] += 1

    def _result(self, path):
        try:
            return self._jobs[path].result(0)
        except JobError as error:
            return error

    def _is_over(self):
        """Scheduled messages are children that were never started, so they do not end."""
        if len(self._results) < self._workflows or self._due:
            return False
        if self._generated.has_unstarted_jobs():  # a follow-up could slip between two queues
            return False
        counts = [app.client.queue(name).inspect(1, state="all")[1].by_state for name in app.queues]
        return not (
            any(sum(each.values()) > each["scheduled"] for each in counts)
            or any(pool.stalls for pool in self._pools)
        )

    # --- the faults

    def _read(self):
        *lines, self._unread = (self._unread + self._file.read()).split(b"\n")
        for line in map(json.loads, lines):
            self._journal.append(line)
            event, path = line["event"], line["path"]
            if root_of(path):
                self._generated.note(line)
            if event == "run" and path not in self._paths and not root_of(path):
                self._paths.add(path)
                if len(self._paths) % _JOBS_PER_EVENT == 0:
                    self._due += itertools.islice(self._events, 1)
            elif event == "result":
                self._newest[path] = max(line["delivery"], self._newest.get(path, 0))
            elif event == "kill":
                self.counts["workers killed"] += 1
            elif event == "stall":
                for pool in self._pools:
                    if pool.pid == line["pool"]:
                        pool.suspend(line)
                        self.counts["workers suspended"] += 1

    def _may_end(self, stall):
        if tuple(stall["fault"]) == OVERTAKEN:
            return self._newest.get(stall["path"], 0) > stall["delivery"]
        return time.monotonic() - stall["since"] > STALL_S

    def _kill_leader(self):
        cluster = self._clusters[shards.where(self._operator, [b"shop"])[0] - 1]
        cluster.leader(WAIT_S).kill()
        cluster.start(WAIT_S)
        self.counts["leaders killed"] += 1
        return True

    def _kill_pool(self):
        pool = self._pools[self.counts["pools killed"] % len(self._pools)]
        if pool.stalls:
            return False
        pool.kill()
        pool.start()
        self.counts["pools killed"] += 1
        return True

    def _move(self):
        (owner,) = shards.where(self._operator, [b"shop"])
        shards.move(self._operator, [b"shop"], owner % len(self._clusters) + 1)
        self.counts["moves"] += 1
        return True

    # --- the verdict

    def _leftovers(self):
        operator, (dead, kept) = self._operator, self._generated.may_be_left()
        for name, _ in operator.queues():
            for message in operator.queue(name).inspect(10_000, state="all")[1]:
                if not (message.origin and message.id in dead):
                    yield f"a message is left in {name}: {message.message}"
        # A parent's request to be woken outlasts a crash, but only until the parent's next check.
        wait_until(
            lambda: not any(b"/awaited/" in key for key, _, _ in operator.kv_list()),
            WAIT_S,
            "the parents' requests expire",
        )
        keys = {
            key.decode()
            for key, _, _ in operator.kv_list()
            if b"/tracebacks/" not in key and b"/raftnet.pools/" not in key
        }
        for key in keys - {f"shop/jobs/{job.id}" for job in self._jobs.values()}:
            if owner_of(key) not in kept:
                yield f"the key {key} is left"

    def _missed_faults(self):
        """Another fault can come between a request and the point after it, but not before it."""
        for path, fault in map(aim_of, range(self._workflows)):
            if fault[1] == "before" and not mark_of(path, fault).exists():
                yield f"job {path} has sent no request with {fault[0]}: update crashfaults.py"


def _arguments():
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.tasks.long_crash", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument(
        "--workflows",
        type=int,
        default=300,
        help=f"default: 300; {len(AIMS)} have every kind of aimed fault",
    )
    parser.add_argument(
        "--secret",
        action="store_true",
        help="secure the nodes, and give the app a token with a prefix",
    )
    parser.add_argument(
        "--move", action="store_true", help="move the app's queues between two shards"
    )
    parser.add_argument(
        "--break",
        dest="broken",
        choices=BREAKS,
        default="",
        help="break raftnet.tasks, and pass only if the checks report that",
    )
    return parser.parse_args()


def main():
    """Run the test once."""
    arguments, began = _arguments(), time.monotonic()
    print(f"seed {arguments.seed}", flush=True)
    for name in (SECRET_VARIABLE, URL_VARIABLE):
        os.environ.pop(name, None)
    options = {
        "nodes": 3,
        "arguments": NODE_OPTIONS,
        "secret": secret_file() if arguments.secret else None,
    }
    with (
        store_of(2, **options) if arguments.move else clusters_of(1, **options) as clusters,
        Client(clusters[0].endpoint, WAIT_S) as operator,
    ):
        servers = (
            operator.create_token("app", prefix="shop")
            if arguments.secret
            else ",".join(clusters[0].addresses)
        )
        os.environ.update(
            {
                crashtasks.FOLDER: clusters[0].directory,
                crashtasks.SEED: str(arguments.seed),
                crashfaults.BREAK: arguments.broken,
            }
        )
        try:
            with Client(servers, WAIT_S) as client:
                app._task_set.attach(client)
                run = Run(clusters, operator, servers, arguments.workflows, bool(arguments.broken))
                problems = run.run()
            if arguments.broken:
                caught = [each for each in problems if BREAKS[arguments.broken][1] in each]
                assert caught, f"the break was not caught; other problems: {problems[:20]}"
                print(f"caught: {caught[0]}")
            else:
                assert not problems, "\n".join([f"{len(problems)} problems:", *problems[:20]])
        except Exception:
            print(f"FAILED; the logs are in {[each.keep() for each in clusters]}", flush=True)
            raise
    print(
        f"passed in {time.monotonic() - began:.0f} s; "
        + ", ".join(f"{name}: {count}" for name, count in sorted(run.counts.items()))
    )


if __name__ == "__main__":
    main()
