"""The secured runs of bench.py, and their comparison with plain ones.

Every run has a fresh cluster. A round has one run of each kind, and ratios are taken within a
round, because the machine's speed drifts.
"""

import argparse
import os
import statistics
import tempfile
from collections.abc import Iterator

from raftnet.client import Client, Endpoint, Role
from raftnet.client.core.endpoint import endpoint_of
from raftnet.errors import RaftnetError
from raftnet.security.generating import create_secret
from tools.benchmarks.loads.benchdelay import CLIENTS, OUTSTANDING
from tools.benchmarks.loads.benchload import measure
from tools.processes import LocalCluster

PREFIX = "bench"  # of every queue and key in benchworks.py
# The number of clients, and the outstanding requests of each.
LOADS = {"1 client": (1, 1), "64 clients": (64, 1), "pipelined": (CLIENTS, OUTSTANDING)}
_KINDS = ("plain", "root", "token")
_RATIOS = {"ops_per_s": "rate_ratio", "leader_cpu_us_per_op": "leader_cpu_ratio"}
_FIGURES = ("ops_per_s", "p50_ms", "leader_cpu_us_per_op", "load_cpu_us_per_op")


def check_rights(endpoint: Endpoint) -> None:
    """Raise RaftnetError if the endpoint's token may not write the benchmark's queues and keys."""
    if not endpoint.credentials:
        return
    with Client(endpoint) as client:
        grant = client.rights()
    if grant.role < Role.WRITE or not PREFIX.encode().startswith(grant.prefix):
        raise RaftnetError(
            f"this token may not write names that start with {PREFIX!r}: use the "
            f"URL from `raftnet token create NAME --prefix {PREFIX}`"
        )


def measure_local(arguments: argparse.Namespace, secret: str | None, with_token: bool) -> dict:
    """Return the figures of one run on a fresh cluster."""
    with LocalCluster(arguments.local, secret=secret) as cluster:
        endpoint = cluster.start().endpoint
        if with_token:
            with Client(endpoint) as client:
                url = client.create_token("bench", prefix=PREFIX)
            endpoint = endpoint_of(url).at(endpoint.servers)
        return measure(endpoint, [node.pid for node in cluster.nodes if node.pid], arguments)


def compare(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the medians of each load. Without `arguments.secret`, a temporary one is made."""
    with tempfile.TemporaryDirectory() as folder:
        secret = arguments.secret or os.path.join(folder, "secret")
        if not arguments.secret:
            create_secret(secret)
        for name, (clients, outstanding) in LOADS.items():
            load = argparse.Namespace(
                **vars(arguments) | {"clients": clients, "outstanding": outstanding}
            )
            rounds = [
                {
                    kind: measure_local(load, None if kind == "plain" else secret, kind == "token")
                    for kind in _KINDS
                }
                for _ in range(arguments.runs)
            ]
            yield {"load": name} | summarize(rounds)


def summarize(rounds: list[dict[str, dict]]) -> dict:
    """Return the median figures of each kind of run, and the median ratios of secured to plain."""
    runs = [run for each in rounds for run in each.values()]
    if not all(run["ops_per_s"] for run in runs):
        raise RaftnetError("a run completed no operations: increase --seconds")
    summary: dict = {"runs": len(rounds), "errors": sum(run["errors"] for run in runs)}
    for kind in _KINDS:
        summary[kind] = {
            name: statistics.median_low(each[kind][name] for each in rounds) for name in _FIGURES
        }
        if kind != "plain":
            for name, ratio in _RATIOS.items():
                summary[kind][ratio] = round(
                    statistics.median(each[kind][name] / each["plain"][name] for each in rounds), 3
                )
    return summary
