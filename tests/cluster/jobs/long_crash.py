"""Groups, a topic, jobs and a schedule, while leaders and workers are killed with SIGKILL.

    python3 -m tests.cluster.jobs.long_crash [--seed N]

Messages in groups go through a topic to two queues, a pool runs jobs, and a schedule ticks every
second. Each round sends a share of the load, and kills a consumer of each queue, the pool or one of
its processes, and the leader. A slow machine makes the rounds longer, but leaves out no kill. At
the end, verdict.py checks the results. Needs Linux.
"""

import argparse
import contextlib
import os
import random
import signal
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path

from raftnet.client import Client
from tests.cluster.jobs import verdict
from tests.cluster.jobs.workers import LEASE_S
from tests.support.load import LoadThread
from tools.processes import (
    ROOT,
    LocalCluster,
    check_digests,
    die_with_parent,
    wait_until,
)

MESSAGES, GROUPS, JOBS = 10_000, 100, 1_000
TOPIC, QUEUES = "orders", ("bills", "stock")
ROUNDS, ROUND_S = 10, 6
WAIT_S = 240  # only a guard against hanging
NODE_OPTIONS = ("--snapshot-after", "64K", "--keep-log", "4K")
INSTALLED = "installed the leader's snapshot"  # in a node's log
# The run proves nothing unless each of these happened at least so often.
MINIMUMS = {
    "leaders killed": 10,
    "consumers killed": 20,
    "pools killed": 5,
    "pool processes killed": 5,
    "restarts from a snapshot": 10,
    "snapshots installed": 1,
    "messages behind at a snapshot": 1,
    "messages retried": 1,
    "jobs retried": 1,
    "ticks": ROUNDS * ROUND_S,
}
_BATCH = 5  # messages in one enqueue


class Producer(LoadThread):
    """A thread that sends one round's share of the messages and jobs, spread over the round."""

    def __init__(self, client, number, chance):
        super().__init__(f"producer {number}")
        self.published, self.expected = [], {}
        self._client = client
        self._number = number
        self._groups = [f"g{each}" for each in range(GROUPS)] * (
            MESSAGES // ROUNDS // GROUPS // _BATCH
        )
        chance.shuffle(self._groups)

    def work(self):
        began, calls = time.monotonic(), len(self._groups)
        for step, group in enumerate(self._groups):
            time.sleep(max(0, began + ROUND_S * (step + 1) / calls - time.monotonic()))
            first = (self._number * calls + step) * _BATCH
            numbers = list(range(first, first + _BATCH))
            self._client.queue(TOPIC).enqueue_batch(json=numbers, group=group)
            self.published += [(group, number) for number in numbers]
            if first % (MESSAGES // JOBS) == 0:
                self.expected[self._client.queue("jobs").submit(json=first).id] = first**2


class Worker:
    """A consumer or a pool, in a process that can be killed and started again."""

    def __init__(self, path, *arguments, checkout=ROOT):
        self._checkout = checkout
        self.log = Path(f"{path}.log")
        self._pids = Path(f"{path}.pids")
        self._arguments = arguments
        self._process = None
        self._seen = 0

    def start(self):
        self._pids.unlink(missing_ok=True)  # an orphan may still write to the old file
        with self._pids.open("ab") as pids, self.log.open("ab") as log:
            self._process = subprocess.Popen(
                [sys.executable, *self._arguments],
                cwd=self._checkout,
                stdout=pids,
                stderr=log,
                preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
            )

    def kill(self):
        self._process.kill()
        self._process.wait()

    def check_running(self):
        assert self._process.poll() is None, f"a worker has exited; see {self.log}"

    def forget_activity(self):
        self._seen = len(self._pids.read_text().split())

    def active_pid(self):
        """Return the last process that started on a message since `forget_activity`, or None."""
        self.check_running()
        pids = self._pids.read_text().split()[self._seen :]
        return int(pids[-1]) if pids else None


class Run:
    """One run on a started cluster. `counts` says how often each fault or event occurred."""

    def __init__(self, cluster, client, chance):
        self.counts = Counter()
        self._cluster = cluster
        self._client = client
        self._chance = chance
        self._published, self._expected = [], {}
        folder, servers = Path(cluster.directory), ",".join(cluster.addresses)
        self._consumers = [
            [
                Worker(folder / f"{name}-{each}", "-m", "tests.cluster.jobs.workers", servers, name)
                for each in (1, 2)
            ]
            for name in QUEUES
        ]
        self._pool = Worker(
            folder / "pool",
            "mqclient.py",
            "work",
            "-s",
            servers,
            "-q",
            "jobs",
            "tests.cluster.jobs.workers:square_slowly",
            "--processes=2",
            "--quiet",
            f"--lease={LEASE_S}",
        )
        self._workers = [self._pool, *(each for pair in self._consumers for each in pair)]

    def run(self):
        """Run all rounds, and return the problems."""
        client = self._client
        for name in (*QUEUES, "jobs"):
            client.queue(name).configure(delivery_limit=0, backoff="100ms", backoff_max="1s")
        for name in QUEUES:
            client.queue(name).subscribe(TOPIC)
        client.queue("ticks").schedule("second", "{tick}", every_s=1)
        first_tick = wait_until(lambda: client.schedules()[0].next, WAIT_S, "a tick is planned")
        with contextlib.ExitStack() as stack:
            for worker in self._workers:
                worker.start()
                stack.callback(worker.kill)
            for number in range(ROUNDS):
                self._round(number)
            wait_until(self._is_drained, WAIT_S, "all messages and jobs are done")
        last_tick = int(time.time()) + 1
        wait_until(lambda: client.schedules()[0].last >= last_tick, WAIT_S, "the last tick comes")
        client.queue("ticks").unschedule("second")
        ticks = self._drain("ticks")
        self.counts["ticks"] = len(ticks)
        problems = [
            *self._group_problems(),
            *self._job_problems(),
            *self._log_problems(),
            *verdict.tick_problems(ticks, first_tick, last_tick),
        ]
        assert len(self._cluster.wait_settled(WAIT_S)) == 3  # it compares the digests
        return problems + [
            f"only {self.counts[name]} {name}, of at least {least}"
            for name, least in MINIMUMS.items()
            if self.counts[name] < least
        ]

    def _round(self, number):
        for worker in self._workers:
            worker.forget_activity()
        producer = Producer(self._client, number, self._chance)
        producer.start()
        try:
            self._kill_workers(whole_pool=number % 2)
            time.sleep(self._chance.uniform(0, ROUND_S / 3))
            self._kill_leader(outdate=number % 2, everybody=number == ROUNDS // 2)
        finally:
            producer.join()
        if producer.error:
            raise producer.error
        self._published += producer.published
        self._expected |= producer.expected
        check_digests(self._cluster.statuses().values())

    def _kill_workers(self, whole_pool):
        """Kill workers that have just started on a message."""
        for pair in self._consumers:
            consumer = wait_until(
                lambda pair=pair: next(filter(Worker.active_pid, pair), None),
                WAIT_S,
                "a consumer gets messages",
            )
            self._restart(consumer, "consumers killed")
        pid = wait_until(self._pool.active_pid, WAIT_S, "the pool starts a job")
        if whole_pool:
            self._restart(self._pool, "pools killed")
        else:
            os.kill(pid, signal.SIGKILL)
            self.counts["pool processes killed"] += 1

    def _restart(self, worker, what):
        worker.kill()
        worker.start()
        self.counts[what] += 1

    def _kill_leader(self, outdate, everybody):
        """Kill the leader after a snapshot, and restart it. With `outdate`, the new leader first
        compacts its log, so that it has to send its snapshot."""
        cluster, client = self._cluster, self._client
        client.snapshot(cluster.leader(WAIT_S).address)
        self.counts["messages behind at a snapshot"] += client.queue(QUEUES[0]).describe().behind
        victims = cluster.nodes if everybody else [cluster.leader(WAIT_S)]
        for node in victims:
            node.kill()
        self.counts["leaders killed"] += 1
        if outdate and not everybody:
            client.queue("ballast").enqueue(bytes(16_384), ttl_s=1)  # more than --keep-log
            client.snapshot(cluster.leader(WAIT_S).address)
        cluster.start(WAIT_S)
        self.counts["restarts from a snapshot"] += sum(
            node.wait_ready(WAIT_S).snapshot_index > 0 for node in victims
        )

    def _is_drained(self):
        for worker in self._workers:
            worker.check_running()
        return not any(self._client.queue(name).describe().held_bytes for name in (*QUEUES, "jobs"))

    def _drain(self, name):
        return [
            message.json()
            for piece in self._client.queue(name).dequeue_pieces()
            for message in piece
        ]

    def _group_problems(self):
        assert len(self._published) == MESSAGES
        for name in QUEUES:
            results = self._drain(f"{name}-results")
            self.counts["messages retried"] += sum(attempt > 1 for *_, attempt in results)
            yield from verdict.group_problems(
                name, self._published, [(group, number) for group, number, _ in results]
            )

    def _job_problems(self):
        assert len(self._expected) == JOBS
        queue, results = self._client.queue("jobs"), {}
        for job_id in self._expected:
            results[job_id], attempt = queue.job(job_id).result(timeout_s=0)
            self.counts["jobs retried"] += attempt > 1
        # Versions count the writes of all keys, and only jobs have written any.
        return verdict.job_problems(self._expected, results, self._client.kv_put("end", "") - 1)

    def _log_problems(self):
        for path in Path(self._cluster.directory).glob("*.log"):
            text = path.read_text("utf-8", "replace")
            self.counts["snapshots installed"] += text.count(INSTALLED)
            if "Traceback" in text:
                yield f"{path.name} has a traceback"


def main():
    """Run the test once."""
    parser = argparse.ArgumentParser(
        prog="python3 -m tests.cluster.jobs.long_crash", description=__doc__.split("\n")[0]
    )
    parser.add_argument("--seed", type=int, default=random.randrange(1 << 32))
    seed, began = parser.parse_args().seed, time.monotonic()
    print(f"seed {seed}", flush=True)
    with (
        LocalCluster(3, arguments=NODE_OPTIONS, status_s=WAIT_S) as cluster,
        Client(cluster.addresses, WAIT_S) as client,
    ):
        try:
            run = Run(cluster.start(WAIT_S), client, random.Random(seed))
            problems = run.run()
            assert not problems, "\n".join([f"{len(problems)} problems, such as:", *problems[:20]])
        except Exception:
            print(f"FAILED; the logs are in {cluster.keep()}", flush=True)
            raise
    print(
        f"passed in {time.monotonic() - began:.0f} s; "
        + ", ".join(f"{name}: {run.counts[name]}" for name in MINIMUMS)
    )


if __name__ == "__main__":
    main()
