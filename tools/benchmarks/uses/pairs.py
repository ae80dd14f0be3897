"""Runs a load on this checkout and on another one, or on etcd, in alternating pairs.

Both sides of a pair have their own cluster and process. They take turns row by row, so the two
times of a row are taken within moments of each other, and a change of the machine's speed affects
both. stopwatch.py describes the other end of the pipes.
"""

import contextlib
import json
import os
import statistics
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftnet.errors import RaftnetError
from tools.benchmarks.loads.benchcheckouts import Figures
from tools.benchmarks.uses.catalog import LOADS
from tools.processes import ROOT, own_environment

_FOLDER = Path(__file__).parent


@dataclass
class Row:
    """The figures of one row in each pair, for this checkout and for the other side."""

    own: list[Figures] = field(default_factory=list)
    other: list[Figures] = field(default_factory=list)

    def ratios(self, figure: str) -> list[float]:
        """Return this checkout's figure divided by the other side's, for each pair."""
        return ratios_of(self.own, self.other, figure)


def ratios_of(runs: list[Figures], bases: list[Figures], figure: str) -> list[float]:
    """Return the figure of each run, divided by that of its base."""
    return [run[figure] / base[figure] for run, base in zip(runs, bases, strict=True)]


def median_of(runs: list[Figures], figure: str) -> float:
    """Return the median of a figure."""
    return statistics.median(run[figure] for run in runs)


class _Probe:
    """A process that runs a load, and pauses before and after each row."""

    def __init__(self, process: subprocess.Popen[str], title: str) -> None:
        self._process = process
        self._title = title
        self.has_ended = False

    def wait(self) -> Any:
        """Wait for the next pause or the end, and return the report of a row that has ended."""
        assert self._process.stdout
        line = self._process.stdout.readline()
        if line:
            return json.loads(line)
        self.has_ended = True
        if self._process.wait() != 0:
            raise RaftnetError(f"{self._title} failed with the error above")
        return None

    def resume(self) -> None:
        """End the pause."""
        print(file=self._process.stdin, flush=True)


@contextlib.contextmanager
def _probe(load: str, scale: float, checkout: str, system: str) -> Iterator[_Probe]:
    environment = own_environment()
    environment["PYTHONPATH"] = os.pathsep.join((checkout, str(_FOLDER / "apps")))
    environment.pop("PYTHONDONTWRITEBYTECODE", None)  # an installed package has its bytecode
    with subprocess.Popen(
        [sys.executable, "-P", _FOLDER / "probe.py", load, str(scale), system],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
        env=environment,
        process_group=0,  # Ctrl-C must not interrupt its clean-up
    ) as process:
        try:
            yield _Probe(process, f"the load {load} of {checkout} on {system}")
        finally:
            process.terminate()


def measure(load: str, against: str, pairs: int, scale: float) -> dict[str, Row]:
    """Return the rows of a load by their names. Raises RaftnetError if a run fails."""
    other_side = (ROOT, "etcd") if LOADS[load].is_beside_etcd else (against, "raftnet")
    rows: dict[str, Row] = {}
    for number in range(pairs):
        with _probe(load, scale, ROOT, "raftnet") as own, _probe(load, scale, *other_side) as other:
            order = [other, own] if number % 2 else [own, other]
            for probe, name, figures in _take_turns(order):
                row = rows.setdefault(name, Row())
                runs = row.own if probe is own else row.other
                runs.append(figures)
    return rows


def _take_turns(probes: list[_Probe]) -> Iterator[tuple[_Probe, str, Figures]]:
    """Let the probes time each row one after the other. They prepare it at the same time."""
    while True:
        for probe in probes:
            probe.wait()
        if any(probe.has_ended for probe in probes):
            return
        for probe in probes:
            probe.resume()
            name, figures = probe.wait()
            yield probe, name, figures
        for probe in probes:
            probe.resume()
