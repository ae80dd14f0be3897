"""Figures of what was acknowledged: rate, and latency in the middle and at the slow end."""

from itertools import pairwise

from tools.benchmarks.experiments.load import Ack
from tools.benchmarks.loads.benchload import percentile


def of_window(acks: list[Ack], begin_s: float, end_s: float) -> dict[str, float]:
    """What came in that time."""
    found = [(ack.latency_s, ack.writes) for ack in acks if begin_s <= ack.at_s < end_s]
    return {
        "per_s": round(sum(writes for _, writes in found) / (end_s - begin_s)),
        "p50_ms": percentile(found, 0.5),
        "p99_ms": percentile(found, 0.99),
    }


def longest_gap_s(acks: list[Ack], begin_s: float, end_s: float) -> float:
    """The longest time without an acknowledgement between these moments."""
    moments = [begin_s, *(ack.at_s for ack in acks if begin_s < ack.at_s < end_s), end_s]
    return max(after - before for before, after in pairwise(moments))
