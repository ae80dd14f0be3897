"""Runs of a load on this checkout and on another one, in alternating order, and their medians."""

import argparse
import os
import statistics
import sys
from collections.abc import Callable, Collection, Iterator

from tools.benchmarks.loads import benchload
from tools.processes import ROOT, LocalCluster, NodeProcess

Figures = dict[str, float]
_RATE_FIGURES = ("ops_per_s", "p50_ms", "p99_ms", "node_cpu_us_per_op", "errors", "empty")


class _Node(NodeProcess):
    """A node that runs the program of a given checkout."""

    def __init__(self, node: NodeProcess, checkout: str) -> None:
        super().__init__(node.address, node.arguments, node.log_path)
        self._program = os.path.join(checkout, "node.py")

    @property
    def command(self) -> list[str]:
        return [sys.executable, self._program, *self.arguments]


class _Cluster(LocalCluster):
    """A cluster whose nodes, including those added later, run the program of a given checkout."""

    def __init__(self, checkout: str, nodes: int) -> None:
        self._checkout = checkout
        super().__init__(nodes)

    def add(self, address: str, arguments: list[str]) -> NodeProcess:
        node = self.nodes[-1] = _Node(super().add(address, arguments), self._checkout)
        return node


def cluster_of(checkout: str, nodes: int) -> LocalCluster:
    """Return a new cluster of that checkout's nodes. It is not started yet."""
    return _Cluster(checkout, nodes)


def alternate(
    measure: Callable[[str, bool], Figures],
    arguments: argparse.Namespace,
    peers: Collection[str] = (),
    unreleased: Collection[str] = (),
) -> Iterator[dict]:
    """Measure each of `arguments.kinds` once per round, then yield a summary of each.

    `measure(kind, other)` performs one run, on the checkout `arguments.against` if `other` is true.
    The kinds in `peers` are other systems, which have no such run. Neither have the kinds in
    `unreleased`, because the other checkout may lack their feature.
    """
    runs: dict[str, dict[bool, list[Figures]]] = {
        kind: {False: [], True: []} for kind in arguments.kinds
    }
    for number in range(arguments.runs):
        for kind, found in runs.items():
            is_compared = arguments.against and kind not in peers and kind not in unreleased
            sides = [False, True] if is_compared else [False]
            for other in reversed(sides) if number % 2 else sides:
                found[other].append(measure(kind, other))
    for kind, found in runs.items():
        yield {
            "work": arguments.work,
            "kind": kind,
            "payload": arguments.payload,
            "nodes": 1 if kind in peers else arguments.local,
            **summarize(found[False], found[True]),
        }


def compare_rates(arguments: argparse.Namespace) -> Iterator[dict]:
    """Yield the medians of a workload of benchworks.py on both checkouts."""

    def run(_: str, other: bool) -> Figures:
        with cluster_of(checkout_of(arguments, other), arguments.local) as cluster:
            found = benchload.measure(
                cluster.start().endpoint,
                [node.pid for node in cluster.nodes if node.pid],
                arguments,
            )
        return {name: found[name] for name in _RATE_FIGURES}

    return alternate(run, argparse.Namespace(**vars(arguments) | {"kinds": [arguments.work]}))


def checkout_of(arguments: argparse.Namespace, other: bool) -> str:
    """Return the directory of the checkout that a run measures."""
    return os.path.abspath(arguments.against) if other else ROOT


def summarize(own: list[Figures], other: list[Figures]) -> dict:
    """Return the medians of this checkout's runs. If the other checkout has runs, add its medians
    and the ratios of this checkout's to them."""
    medians = _medians(own)
    summary: dict = {"runs": len(own), **medians}
    if other:
        against = summary["against"] = _medians(other)
        summary["ratios"] = {
            name: round(figure / against[name], 3)
            for name, figure in medians.items()
            if against.get(name)
        }
    return summary


def _medians(runs: list[Figures]) -> Figures:
    return {name: statistics.median_low(run[name] for run in runs) for name in runs[0]}
