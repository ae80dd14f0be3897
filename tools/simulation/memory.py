"""SimulatedMemory: the memory use that the nodes of a cluster measure, drawn from its seed.

The use has nothing to do with the state. It jumps between levels around the limit while faults
occur, so that requests wait, are refused and are throttled, and is low afterwards.
"""

import random
from collections import Counter
from collections.abc import Callable

from raftnet.config import KIB, Config

_SHORT_PERCENT = 25  # of the seeds
_LEVELS = (30, 70, 86, 89, 89, 91, 97, 104, 115)  # percent of the limit
_AFTERWARDS = 10


class SimulatedMemory:
    """The memory of all nodes. `now_ms` and `has_faults` ask the cluster."""

    def __init__(
        self, seed: int, config: Config, now_ms: Callable[[], int], has_faults: Callable[[], bool]
    ) -> None:
        self._seed, self._now_ms, self._has_faults = seed, now_ms, has_faults
        chosen = random.Random(f"memory {seed}")  # the other draws stay as they are
        self.is_short = chosen.randrange(100) < _SHORT_PERCENT
        self._level_ms = chosen.choice((300, 2_000, 8_000))
        self._limit = chosen.choice((128, 200, 4_000)) * KIB  # a worker's first request fits
        self.counts: Counter[str] = Counter()  # refusals, and entries under the throttle
        if self.is_short:
            config.memory.limit_bytes = self._limit

    def used_bytes(self, address: str) -> int:
        """Return the use of one node, which may be a little below that of the others."""
        if not self._has_faults():
            return self._limit * _AFTERWARDS // 100
        moment = f"{self._seed} {self._now_ms() // self._level_ms}"
        percent = random.Random(moment).choice(_LEVELS) - random.Random(moment + address).random()
        return int(self._limit * percent / 100)
