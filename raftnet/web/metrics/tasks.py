"""The samples of the metrics about tasks. A restarted pool has a new label, so no counter falls.

A *record* has the statistics that one worker pool publishes for one queue. A *sample* is a pair of
formatted labels and a value.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import accumulate

from raftnet.client.values.checks import to_bytes
from raftnet.web.metrics.format import Buckets, Sample, label_of, pairs
from raftnet.workers.activity.figures.poolfigures import EDGES_S, Record

_SHOWN_EDGES = slice(20, 161, 10)  # two edges for each power of ten, from 1 ms to 10,000 s


def _labels(record: Record, task: str) -> str:
    return pairs(
        queue=label_of(to_bytes(record.queue)),
        task=task,
        pool=f"{record.pool.name}/{record.pool.id}",
    )


def attempts(record: Record) -> Iterator[Sample]:
    """Yield a pool's number of ended attempts, for each task and outcome."""
    for task, figures in record.tasks.items():
        for outcome, count in figures.outcomes.items():
            yield f"{_labels(record, task)},{pairs(outcome=outcome)}", count


def durations(record: Record) -> Iterator[Sample]:
    """Yield a pool's histogram of the durations of attempts, for each task. A pool counts in 201
    buckets, which end at EDGES_S. Prometheus gets cumulative counts, at only some of those
    edges."""
    for task, figures in record.tasks.items():
        counts = (figures.durations.get(bucket, 0) for bucket in range(len(EDGES_S)))
        cumulative = list(accumulate(counts))
        buckets = Buckets(
            EDGES_S[_SHOWN_EDGES], cumulative[_SHOWN_EDGES], figures.total_s, times=cumulative[-1]
        )
        yield _labels(record, task), buckets


def running(record: Record) -> Iterator[Sample]:
    """Yield a pool's number of running jobs, for each task."""
    counts = Counter(job.task for job in record.pool.running)
    for task in sorted({*record.tasks, *counts}):
        yield _labels(record, task), counts[task]
