"""The result of the comparison as Markdown tables, which speed.md shows."""

import statistics
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field

from tools.benchmarks.comparison.loads import LOADS, Figures, Row
from tools.benchmarks.comparison.peer import Peer


@dataclass
class Results:
    """The runs of one peer."""

    peer: Peer
    version: str = ""
    runs: dict[str, list[Figures]] = field(default_factory=dict)  # by the name of the load


def report_lines(results: list[Results]) -> Iterator[str]:
    """Yield a table of the medians, with each row's best in bold, and a table of the systems. If
    several systems ran, a table of the first one's ratios to the others follows."""
    results = [each for each in results if each.runs]
    rows = [
        (name, row)
        for name, load in LOADS.items()
        if any(name in each.runs for each in results)
        for row in load.rows
    ]
    yield from _table(
        ["load", *(each.peer.name for each in results)],
        [[row.title, *_cells(name, row, results)] for name, row in rows],
    )
    yield ""
    yield from _table(
        ["system", "an enqueue is", "synced before the reply"],
        [
            [f"{each.peer.name} {each.version}", each.peer.writes, each.peer.syncs]
            for each in results
        ],
    )
    first, *others = results
    if others:
        yield ""
        yield from _table(
            [f"{first.peer.name} divided by", *(each.peer.name for each in others)],
            [
                [row.title, *(_ratio(name, row, first, each) for each in others)]
                for name, row in rows
            ],
        )


def _ratio(load: str, row: Row, first: Results, other: Results) -> str:
    """Return the median of the rounds' ratios."""
    if load not in first.runs or load not in other.runs:
        return "-"
    pairs = zip(first.runs[load], other.runs[load], strict=True)
    ratio = statistics.median(own[row.figure] / theirs[row.figure] for own, theirs in pairs)
    return f"{ratio:.2f}"


def _cells(load: str, row: Row, results: list[Results]) -> Iterator[str]:
    medians = {
        each.peer.name: statistics.median(run[row.figure] for run in each.runs[load])
        for each in results
        if load in each.runs
    }
    best = min(medians.values()) if row.is_latency else max(medians.values())
    for each in results:
        median = medians.get(each.peer.name)
        if median is None:
            yield "-"
            continue
        text = f"{median:.2f} ms" if row.is_latency else f"{float(f'{median:.3g}'):,.0f}/s"
        yield f"**{text}**" if median == best else text


def _table(head: list[str], rows: Iterable[list[str]]) -> Iterator[str]:
    yield f"| {' | '.join(head)} |"
    yield f"|{'---|' * len(head)}"
    for cells in rows:
        yield f"| {' | '.join(cells)} |"
