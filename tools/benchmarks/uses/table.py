"""The rows of wide.py as a table for the terminal."""

import statistics

from tools.benchmarks.uses.pairs import Row, median_of

HEAD = (
    f"{'per item, in microseconds':44}{'time':>12}{'other':>12}{'ratio':>7}{'quartiles':>12}"
    f"{'CPU':>12}{'other':>12}{'ratio':>7}{'nodes':>7}"
)


def line_of(name: str, row: Row) -> str:
    """Return the medians of a row's times, of its CPU times, and of the pairs' ratios."""
    cells = [
        f"{name:44}",
        _comparison(row, "wall_s"),
        f"{_quartiles(row.ratios('wall_s')):>12}",
        _comparison(row, "cpu_s"),
        f"{statistics.median(row.ratios('nodes_cpu_s')):7.2f}",
    ]
    if "longest_wait_s" in row.own[0]:
        cells.append(f"\n{_lock_details(row)}")
    return "".join(cells)


def _comparison(row: Row, figure: str) -> str:
    own_us = median_of(row.own, figure) * 1e6
    other_us = median_of(row.other, figure) * 1e6
    return f"{own_us:12,.1f}{other_us:12,.1f}{statistics.median(row.ratios(figure)):7.2f}"


def _quartiles(ratios: list[float]) -> str:
    if len(ratios) == 1:
        return "-"
    low, _, high = statistics.quantiles(ratios, method="inclusive")
    return f"{low:.2f}-{high:.2f}"


def _lock_details(row: Row) -> str:
    own, other = (
        f"{1 / median_of(runs, 'wall_s'):,.0f} turns/s, "
        f"median wait {median_of(runs, 'median_wait_s') * 1e3:,.1f} ms, "
        f"longest {median_of(runs, 'longest_wait_s') * 1e3:,.1f} ms"
        for runs in (row.own, row.other)
    )
    return f"    {own}; other: {other}"
