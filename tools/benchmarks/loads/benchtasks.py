"""The task loads of bench.py: tasks, steps and fan-out, with stored results and default options.

A kind is a load, which may be followed by a variant: `auto` for `--prefetch auto`, or another
system. A run fails unless the number of calls is exactly the expected one.
"""

import argparse
import contextlib
import importlib.util
import os
import shutil
import signal
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from raftnet.client import Client
from raftnet.errors import RaftnetError
from tools.benchmarks.loads.benchcheckouts import Figures, alternate, checkout_of, cluster_of
from tools.benchmarks.loads.benchusage import descendants, total_cpu_s
from tools.benchmarks.loads.benchworkers import Run, check_installed
from tools.processes import HOST, free_ports


class Load(NamedTuple):
    """A number of equal jobs. For a workflow, the first argument is its number of calls."""

    jobs: int
    name: str
    args: tuple[int, ...]
    is_serial: bool = False  # whether each job is enqueued after the result of the one before


LOADS = {
    "empty": Load(4_000, "work", (0, 10)),
    "blocking": Load(300, "work", (50, 10)),
    "threads": Load(4_000, "work", (50, 10)),
    "flows": Load(200, "steps", (10, 100)),
    "steps": Load(1, "steps", (1_000, 100)),
    "large-steps": Load(1, "steps", (100, 10_000)),
    "fan-out": Load(1, "fan", (1_000,)),
    "lone": Load(1_000, "work", (0, 10), is_serial=True),
}
# dramatiq has no workflows, and Celery's client recurses along a chain.
PEERS = [
    f"{name}:{system}"
    for name, load in LOADS.items()
    for system in ("celery", "dramatiq", "dbos")
    if (system != "dramatiq" or load.name == "work") and (name, system) != ("steps", "celery")
]
KINDS = [*LOADS, *(f"{name}:auto" for name in LOADS), *PEERS]
_THREADS = {"celery": (2, 100), "dramatiq": (4, 25), "dbos": (2, 400)}  # processes, threads
_APPS = "benchtaskapps"
_CALM_S, _CALM_TRIES = 0.3, 30


def _call(expression: str) -> list[str]:
    return ["-c", f"import {_APPS}; {_APPS}.{expression}"]


def _workers(system: str, load: str) -> list[list[Any]]:
    """Return the Python arguments of each worker command."""
    processes, threads = _THREADS.get(system, (2, 200)) if load == "threads" else (1, None)
    if system == "celery":
        return [
            [
                "-m",
                "celery",
                "-A",
                _APPS,
                "worker",
                "-n",
                f"w{n}",
                "--without-gossip",
                "--without-mingle",
                *(["-P", "threads", "-c", threads] if threads else ["-c", 4]),
            ]
            for n in range(processes)
        ]
    if system == "dramatiq":
        return [["-m", "dramatiq", _APPS, *(["-p", processes, "-t", threads] if threads else [])]]
    if system == "dbos":  # it drains empty tasks faster with its default interval
        return [_call(f"serve_dbos({threads}, {load != 'empty'})")] * processes
    return [
        [
            "-m",
            "raftnet",
            "work",
            f"{_APPS}:app",
            *(["--prefetch", "auto"] if system else []),
            *(["--processes", processes, "--concurrency", threads] if threads else []),
        ]
    ]


class _TaskRun(Run):
    """One load on new servers."""

    def measure(self) -> Figures:
        load, _, system = self._kind.partition(":")
        self._settings["system"] = system
        if self._kind in PEERS:
            self._settings["url"] = self._postgres() if system == "dbos" else self._redis()[0]
        else:
            self._settings["servers"] = (
                self._stack.enter_context(cluster_of(self._checkout, self._arguments.local))
                .start()
                .addresses
            )
        for words in _workers(system, load):
            self._workers.append(self._start([sys.executable, *map(str, words)]))
            self._wait(
                lambda: system != "dbos" or bool(os.path.getsize(self._ready.name)),
                "DBOS has made its tables",
            )
        pids = [each.pid for each in self._workers]
        for _ in range(_CALM_TRIES):  # until all worker processes have started
            before = total_cpu_s(pids)
            time.sleep(_CALM_S)
            if total_cpu_s(pids) - before < _CALM_S / 4:
                break
        return self._drive(LOADS[load], pids + [each for pid in pids for each in descendants(pid)])

    def _drive(self, load: Load, workers: list[int]) -> Figures:
        (jobs, name, args, is_serial), scale = load, self._arguments.scale
        if jobs > 1:
            jobs = max(2, round(jobs * scale))
        else:
            args = max(1, round(args[0] * scale)), *args[1:]
        calls, seconds = jobs * (1 if name == "work" else args[0]), self._folder / "seconds"
        if is_serial:
            program = f"drive_serially({jobs}, {[name, *args]}, {str(seconds)!r})"
        else:
            program = f"drive({jobs}, {calls}, {[name, *args]}, {workers}, {str(seconds)!r})"
        entries_before = self._log_entries()
        client = self._start([sys.executable, *_call(program)])
        self._wait(lambda: client.poll() is not None, "the results are there")
        if client.returncode or self._done() != calls:
            raise self._failure(f"{self._done()} of {calls} calls were made")
        rate = calls / float(seconds.read_text())
        figures: Figures = {"calls": calls, "calls_per_s": round(rate)}
        if is_serial and self._kind not in PEERS:
            entries = self._log_entries() - entries_before
            figures["log_entries_per_call"] = round(entries / calls, 2)
        return figures

    def _log_entries(self) -> int:
        if self._kind in PEERS:
            return 0
        with Client(self._settings["servers"]) as client:
            return client.leader_status().commit_index

    def _done(self) -> int:
        return os.fstat(self._tally.fileno()).st_size

    def _postgres(self) -> str:
        """Start PostgreSQL, which does not run as root, and return its URL."""
        (port,), user = free_ports(1), None if os.getuid() else "nobody"
        if user:
            shutil.chown(self._folder, user)
        if self._start(
            ["initdb", "-N", "-E", "UTF8", "-U", "bench", "-A", "trust", "--no-locale", "pg"], user
        ).wait():
            raise self._failure("initdb failed")
        server = self._start(["postgres", "-D", "pg", "-h", HOST, "-p", str(port), "-k", ""], user)
        self._stack.callback(server.wait)
        self._stack.callback(server.send_signal, signal.SIGQUIT)  # it frees its shared memory
        self._wait(
            lambda: b"ready to accept" in Path(self._log.name).read_bytes(),
            "PostgreSQL accepts connections",
        )
        return f"postgresql://bench@{HOST}:{port}/postgres"


def measure_tasks(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the median figures of each of `arguments.kinds`."""

    def measure(kind: str, other: bool) -> Figures:
        with contextlib.ExitStack() as stack:
            return _TaskRun(kind, checkout_of(arguments, other), arguments, stack).measure()

    for system in {kind.partition(":")[2] for kind in arguments.kinds if kind in PEERS}:
        if system != "dbos":
            check_installed(system)
        elif not (importlib.util.find_spec("dbos") and shutil.which("initdb")):
            raise RaftnetError(
                "the kinds of DBOS need `pip install dbos`, and PostgreSQL's initdb "
                "and postgres on PATH"
            )
    for line in alternate(measure, arguments, PEERS, [f"{name}:auto" for name in LOADS]):
        yield {name: value for name, value in line.items() if name != "payload"}
