"""How much is measured, and what the measurements share."""

import random
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from typing import Any

from tools.benchmarks.experiments.system import System

KIB, MIB, GIB = 1 << 10, 1 << 20, 1 << 30
NODES_LEFT = 3  # when the experiment `removing` ends
Row = dict[str, Any]  # one result: names and plain values, as JSON has them


def size_text(size: float) -> str:
    """10 B, 1 KiB, 1.5 GiB."""
    for unit, name in ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
        if size >= unit:
            return f"{size / unit:.3g} {name}"
    return f"{size:g} B"


@dataclass(frozen=True)
class Plan:
    """Times in seconds. `scaled` makes less of it."""

    name: str
    consistency_nodes: int
    faults: int
    node_counts: tuple[int, ...]
    rounds: int  # of each number of nodes, and of each small amount of data
    measured_s: float  # of each kind of load in a round
    changing_nodes: int  # at most, while nodes come and go
    step_s: float  # between two changes
    items: tuple[int, ...]
    sizes: tuple[int, ...]  # bytes of an item
    bytes_max: int  # of all items together
    once_s: float  # an amount that takes longer is measured once
    longest_s: float  # one that would take longer is left out
    kills: int

    def scaled(self, share: float) -> Plan:
        """With that share of the runs and times, and never less than one."""

        def less(count: int, least: int = 1) -> int:
            return max(least, round(count * share))

        bytes_max = less(self.bytes_max)
        return replace(
            self,
            name=f"{self.name}, share {share:g}",
            faults=less(self.faults),
            rounds=less(self.rounds),
            measured_s=self.measured_s * max(share, 0.2),
            changing_nodes=less(self.changing_nodes, NODES_LEFT + 1),
            step_s=self.step_s * max(share, 0.2),
            bytes_max=bytes_max,
            kills=less(self.kills, 2),
            items=tuple(count for count in self.items if count <= less(self.items[-1], 10)),
            sizes=tuple(size for size in self.sizes if size <= bytes_max // 10),
        )


FULL = Plan(
    "full",
    consistency_nodes=5,
    faults=12,
    node_counts=(1, 3, 4, 5, 7),
    rounds=5,
    measured_s=1.5,
    changing_nodes=7,
    step_s=4.0,
    items=(10, 100, 1_000, 10_000, 100_000, 1_000_000),
    sizes=(10, 100, KIB, 10 * KIB, 100 * KIB, MIB),
    bytes_max=GIB,
    once_s=3.0,
    longest_s=60.0,
    kills=30,
)
QUICK = Plan(
    "quick",
    consistency_nodes=3,
    faults=4,
    node_counts=(1, 3, 4, 5, 7),
    rounds=3,
    measured_s=0.7,
    changing_nodes=5,
    step_s=1.5,
    items=(10, 100, 1_000, 10_000, 100_000),
    sizes=(10, KIB, 100 * KIB, MIB),
    bytes_max=64 * MIB,
    once_s=0.5,
    longest_s=10.0,
    kills=10,
)


@dataclass
class Experiment:
    """What a measurement is given. What it finds is added to `rows` at once, so that there is a
    report also of one that is cut short."""

    plan: Plan
    systems: list[System]
    random: random.Random
    tell: Callable[[str], None]  # of its progress
    rows: dict[str, list[Row]] = field(default_factory=dict)
    left_out: list[str] = field(default_factory=list)

    def add(self, table: str, **row: Any) -> None:
        """One more result."""
        self.rows.setdefault(table, []).append(row)

    def leave_out(self, text: str) -> None:
        """Something is not measured; the report says why."""
        if text not in self.left_out:
            self.left_out.append(text)

    def in_turn(self, number: int) -> list[System]:
        """All systems, each time another one first: what else the machine does harms all alike."""
        start = number % len(self.systems)
        return self.systems[start:] + self.systems[:start]
