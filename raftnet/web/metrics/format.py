"""The text format of Prometheus, version 0.0.4.

Rules: a label holds any UTF-8. Bytes of a name that are none are written as \\xNN. So that no two
names give the same label, one that has such a text in it gets its backslashes doubled.
"""

from collections.abc import Iterable, Iterator, Sequence
from typing import NamedTuple

CONTENT_TYPE = "text/plain; version=0.0.4; charset=utf-8"
GAUGE, COUNTER, HISTOGRAM = "gauge", "counter", "histogram"
Number = int | float


class Buckets(NamedTuple):
    """A value of a histogram. `counts`: how many took no longer than each edge."""

    edges: Sequence[Number]
    counts: Sequence[int]
    total: Number
    times: int


Sample = tuple[str, Number | Buckets]  # labels as pairs() has them, and the value


def label_of(name: bytes) -> str:
    """A name as the value of a label."""
    text = name.decode("utf-8", "backslashreplace")
    if "\\x" not in text:
        return text
    return name.replace(b"\\", b"\\\\").decode("utf-8", "backslashreplace")


def head(name: str, kind: str, text: str) -> str:
    """The two lines before the samples."""
    escaped = text.replace("\\", "\\\\").replace("\n", "\\n")
    return f"# HELP {name} {escaped}\n# TYPE {name} {kind}\n"


def pairs(**labels: str) -> str:
    """Labels with their values."""
    return ",".join([f'{label}="{_escaped(value)}"' for label, value in labels.items()])


def _escaped(value: str) -> str:
    return value.replace("\\", "\\\\").replace('"', '\\"').replace("\n", "\\n")


def lines(name: str, samples: Iterable[Sample]) -> Iterator[str]:
    """One for each number."""
    for labels, value in samples:
        if isinstance(value, Buckets):
            edges = [f"{edge:g}" for edge in value.edges]
            for edge, count in zip((*edges, "+Inf"), (*value.counts, value.times), strict=True):
                yield f'{name}_bucket{{{labels},le="{edge}"}} {count}\n'
            yield f"{name}_sum{{{labels}}} {value.total}\n"
            yield f"{name}_count{{{labels}}} {value.times}\n"
        else:
            yield f"{name}{{{labels}}} {value}\n" if labels else f"{name} {value}\n"
