"""5,000 jobs, of which some misbehave, while pools are stopped and leaders are killed.

    python3 -m tests.workers.long_chaos [--seed N] [--function plain|concurrent]

Jobs hang, crash their process, leak helper processes, fail, reject or ask for a retry. Each must
end as done, or as a dead letter with the right reasons (chaosverdict.py). Every pool must exit with
status 0, and leave no lease and no process behind. Needs Linux.
"""

import argparse
import contextlib
import json
import os
import random
import re
import signal
import subprocess
import time
from pathlib import Path

from raftnet.client import Client
from tests.support import launch
from tests.workers.chaosjobs import VARIABLE, Plan, is_running
from tests.workers.chaosverdict import BACKOFF_S, DELIVERY_LIMIT, TIME_LIMIT_S, Verdict
from tools.processes import ROOT, LocalCluster, die_with_parent, wait_until

JOBS = 5_000
QUEUES = ("mail", "bills", "reports")
WAIT_S = 240  # only a guard against hanging; no lease or grace time ends earlier
OUTAGE = re.compile(r"(?!.*worker process).*; retrying( for up to \d+ s)?")  # a line of the log
HELPERS = ("subprocess", "system", "fork")
# What happens while each pool is busy. It then gets SIGTERM; the last one when all jobs have ended.
ROUNDS = ("nothing", "leader killed", "leader killed with SIGTERM", "nothing", "leader killed")
# action: how many jobs do that always, only the first time, and the first time after a helper
ACTIONS = {
    "hang": (3, 6, 6),
    "exit": (2, 4, 3),
    "kill": (2, 4, 3),
    "raise": (40, 80, 0),
    "retry": (40, 80, 0),
    "reject": (80, 0, 0),
    "succeed": (0, 0, 30),
}
ASYNC_ACTIONS = {"block": (1, 3, 3), "ignore cancellation": (1, 2, 0)}
OPTIONS = {
    "plain": ["--prefetch", "10", "--max-jobs", "200"],
    "concurrent": ["--prefetch", "15", "--max-jobs", "200", "--concurrency", "10"],
}


def make_plans(chance, actions):
    """Return the Plans of all jobs, in random order."""
    kinds = []
    for action, (always, once, with_helper) in actions.items():
        kinds += [(action, False, "")] * always + [(action, True, "")] * once
        kinds += [(action, True, HELPERS[each % len(HELPERS)]) for each in range(with_helper)]
    kinds += [("succeed", False, "")] * (JOBS - len(kinds))
    chance.shuffle(kinds)
    return [Plan(number, *kind) for number, kind in enumerate(kinds)]


class Chaos:
    """One run, with one of the functions of chaosjobs.py."""

    def __init__(self, cluster, client, function):
        self._cluster = cluster
        self._client = client
        self._function = function
        self._folder = Path(cluster.directory)
        self._records = self._folder / "records"
        self._records.touch()
        self._jobs = {}
        self._lines = []  # of the pools' logs, about jobs

    def run(self, chance):
        """Return a summary, or raise AssertionError."""
        is_async = self._function == "concurrent"
        plans = make_plans(chance, ACTIONS | ASYNC_ACTIONS if is_async else ACTIONS)
        for name in QUEUES:
            self._client.queue(name).configure(
                delivery_limit=DELIVERY_LIMIT, backoff=BACKOFF_S, dead_letter="dead"
            )
        for number, fault in enumerate(ROUNDS):
            self._enqueue(plans[number :: len(ROUNDS)])
            self._run_pool(
                number, fault, chance.randrange(JOBS // len(ROUNDS) // 2, JOBS // len(ROUNDS))
            )
        dead = self._client.queue("dead")
        letters = dead.inspect(1_000)[1]
        assert len(letters) == dead.describe().ready, "not all dead letters were read"
        verdict = Verdict(
            self._jobs,
            map(json.loads, self._records.read_text().splitlines()),
            self._lines,
            letters,
            is_async,
        )
        assert not verdict.problems, "\n".join(
            [f"{len(verdict.problems)} problems, such as:", *verdict.problems[:5]]
        )
        wanted = {*ACTIONS, "time limit", "retries after a helper", "dead letters"} - {"hang"}
        assert wanted <= set(+verdict.counts), f"a case did not occur: {verdict.counts}"
        return ", ".join(f"{name}: {count}" for name, count in (+verdict.counts).most_common())

    def _enqueue(self, plans):
        for place, name in enumerate(QUEUES):
            share = plans[place :: len(QUEUES)]
            ids = self._client.queue(name).enqueue_many(
                json.dumps(plan._asdict()) for plan in share
            )
            self._jobs |= {(name, each): plan for each, plan in zip(ids, share, strict=True)}

    def _run_pool(self, number, fault, starts):
        """Run one pool, with the fault after `starts` more jobs have started."""
        log = self._folder / f"pool-{number}.log"
        starts += self._count_starts()
        with self._pool(log) as pool:

            def wait(condition, what):
                wait_until(lambda: pool.poll() is not None or condition(), WAIT_S, what)
                assert pool.poll() is None, f"the pool exited with status {pool.returncode}"

            wait(
                lambda: (
                    "started 4 workers on " + ", ".join(QUEUES) in log.read_text()
                    and self._count_starts() >= starts
                ),
                "jobs start",
            )
            if fault != "nothing":
                self._cluster.leader(WAIT_S).kill()
            if fault == "leader killed":
                self._cluster.leader(WAIT_S)
                self._cluster.start(WAIT_S)
            if number == len(ROUNDS) - 1:
                wait(self._is_drained, "all jobs end")
            pool.terminate()
            assert pool.wait(WAIT_S) == 0, f"the pool exited with status {pool.returncode}"
            assert not (left := self._processes()), f"processes were left over: {left}"
        self._cluster.start(WAIT_S)
        leases = [lease for name in QUEUES for lease in self._client.queue(name).leases()[1]]
        assert not leases, f"pool {number} left {len(leases)} leases, such as {leases[0]}"
        self._read_log(log)

    @contextlib.contextmanager
    def _pool(self, log):
        command = launch.command(
            self._cluster.addresses,
            "work",
            f"tests.workers.chaosjobs:{self._function}",
            "--log-format",
            "json",
            *OPTIONS[self._function],
            f"--time-limit={TIME_LIMIT_S}",
            *(f"--{name}={WAIT_S}" for name in ("lease", "grace", "timeout")),
            *(f"--queue={name}" for name in QUEUES),
        )
        with (
            log.open("ab") as output,
            subprocess.Popen(
                command,
                cwd=ROOT,
                env=os.environ | {VARIABLE: str(self._folder)},
                stdout=output,
                stderr=output,
                preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
            ) as pool,
        ):
            try:
                yield pool
            finally:
                pool.kill()
                for pid in self._processes():
                    with contextlib.suppress(ProcessLookupError):
                        os.kill(pid, signal.SIGKILL)

    def _processes(self):
        return [
            int(name)
            for name in os.listdir("/proc")
            if name.isdigit() and is_running(name, self._folder)
        ]

    def _count_starts(self):
        return self._records.read_bytes().count(b'"start"')

    def _is_drained(self):
        return not any(self._client.queue(name).describe().held_bytes for name in QUEUES)

    def _read_log(self, log):
        texts = log.read_text().splitlines()
        assert all(text.startswith("{") for text in texts), f"{log} is not all JSON"
        lines = list(map(json.loads, texts))
        self._lines += [line for line in lines if "outcome" in line]
        done = sum(line.get("outcome") == "done" for line in lines)
        others = [
            line["text"]
            for line in lines
            if "outcome" not in line and not OUTAGE.fullmatch(line["text"])
        ]
        assert others == [
            "started 4 workers on " + ", ".join(QUEUES),
            f"stopping; running jobs have {WAIT_S} s to finish",
            f"stopped; jobs completed: {done}",
        ], f"{done} jobs were done: {others}"


def main():
    """Run the test for each function."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.workers.long_chaos", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    parser.add_argument("--function", choices=list(OPTIONS), help="default: both")
    arguments = parser.parse_args()
    print(f"seed {arguments.seed}", flush=True)
    for function in [arguments.function] if arguments.function else OPTIONS:
        began = time.monotonic()
        with LocalCluster(3) as cluster, Client(cluster.addresses, timeout_s=WAIT_S) as client:
            try:
                summary = Chaos(cluster.start(WAIT_S), client, function).run(
                    random.Random(arguments.seed)
                )
            except Exception:
                print(f"{function}: FAILED; logs and records are in {cluster.keep()}", flush=True)
                raise
        print(f"{function}: {JOBS} jobs in {time.monotonic() - began:.1f} s; {summary}", flush=True)


if __name__ == "__main__":
    main()
