"""The text format of Prometheus, version 0.0.4.

A label can hold any UTF-8. The bytes of a name that are not UTF-8 are written as \\xNN. So that no
two names give the same label, a name whose label contains \\x has its own backslashes doubled.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
GAUGE = "gauge"
COUNTER = "counter"
HISTOGRAM = "histogram"
Number = int | float


class Buckets(NamedTuple):
    """The value of a histogram. `counts` has, for each edge, the number of observations that were
    no larger. `total` is the sum of all observations, and `times` their number."""

    edges: Sequence[Number]
    counts: Sequence[int]
    total: Number
    times: int


Sample = tuple[str, Number | Buckets]  # the labels, formatted by pairs(), and the value


def label_of(name: bytes) -> str:
    """Return a name as the value of a label. Bytes that are not UTF-8 become \\xNN. If the result
    contains \\x, the name's own backslashes are doubled, so that no two names get one label."""
    text = name.decode("utf-8", "backslashreplace")
    if "\\x" not in text:
        return text
    return name.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")


def head(name: str, kind: str, text: str) -> str:
    """Return the HELP and TYPE lines that precede a metric's samples."""
    escaped = text.replace("\\", "\\\\").replace("\n", "\\n")
    return f"# HELP {name} {escaped}\n# TYPE {name} {kind}\n"


def pairs(**labels: str) -> str:
    """Format labels as `a="1",b="2"`, without the braces."""
    return ",".join([f'{label}="{_escaped(value)}"' for label, value in labels.items()])


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def lines(name: str, samples: Iterable[Sample]) -> Iterator[str]:
    """Yield the lines of a metric's samples: one for a number, and several for a histogram. A
    histogram's `times` is its number of observations."""
    for labels, value in samples:
        if isinstance(value, Buckets):
            edges = [f"{edge:g}" for edge in value.edges]
            for edge, count in zip((*edges, "+Inf"), (*value.counts, value.times), strict=True):
                yield f'{name}_bucket{{{labels},le="{edge}"}} {count}\n'
            yield f"{name}_sum{{{labels}}} {value.total}\n"
            yield f"{name}_count{{{labels}}} {value.times}\n"
        elif labels:
            yield f"{name}{{{labels}}} {value}\n"
        else:
            yield f"{name} {value}\n"
