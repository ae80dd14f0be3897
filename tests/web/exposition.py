"""A strict reader of Prometheus' text format, version 0.0.4."""

import re
from dataclasses import dataclass, field

_NAME = r"[a-zA-Z_:][a-zA-Z0-9_:]*"
_SAMPLE = re.compile(rf"({_NAME})(?:\{{(.*)\}})? (-?[0-9.e+-]+)")
_LABEL = re.compile(r'([a-zA-Z_][a-zA-Z0-9_]*)="((?:[^"\\\n]|\\[\\n"])*)"(,|$)')
_ENDS = {"counter": ("",), "gauge": ("",), "histogram": ("_bucket", "_sum", "_count")}
Labels = tuple[tuple[str, str], ...]


@dataclass
class Family:
    """A metric. `samples`: by the end of the name and the labels."""

    kind: str
    text: str
    samples: dict[tuple[str, Labels], float] = field(default_factory=dict)

    def value(self, end: str = "", **labels: str) -> float:
        """Of the one sample with these labels, and perhaps others."""
        found = [
            value
            for (its_end, its), value in self.samples.items()
            if its_end == end and labels.items() <= dict(its).items()
        ]
        assert len(found) == 1, (labels, found)
        return found[0]


def read(text: str) -> dict[str, Family]:
    """All metrics by name. Raises AssertionError for whatever the format does not allow."""
    assert text.endswith("\n")
    found: dict[str, Family] = {}
    name = family = None
    for line in text.removesuffix("\n").split("\n"):
        if line.startswith("# HELP "):
            name, help_text = line.removeprefix("# HELP ").split(" ", 1)
            assert name not in found, f"{name} comes twice"
            assert not re.search(r"\\[^\\n]", help_text), line
            family = None
        elif line.startswith("# TYPE "):
            typed, kind = line.removeprefix("# TYPE ").split(" ")
            assert typed == name and family is None, line
            assert (kind == "counter") == name.endswith("_total"), line
            family = found[name] = Family(kind, help_text)
        else:
            sample = _SAMPLE.fullmatch(line)
            assert sample and family, line
            end = sample[1].removeprefix(name)
            assert sample[1].startswith(name) and end in _ENDS[family.kind], line
            key = end, _labels(sample[2] or "")
            assert key not in family.samples, f"twice: {line}"
            family.samples[key] = float(sample[3])
    for each in found.values():
        if each.kind == "histogram":
            _check(each)
    return found


def _labels(text: str) -> Labels:
    found, end = [], 0
    while end < len(text):
        label = _LABEL.match(text, end)
        assert label, text[end:]
        found.append(
            (
                label[1],
                re.sub(r"\\(.)", lambda escape: "\n" if escape[1] == "n" else escape[1], label[2]),
            )
        )
        end = label.end()
    assert len(dict(found)) == len(found), text
    return tuple(found)


def _check(histogram: Family) -> None:
    """Its buckets are cumulative, and the last one has all."""
    buckets: dict[Labels, list[tuple[float, float]]] = {}
    for (end, labels), value in histogram.samples.items():
        if end == "_bucket":
            others = tuple(label for label in labels if label[0] != "le")
            buckets.setdefault(others, []).append((float(dict(labels)["le"]), value))
    for labels, counts in buckets.items():
        assert counts == sorted(counts) and [c for _, c in counts] == sorted(c for _, c in counts)
        assert counts[-1] == (float("inf"), histogram.samples["_count", labels])
        assert ("_sum", labels) in histogram.samples
