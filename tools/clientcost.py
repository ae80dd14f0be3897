#!/usr/bin/env python3
"""Measure the CPU time that a client's process takes for one operation, beside other clients.

Each client runs in a process of its own, against servers that this starts on free ports of loopback
with their data in a temporary folder. They take turns, so that a busy machine harms all of them
alike. Compare the figures of one run only. The clients themselves: clientcostprobe.py.
"""

import argparse
import contextlib
import importlib.util
import json
import os
import pickle
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.client.core.endpoint import Endpoint
from raftnet.errors import RaftnetError
from tools.measure import clientcostprobe
from tools.measure.clientcostprobe import (
    CLIENTS,
    FACES,
    OPERATIONS,
    PACKAGES,
    TASKS_MAX,
)
from tools.processes import (
    HOST,
    LocalCluster,
    die_with_parent,
    free_ports,
    port_is_taken,
    wait_until,
)

ROUNDS = 9
COUNT = 320
_SERVER_S = 10.0  # until one listens
_TITLE_WIDTH, _COLUMN_WIDTH = 50, 16
# How the operations follow each other: (face, tasks at once) -> title.
WAYS = {
    ("blocking", 1): "blocking",
    ("asyncio", 1): "asyncio",
    ("asyncio", TASKS_MAX): f"asyncio, {TASKS_MAX} concurrent tasks",
}
_SERVER_PATH = os.pathsep.join((os.environ.get("PATH", os.defpath), "/usr/sbin"))
_DESCRIPTION = f"""\
Measure the CPU time that the client process uses per operation. The blocking
client is measured with one operation at a time, and the asyncio client both
with one task and with {TASKS_MAX} concurrent tasks.
"""
_EPILOG = """\
Comparing with Redis requires redis-server and the Python package redis.
Comparing with NATS requires nats-server and the Python package nats-py.
A system that is not installed is skipped.

example:
  python3 tools/clientcost.py --beside redis,nats
"""

Figures = dict[tuple[str, int, str], dict[str, float]]  # face, tasks, operation -> client -> us


class Probe:
    """A client in its process."""

    def __init__(self, name: str, face: str, server: Endpoint | str) -> None:
        self.name = name
        self.face = face
        self._process = subprocess.Popen(
            [sys.executable, os.path.abspath(clientcostprobe.__file__), name, face],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            start_new_session=True,
        )
        self.version = self._ask(pickle.dumps(server).hex())

    def _ask(self, question: str) -> str:
        assert self._process.stdin is not None and self._process.stdout is not None
        with contextlib.suppress(BrokenPipeError):  # then there is no answer either
            print(question, file=self._process.stdin, flush=True)
        line = self._process.stdout.readline()
        if not line:
            raise RaftnetError(f"the {self.face} client of {self.name} exited; see its error above")
        return line.strip()

    def measure(self, operation: str, tasks: int, count: int) -> float:
        """CPU microseconds of one operation."""
        return float(self._ask(f"{operation} {tasks} {count}")) / count * 1e6

    def close(self) -> None:
        """End the process."""
        self._process.kill()
        self._process.communicate()


# --- servers


def _server_command(name: str, port: int, directory: str) -> list[str]:
    if name == "redis":
        return [
            "redis-server",
            "--bind",
            HOST,
            "--port",
            str(port),
            "--dir",
            directory,
            "--save",
            "",
            "--appendonly",
            "no",
        ]
    return ["nats-server", "-a", HOST, "-p", str(port), "-js", "-sd", directory]


def missing(name: str) -> str:
    """What is not installed for the client of that name; "" where all is there."""
    if importlib.util.find_spec(name) is None:
        return f"the Python package {PACKAGES[name]} is not installed"
    program = _server_command(name, 0, "")[0]
    return "" if shutil.which(program, path=_SERVER_PATH) else f"{program} is not installed"


@contextlib.contextmanager
def _server(name: str) -> Iterator[str]:
    """One of another system; its address."""
    (port,) = free_ports(1)
    with tempfile.TemporaryDirectory(prefix="raftnet-") as directory:
        program, *arguments = _server_command(name, port, directory)
        path = shutil.which(program, path=_SERVER_PATH)
        assert path is not None
        process = subprocess.Popen(
            [path, *arguments],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
            preexec_fn=die_with_parent if sys.platform == "linux" else None,  # noqa: PLW1509
        )
        try:
            address = f"{HOST}:{port}"
            wait_until(
                lambda: process.poll() is not None or port_is_taken(address),
                _SERVER_S,
                f"{program} accepts connections",
            )
            if process.poll() is not None:
                raise RaftnetError(f"{program} exited right after starting")
            yield address
        finally:
            process.kill()
            process.wait()


@contextlib.contextmanager
def _cluster(nodes: int) -> Iterator[Endpoint]:
    with LocalCluster(nodes) as cluster:
        cluster.start()
        yield cluster.endpoint


# --- the measurement


def measure(
    names: list[str], nodes: int, rounds: int, count: int
) -> tuple[Figures, dict[str, str]]:
    """The medians, and the versions of the clients."""
    with contextlib.ExitStack() as stack:
        probes: list[Probe] = []
        for name in names:
            server = (
                stack.enter_context(_cluster(nodes))
                if name == "raftnet"
                else stack.enter_context(_server(name))
            )
            for face, begin in zip(FACES, CLIENTS[name], strict=True):
                if begin is not None:
                    probes.append(Probe(name, face, server))
                    stack.callback(probes[-1].close)
        found: dict[tuple[str, int, str], dict[str, list[float]]] = {}
        for number in range(rounds + 1):
            for face, tasks in WAYS:
                for operation in OPERATIONS:
                    for probe in probes if number % 2 else reversed(probes):
                        if probe.face == face:
                            cost = probe.measure(operation, tasks, count)
                            if number:  # the first time, much is new to it
                                cell = found.setdefault((face, tasks, operation), {})
                                cell.setdefault(probe.name, []).append(cost)
        return (
            {
                key: {name: statistics.median(costs) for name, costs in cell.items()}
                for key, cell in found.items()
            },
            {probe.name: probe.version for probe in probes},
        )


def table(figures: Figures, versions: dict[str, str]) -> str:
    """The figures as text, a line for each kind of operation."""
    heads = [f"{name} {version}" for name, version in versions.items()]
    lines = [
        "".join(
            [
                "client CPU time per operation (us)".ljust(_TITLE_WIDTH),
                *(head.rjust(_COLUMN_WIDTH) for head in heads),
            ]
        )
    ]
    for (face, tasks, operation), cell in figures.items():
        title = f"{WAYS[face, tasks]}: {OPERATIONS[operation]}"
        lines.append(
            "".join(
                [
                    title.ljust(_TITLE_WIDTH),
                    *(
                        (f"{cell[name]:.0f}" if name in cell else "-").rjust(_COLUMN_WIDTH)
                        for name in versions
                    ),
                ]
            )
        )
    return "\n".join(lines)


def as_json(figures: Figures, versions: dict[str, str]) -> str:
    """The same for programs."""
    costs = [
        {"face": face, "tasks": tasks, "operation": operation, "cpu_us": cell}
        for (face, tasks, operation), cell in figures.items()
    ]
    return json.dumps({"versions": versions, "costs": costs})


# --- the command line


def _others(text: str) -> list[str]:
    names = text.split(",")
    for name in names:
        if name not in PACKAGES:
            raise argparse.ArgumentTypeError(f"expected one of {', '.join(PACKAGES)}, got {name!r}")
    return list(dict.fromkeys(names))


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="clientcost.py",
        description=_DESCRIPTION,
        epilog=_EPILOG,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "--beside",
        type=_others,
        default=[],
        metavar="NAME,...",
        help=f"other systems whose clients to measure for comparison: {','.join(PACKAGES)}",
    )
    parser.add_argument(
        "--nodes",
        type=int,
        default=1,
        metavar="N",
        help="number of raftnet nodes "
        "(default: %(default)s, because the other systems run one server)",
    )
    parser.add_argument(
        "--rounds",
        type=int,
        default=ROUNDS,
        metavar="N",
        help="report the median of this many rounds (default: %(default)s)",
    )
    parser.add_argument(
        "--count",
        type=int,
        default=COUNT,
        metavar="N",
        help=f"operations per round, a multiple of {TASKS_MAX} (default: %(default)s)",
    )
    parser.add_argument(
        "--json", action="store_true", help="print one JSON object instead of the table"
    )
    return parser


def main() -> int:
    """Exit 0 with the figures, 1 where a client or a server fails, 2 for wrong arguments."""
    parser = _parser()
    arguments = parser.parse_args()
    if arguments.rounds < 1 or arguments.nodes < 1:
        parser.error("--rounds and --nodes must be 1 or more")
    if arguments.count < 1 or arguments.count % TASKS_MAX:
        parser.error(f"--count must be a positive multiple of {TASKS_MAX}, not {arguments.count}")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # it cleans up as Ctrl-C does
    names = ["raftnet"]
    for name in arguments.beside:
        why = missing(name)
        if why:
            print(f"skipping {name}: {why}", file=sys.stderr)
        else:
            names.append(name)
    try:
        figures, versions = measure(names, arguments.nodes, arguments.rounds, arguments.count)
    except (RaftnetError, OSError) as error:
        print(f"clientcost.py: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt:
        return 130
    print(as_json(figures, versions) if arguments.json else table(figures, versions))
    return 0


if __name__ == "__main__":
    sys.exit(main())
