"""Runs a plan once, on a real cluster with real pools.

While the file `gate` exists, jobs wait in the middle of their work. A disturbance happens when they
have arrived there. The machine's speed decides how many jobs it hits, but not the right outcome.
"""

import contextlib
import json
import os
import time
from unittest import mock

from tests.cluster.jobs.long_crash import Worker
from tests.tasks.combined import application, calling, plans, world
from tools.processes import ROOT, wait_until

WAIT_S = 240
SHARED_QUEUES = ["shop", "shop/parts"]  # of follow-ups, neighbours and children
_CALM_S = 0.8  # longer than any drawn delay
_SOON_MS = 900_000  # longer than any drawn lease, and shorter than a long ttl


class Pool(Worker):
    def __init__(self, path, servers, round, checkout):
        flags = [f"--queue={name}" for name in [*round.queues, *SHARED_QUEUES]]
        for name, value in round.pool.items():
            flag = name.removesuffix("_s").replace("_", "-")
            if isinstance(value, bool):
                flags.append(f"--{flag}" if value else f"--no-{flag}")
            else:
                flags.append(f"--{flag}={value}")
        super().__init__(
            path,
            "mqclient.py",
            "work",
            f"{application.__name__}:app",
            "-s",
            servers,
            f"--timeout={plans.TIMEOUT_S}",
            "--log-format=json",
            *flags,
            checkout=checkout,
        )

    def await_start(self):
        wait_until(
            lambda: self.check_running() or "started" in self.log.read_text(),
            WAIT_S,
            "the pool starts",
        )

    def terminate(self):
        self._process.terminate()
        wait_until(lambda: "stopping" in self.log.read_text(), WAIT_S, "the pool begins to stop")

    def await_exit(self):
        self._process.wait(WAIT_S)

    def jobs(self):
        """Return the log's lines about attempts."""
        lines = [
            json.loads(line) for line in self.log.read_text().splitlines() if line.startswith("{")
        ]
        return [line for line in lines if "outcome" in line]


class Run:
    """`calls` has the path and the job's id of each call, by the name of its series. `ids` has the
    last job of each path, and `journal` the lines that the jobs have recorded.

    If `release` is the folder of a release, one of its pools works beside those of each round."""

    def __init__(self, cluster, servers, is_disturbed, release=None):
        self.release = release
        self.client = application.app.client
        self.calls, self.ids, self.journal, self.pools = {}, {}, [], []
        self._cluster, self._servers, self.is_disturbed = cluster, servers, is_disturbed
        self._cleanups = contextlib.ExitStack()
        self._started = set()  # paths
        self._unread = b""

    def run(self):
        with self._cleanups, world.file("journal").open("a+b") as self._file:
            for round in application.ROUNDS:
                self._run_round(round)
            self._read_journal()

    def _run_round(self, round):
        for name, settings in round.queues.items():
            self.client.queue(name).configure(**settings)
        if self.release:
            released_pool = self._start_pool(round, checkout=self.release)
        if self.is_disturbed:
            world.file("gate").touch()
            {
                "deploy": self._deploy,
                "older code": self._deploy,
                "cancel": self._cancel,
                "outage": self._outage,
            }[round.disturbance](round)
        else:
            self._start_pool(round)
            self._call_all(round)
        wait_until(lambda: self._is_over(round), WAIT_S, f"the jobs of {list(round.queues)} end")
        # No cancel interrupts a job in a thread, or below Django's code in a release.
        if self.is_disturbed and "concurrency" not in round.pool and not self.release:
            for caller in plans.DJANGO_CALLERS:
                self._stop(self._start_neighbour(application.django_neighbour, caller))
        self.pools[-1].terminate()
        if self.release:
            released_pool.terminate()
        for pool in self.pools:
            pool.await_exit()

    def _start_pool(self, round, is_older=False, checkout=ROOT):
        pool = Pool(world.file(f"pool-{len(self.pools)}"), self._servers, round, checkout)
        with mock.patch.dict(os.environ, {world.OLDER_CODE: "1" if is_older else ""}):
            pool.start()
        self._cleanups.callback(pool.kill)
        self.pools.append(pool)
        pool.await_start()
        return pool

    def _call_all(self, round):
        for series in round.series:
            calls = calling.call_all(series, uses_transactions=self.is_disturbed)
            self.calls[series.name] = calls
            self.ids.update(calls)

    # --- the disturbances

    def _deploy(self, round):
        old = self._start_pool(round, is_older=round.disturbance == "older code")
        self._bring_to_gate(round)
        old.terminate()
        time.sleep(plans.SHORT_TTL_S)
        world.file("gate").unlink()
        self._start_pool(round)

    def _cancel(self, round):
        self._start_pool(round)
        is_first = not any(path.startswith("neighbour async") for path in self._started)
        task = application.async_neighbour if is_first else application.neighbour
        job = self._start_neighbour(task)
        self._bring_to_gate(round)
        self._stop(job)
        world.file("gate").unlink()

    def _start_neighbour(self, task, *arguments):
        path = f"neighbour {task.name} {len(self._started)}"
        job = task.enqueue(path, *arguments)
        wait_until(lambda: self._read_journal() and path in self._started, WAIT_S, "it starts")
        return job

    def _stop(self, job):
        job.cancel(running=True)
        assert self.client.queue(job.queue).job(job.id).outcome(WAIT_S) == ("failed", b"cancelled")

    def _outage(self, round):
        self._start_pool(round)
        self._bring_to_gate(round)
        self._cluster.kill()
        world.file("gate").unlink()
        time.sleep(plans.TIMEOUT_S + 2)
        self._cluster.start(WAIT_S)

    def _bring_to_gate(self, round):
        self._call_all(round)
        time.sleep(_CALM_S)
        while self._read_journal():
            time.sleep(_CALM_S)

    # --- following the jobs

    def _read_journal(self):
        """Send their events to the jobs that have started. Returns whether there was any news."""
        *lines, self._unread = (self._unread + self._file.read()).split(b"\n")
        for line in map(json.loads, lines):
            self.journal.append(line)
            path = line["path"]
            if path not in self._started and (root := world.root_of(path)):
                for name in world.expected(root).events[path]:
                    self.client.queue(line["queue"]).job(line["id"]).send(name, {"event": name})
            self._started.add(path)
        return bool(lines)

    def _is_over(self, round):
        """Look at each queue twice, because a job can enqueue into one that was just seen empty."""
        time.sleep(0.2)
        self.pools[-1].check_running()
        has_work = any(map(self._has_work, [*round.queues, *SHARED_QUEUES] * 2))
        return not self._read_journal() and not has_work

    def _has_work(self, queue):
        now_ms, messages = self.client.queue(queue).inspect(1000, state="all", preview=1)
        return any(
            message.state != "behind" and message.due_ms < now_ms + _SOON_MS for message in messages
        )
