"""The plot of each measurement, out of its rows."""

import statistics
from collections.abc import Iterable

from tools.benchmarks.experiments import chart
from tools.benchmarks.experiments.chart import Line, Panel
from tools.benchmarks.experiments.nodecounts import LOADS
from tools.benchmarks.experiments.plan import Row, size_text

LOAD_NAMES = {"alone": "1 client", "together": f"{LOADS['together']} clients"}


def names(rows: Iterable[Row], column: str) -> list:
    """The different values of a column, in the order in which they come."""
    return list(dict.fromkeys(row[column] for row in rows))


def median(rows: Iterable[Row], column: str) -> float:
    """Of the values that are there; 0 without any."""
    found = [row[column] for row in rows if row[column] is not None]
    return statistics.median(found) if found else 0.0


def having(rows: Iterable[Row], **wanted: object) -> list[Row]:
    """Those with these values."""
    return [row for row in rows if all(row[name] == value for name, value in wanted.items())]


def by_nodes(rows: list[Row]) -> str:
    """Writes a second, and latency, against the number of nodes."""
    systems, many = names(rows, "system"), having(rows, load="together")

    def lines(column: str, load: str, title: str, dashed: bool) -> list[Line]:
        found = []
        for look, system in enumerate(systems):
            its = having(rows, system=system, load=load)
            counts = sorted(names(its, "nodes"))
            name = title if len(systems) == 1 else f"{system}{title and ', '}{title}"
            found.append(
                Line(
                    name or system,
                    [(count, median(having(its, nodes=count), column)) for count in counts],
                    look,
                    dashed,
                )
            )
        return found

    counts = sorted(names(rows, "nodes"))
    x = chart.Axis("nodes", min(counts) - 0.3, max(counts) + 0.3, tuple(counts))

    def latency(load: str) -> Panel:
        drawn = lines("p50_ms", load, "median", False) + lines("p99_ms", load, "p99", True)
        values = [value for line in drawn for _, value in line.points]
        return Panel(f"Latency, {LOAD_NAMES[load]}", x, chart.logarithmic("ms", values), drawn)

    return chart.panels(
        "Write performance by number of nodes",
        ("Lines show the median of all rounds. Small marks show single rounds."),
        [
            Panel(
                f"Throughput, {LOAD_NAMES['together']}",
                x,
                chart.linear("writes per second", [row["per_s"] for row in many]),
                lines("per_s", "together", "", False),
                [(row["nodes"], row["per_s"], systems.index(row["system"])) for row in many],
            ),
            *(latency(load) for load in ("together", "alone") if having(rows, load=load)),
        ],
    )


def time_line(rows: list[Row], events: list[Row], system: str, title: str) -> str:
    """Rate and latency while nodes come and go."""
    rows, events = having(rows, system=system), having(events, system=system)
    x = chart.linear("seconds", [row["at_s"] for row in rows])
    notes = [(event["at_s"], event["event"]) for event in events]
    answered = [row for row in rows if row["per_s"]]
    return chart.panels(
        f"{title}: {system}",
        "; ".join(f"{at_s:.1f} s: {text}" for at_s, text in notes),
        [
            Panel(
                "Throughput",
                x,
                chart.linear("writes per second", [row["per_s"] for row in rows]),
                [Line("writes", [(row["at_s"], row["per_s"]) for row in rows], 0, marks=False)],
                notes=notes,
            ),
            Panel(
                "Latency",
                x,
                chart.logarithmic(
                    "ms", [row[name] for row in answered for name in ("p50_ms", "p99_ms")]
                ),
                [
                    Line(
                        "median", [(row["at_s"], row["p50_ms"]) for row in answered], 0, marks=False
                    ),
                    Line("p99", [(row["at_s"], row["p99_ms"]) for row in answered], 1, True, False),
                ],
            ),
        ],
    )


def by_amount(rows: list[Row], system: str) -> str:
    """Time against the number of items, a line for each size."""
    rows = having(rows, system=system)
    x = chart.logarithmic("items", names(rows, "items"))
    y = chart.logarithmic(
        "ms", [row[name] for row in rows for name in ("acknowledged_ms", "everywhere_ms")]
    )

    def lines(column: str) -> list[Line]:
        found = []
        for look, size in enumerate(names(rows, "size")):
            its = having(rows, size=size)
            found.append(
                Line(
                    f"{size_text(size)} each",
                    [
                        (items, median(having(its, items=items), column))
                        for items in sorted(names(its, "items"))
                    ],
                    look,
                )
            )
        return found

    return chart.panels(
        f"Write time by amount of data: {system}",
        "Each point is the median of its runs.",
        [
            Panel("Until all writes are acknowledged", x, y, lines("acknowledged_ms")),
            Panel("Until every node has the data", x, y, lines("everywhere_ms")),
        ],
    )


MOMENTS = {
    "elected_ms": "new leader elected",
    "answered_ms": "longest time without a write",
    "back_ms": "restarted node caught up",
}


def after_kills(rows: list[Row]) -> str:
    """Every kill as a mark."""
    systems = names(rows, "system")
    found = []
    for look, (column, text) in enumerate(MOMENTS.items()):
        for system in systems:
            values = [row[column] for row in having(rows, system=system) if row[column] is not None]
            if values:
                name = text if len(systems) == 1 else f"{system}: {text}"
                found.append(chart.Row(name, values, look, statistics.median(values)))
    axis = chart.logarithmic("ms", [value for row in found for value in row.values])
    return chart.rows(
        "After kill -9 of the leader",
        "Each mark is one kill. The line shows the median.",
        axis,
        found,
    )
