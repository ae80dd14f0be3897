"""Times the rows of a load, each when pairs.py gives this process its turn.

The process prints one line of JSON whenever it pauses, and continues when it reads a line. It
pauses before a row, with `null`, and after it, with the row's name and figures.
"""

import contextlib
import json
import os
import sys
import time
from collections.abc import Iterator, Sequence

from tools.benchmarks.loads.benchusage import descendants, total_cpu_s
from tools.processes import wait_until

WAIT_S = 600.0  # only a guard against hanging
_IDLE_S = 0.02
_IDLE_CPU_S = 0.004  # that idle servers use in that time, at most


@contextlib.contextmanager
def timed(row: str, count: int, nodes: Sequence[int]) -> Iterator[dict[str, float]]:
    """Time a block that handles `count` items. The block may add figures to the yielded dict.

    `nodes` has the servers' process ids. The figure `cpu_s` covers this process and all its
    descendants. CPU times include the work that continues after the block, such as snapshots.
    """
    figures: dict[str, float] = {}
    _settle(nodes)
    _pause(None)
    nodes_before_s = total_cpu_s(nodes)
    cpu_before_s = total_cpu_s([os.getpid()])
    began = time.perf_counter()
    yield figures
    figures["wall_s"] = (time.perf_counter() - began) / count
    _settle(nodes)
    figures["cpu_s"] = (total_cpu_s([os.getpid()]) - cpu_before_s) / count
    figures["nodes_cpu_s"] = (total_cpu_s(nodes) - nodes_before_s) / count
    _pause([row, figures])


def _settle(nodes: Sequence[int]) -> None:
    """Wait until no node writes a snapshot, and all programs of the load are idle."""

    def others_cpu_s() -> float:
        return total_cpu_s([os.getpid()]) - time.process_time()

    def is_idle() -> bool:
        before_s = others_cpu_s()
        time.sleep(_IDLE_S)
        return others_cpu_s() - before_s < _IDLE_CPU_S and not any(map(descendants, nodes))

    wait_until(is_idle, WAIT_S, "the cluster is idle")


def _pause(report: object) -> None:
    print(json.dumps(report), flush=True)
    if not sys.stdin.readline():
        sys.exit(1)  # the comparison has ended early
