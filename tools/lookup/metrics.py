"""The table of Prometheus metrics."""

from raftnet.web.metrics.table import METRICS, Metric
from tools.lookup import markdown


def part(_name: str, _previous: str) -> str:
    """Return a table with a row for each metric."""
    return markdown.table(("name", "type", "labels", "description"), map(_row, METRICS))


def _row(metric: Metric) -> tuple[str, str, str, str]:
    labels = []
    for label, values in metric.labels.items():
        if values:
            labels.append(f"{label} ({', '.join(values)})")
        else:
            labels.append(label)
    return f"`{metric.name}`", metric.kind, ", ".join(labels), metric.text.removesuffix(".")
