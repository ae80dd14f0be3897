"""The worker loads of bench.py: processes drain a filled queue of jobs that do nothing.

Each job appends its number to a file (benchjobs.py). Time and CPU time count from 10 % to 90 % of
the jobs. The run then continues to the last job, and fails unless every job was done.
"""

import argparse
import contextlib
import fcntl
import importlib.util
import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tools.benchmarks.loads import benchjobs
from tools.benchmarks.loads.benchcheckouts import Figures, alternate, checkout_of, cluster_of
from tools.benchmarks.loads.benchjobs import NUMBER_BYTES, QUEUE
from tools.benchmarks.loads.benchusage import descendants, total_cpu_s
from tools.processes import (
    HOST,
    die_with_parent,
    free_ports,
    own_environment,
    port_is_taken,
    wait_until,
)

PROCESSES = 4
JOBS_PER_PROCESS_MIN = 50  # with fewer, some processes could prefetch all jobs
_STALL_S = 60.0
_POLL_S = 0.005


class Kind(NamedTuple):
    """One way to run workers."""

    jobs: int  # the default number per process: enough for a second or more
    words: list[str]  # of the Python command line; {} is the number of processes
    is_pool: bool = True  # one command starts all processes


def _call(expression: str) -> list[str]:
    return ["-c", f"import benchjobs; benchjobs.{expression}"]


OWN = {
    "work": Kind(500, _call("work()")),
    "work-prefetch": Kind(1_000, _call("work(prefetch=10)")),
    "consume": Kind(1_500, _call("consume()"), is_pool=False),
    "consume-async": Kind(1_500, _call("consume_async()"), is_pool=False),
}
TASKS = {"task": Kind(500, _call("work_tasks()")), "task-keep": Kind(500, _call("work_tasks()"))}
PEERS = {
    "celery": Kind(
        400,
        [
            "-m",
            "celery",
            "-A",
            "benchjobs",
            "worker",
            "-c",
            "{}",
            "-l",
            "ERROR",
            "--without-gossip",
            "--without-mingle",
            "--without-heartbeat",
        ],
    ),
    "dramatiq": Kind(500, ["-m", "dramatiq", "benchjobs", "-p", "{}", "-t", "1"]),
    "huey": Kind(
        1_000, ["-m", "huey.bin.huey_consumer", "benchjobs.app", "-q", "-k", "process", "-w", "{}"]
    ),
}
KINDS = OWN | TASKS | PEERS


def check_done(tally: bytes, jobs: int) -> None:
    """Raise RaftnetError unless the tally holds the number of each job exactly once."""
    numbers = [int(tally[at : at + NUMBER_BYTES]) for at in range(0, len(tally), NUMBER_BYTES)]
    missing, repeated = len(set(range(jobs)).difference(numbers)), len(numbers) - len(set(numbers))
    if missing or repeated:
        raise RaftnetError(f"of {jobs} jobs, {missing} were not done and {repeated} were repeated")


def _jobs(kind: str, arguments: argparse.Namespace) -> int:
    return arguments.fill or KINDS[kind].jobs * arguments.clients


def _end(process: subprocess.Popen) -> None:
    """Kill a process and its descendants."""
    others = descendants(process.pid) if process.poll() is None else []
    process.kill()
    for pid in others:
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)
    process.wait()


class Run:
    """The files and processes of one run. The stack removes and ends them."""

    def __init__(
        self, kind: str, checkout: str, arguments: argparse.Namespace, stack: contextlib.ExitStack
    ) -> None:
        self._kind, self._checkout, self._arguments, self._stack = kind, checkout, arguments, stack
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="raftnet-")))
        self._tally, self._ready, self._log = (
            stack.enter_context((self._folder / name).open("ab"))
            for name in ("tally", "ready", "log")
        )
        self._settings = {
            "kind": kind,
            "processes": arguments.clients,
            "tally": self._tally.name,
            "ready": self._ready.name,
        }
        self._workers: list[subprocess.Popen] = []

    def _redis(self) -> tuple[str, int]:
        """Start a Redis server that syncs before each reply. Returns its URL and its pid."""
        (port,) = free_ports(1)
        redis = self._start(
            [
                "redis-server",
                "--bind",
                HOST,
                "--port",
                str(port),
                "--dir",
                str(self._folder),
                "--appendonly",
                "yes",
                "--appendfsync",
                "always",
            ]
        )
        wait_until(
            lambda: redis.poll() is not None or port_is_taken(f"{HOST}:{port}"),
            _STALL_S,
            "redis-server accepts connections",
        )
        if redis.returncode is not None:
            raise self._failure("redis-server exited")
        return f"redis://{HOST}:{port}", redis.pid

    def _start(self, command: list[str], user: str | None = None) -> subprocess.Popen:
        environment = own_environment() | {
            benchjobs.VARIABLE: json.dumps(self._settings),
            "C_FORCE_ROOT": "1",  # for Celery
            "PYTHONPATH": os.pathsep.join([self._checkout, os.path.dirname(benchjobs.__file__)]),
        }
        process = subprocess.Popen(
            command,
            cwd=self._folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            stdout=self._log,
            stderr=self._log,
            start_new_session=True,
            user=user,
            preexec_fn=die_with_parent,  # noqa: PLW1509  # it only calls prctl
        )
        self._stack.callback(_end, process)
        return process

    def _done(self) -> int:
        return os.fstat(self._tally.fileno()).st_size // NUMBER_BYTES

    def _wait(self, condition: Callable[[], bool], what: str) -> None:
        """Wait for the condition, as long as the workers run and finish jobs."""
        done, deadline = -1, 0.0
        while not condition():
            if any(worker.poll() is not None for worker in self._workers):
                raise self._failure("a worker exited")
            if done != self._done():
                done, deadline = self._done(), time.monotonic() + _STALL_S
            elif time.monotonic() > deadline:
                raise self._failure(f"timed out after {done} jobs waiting until {what}")
            time.sleep(_POLL_S)

    def _failure(self, text: str) -> RaftnetError:
        lines = Path(self._log.name).read_text(errors="replace").strip().splitlines()
        return RaftnetError(f"{self._kind}: {text}: {lines[-1] if lines else 'no output'}")


class _Run(Run):
    """Workers drain a queue."""

    @property
    def _jobs(self) -> int:
        return _jobs(self._kind, self._arguments)

    def with_raftnet(self) -> Figures:
        """Measure the checkout's workers on its nodes."""
        cluster = self._stack.enter_context(cluster_of(self._checkout, self._arguments.local))
        queue = self._stack.enter_context(Client(cluster.start().endpoint, _STALL_S)).queue(QUEUE)
        self._settings["servers"] = cluster.addresses
        if self._kind in TASKS:
            self._fill("fill_tasks")
        else:
            queue.enqueue_many(benchjobs.bodies(self._jobs, self._arguments.payload))
        figures = self._drain([node.pid for node in cluster.nodes if node.pid])
        self._wait(lambda: not queue.describe().held_bytes, "all jobs are acknowledged")
        return figures

    def with_peer(self) -> Figures:
        """Measure another task queue."""
        self._settings["redis"], pid = self._redis()
        self._fill("fill")
        return self._drain([pid])

    def _fill(self, function: str) -> None:
        filling = _call(f"{function}({self._jobs}, {self._arguments.payload})")
        if self._start([sys.executable, *filling]).wait():
            raise self._failure("the jobs could not be enqueued")

    def _drain(self, servers: list[int]) -> Figures:
        kind, processes = KINDS[self._kind], self._arguments.clients
        command = [sys.executable, *(word.format(processes) for word in kind.words)]
        fcntl.flock(self._tally, fcntl.LOCK_EX)
        self._workers = [self._start(command) for _ in range(1 if kind.is_pool else processes)]
        self._wait(lambda: os.path.getsize(self._ready.name) >= processes, "all workers have a job")
        first = self._sample(0, servers)
        fcntl.flock(self._tally, fcntl.LOCK_UN)
        before, after = (self._sample(share, servers) for share in (0.1, 0.9))
        if after[0] == before[0]:  # so few jobs that all were done between two samples
            before = first
        self._sample(1, servers)
        check_done(Path(self._tally.name).read_bytes(), self._jobs)
        jobs, seconds, workers_s, servers_s = (b - a for a, b in zip(before, after))
        return {
            "jobs_per_s": round(jobs / seconds),
            "worker_cpu_us_per_job": round(workers_s / jobs * 1e6),
            "node_cpu_us_per_job": round(servers_s / jobs * 1e6),
        }

    def _sample(self, share: float, servers: list[int]) -> tuple[float, float, float, float]:
        """Wait for this share of the jobs. Return the number of finished jobs, the time, and the
        CPU times of the workers and of the servers."""
        self._wait(lambda: self._done() >= share * self._jobs, f"all {self._jobs} jobs are done")
        return (
            self._done(),
            time.monotonic(),
            total_cpu_s(each.pid for each in self._workers),
            total_cpu_s(servers),
        )


def check_installed(peer: str) -> None:
    """Raise RaftnetError unless this task queue and Redis are installed."""
    if not all(map(importlib.util.find_spec, (peer, "redis"))):
        raise RaftnetError(
            f"--kinds {peer} needs Python packages: run `pip install '{peer}[redis]'`"
        )
    if not shutil.which("redis-server"):
        raise RaftnetError(
            f"--kinds {peer} needs the program redis-server: install it, or add its "
            "directory to PATH"
        )


def measure_workers(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the median figures of each of `arguments.kinds`."""

    def measure(kind: str, other: bool) -> Figures:
        with contextlib.ExitStack() as stack:
            run = _Run(kind, checkout_of(arguments, other), arguments, stack)
            return run.with_peer() if kind in PEERS else run.with_raftnet()

    for kind in arguments.kinds:
        if kind in PEERS:
            check_installed(kind)
    for line in alternate(measure, arguments, PEERS, TASKS):
        yield line | {"processes": arguments.clients, "jobs": _jobs(line["kind"], arguments)}
