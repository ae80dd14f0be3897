"""The loads of the comparison, and the programs that generate them."""

import json
import subprocess
from pathlib import Path
from typing import NamedTuple

from raftnet.errors import RaftnetError
from raftnet.wire.address import parse_address
from tools.benchmarks.comparison.peer import Cluster, Peer, find_program
from tools.benchmarks.loads.wrk import run_wrk

_FOLDER = Path(__file__).parent
Figures = dict[str, float]  # per_s; from the generator also p50_ms and p99_ms


class Row(NamedTuple):
    """One figure of a load, as a row of the report."""

    title: str
    figure: str = "per_s"

    @property
    def is_latency(self) -> bool:
        """Whether a lower figure is better."""
        return self.figure.endswith("_ms")


class Load(NamedTuple):
    """Clients that all connect to the leader. generator/main.c explains the numbers."""

    rows: tuple[Row, ...]
    producers: int
    consumers: int = 0
    in_flight: int = 1
    message_bytes: int = 100
    is_http: bool = False

    def suits(self, peer: Peer) -> bool:
        """Return whether the peer can take this load."""
        if self.is_http:
            return peer.has_http
        return peer.has_consumers or not self.consumers


LOADS = {
    "lone": Load(
        (
            Row("one enqueue at a time, p50 latency", "p50_ms"),
            Row("one enqueue at a time, p99 latency", "p99_ms"),
        ),
        producers=1,
    ),
    "clients": Load((Row("64 clients, one enqueue in flight each"),), producers=64),
    "consumers": Load(
        (Row("32 producers and 32 consumers, acknowledged messages"),), producers=32, consumers=32
    ),
    "pipelined": Load((Row("pipelined enqueues, 2,000 in flight"),), producers=8, in_flight=250),
    "large": Load((Row("4 clients, messages of 1 MB"),), producers=4, message_bytes=1_000_000),
    "http": Load((Row("32 HTTP clients, one enqueue in flight each"),), producers=32, is_http=True),
}


def build_generator(folder: str, checkout: str) -> Path:
    """Compile a checkout's load generator into the folder, and return its path. Raises
    RaftnetError."""
    program = Path(folder, "load")
    done = subprocess.run(
        [
            find_program("cc"),
            "-O2",
            "-Wall",
            "-o",
            program,
            *Path(checkout).glob("tools/**/generator/*.c"),  # its folder depends on the release
            "-lnghttp2",
            "-lz",
        ],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        errors = [line for line in done.stderr.splitlines() if "error" in line]
        raise RaftnetError(
            "cannot compile the load generator, which needs libnghttp2-dev and "
            f"zlib1g-dev: {errors[0] if errors else done.stderr.strip()}"
        )
    return program


def run_load(load: Load, peer: Peer, cluster: Cluster, generator: Path, seconds: int) -> Figures:
    """Measure a load after a warm-up of one second. Raises RaftnetError if any request fails."""
    if load.is_http:
        script = str(_FOLDER / "http.lua")
        run_wrk(cluster.http_url, script, load.producers, 1, [peer.protocol])
        report = run_wrk(cluster.http_url, script, load.producers, seconds, [peer.protocol])
        return {"per_s": report.per_s}
    _, port = parse_address(cluster.leader)
    numbers = port, load.producers, load.consumers, load.in_flight, load.message_bytes, seconds
    done = subprocess.run(
        [generator, peer.protocol, *map(str, numbers)], capture_output=True, text=True, check=False
    )
    if done.returncode != 0:
        raise RaftnetError(f"the load on {peer.name} failed: {' '.join(done.stderr.split())}")
    return dict(json.loads(done.stdout))
