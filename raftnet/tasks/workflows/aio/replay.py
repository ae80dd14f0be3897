"""Replay: the order in which the calls of parallel branches continue when a job runs again.

Stored outcomes are returned in the order in which they first occurred. New steps and waits begin
only when the run has reached all calls of the earlier runs. Otherwise a branch could overtake the
failure that once cancelled it, or be cancelled before it has entered its `try` block.
"""

import heapq
import itertools
import math
from collections import deque
from typing import Generic, TypeVar

from raftnet.client.values.storedsteps import Entries
from raftnet.tasks.workflows.runstate import TIME

Caller = TypeVar("Caller")


class Replay(Generic[Caller]):
    """The calls that wait for their turn. `reached` grows with the keys that the run has used."""

    def __init__(self, entries: Entries, reached: set[str]) -> None:
        times = [(name.removeprefix(TIME), entry) for name, entry in entries.items()
                 if name.startswith(TIME)]
        self._stored = {name for name in entries if name.startswith("step ")}
        self._ranks = dict.fromkeys(self._stored, -1) | {       # version 0.1.0 stores no times
            key: rank for rank, (key, entry) in enumerate(times) if entry[1] is not None}
        self._missing = deque((rank, key) for rank, (key, entry) in enumerate(times)
                              if len(entry) == 2)       # a stored step hides the calls inside it
        # These waits may have been cancelled, so the branch that did that must get there first.
        self._dropped = {key for key, entry in times if entry[1] is None}.difference(
            entries.get("waits", ()))
        self._reached = reached
        self._steps: list[tuple[int, int, str, Caller]] = []        # heaps, by rank
        self._waits: list[tuple[int, int, str, Caller]] = []
        self._new: list[tuple[str, Caller]] = []
        self._orders_steps = True
        self._numbers = itertools.count()

    @property
    def is_holding(self) -> bool:
        return bool(self._steps or self._waits or self._new)

    @property
    def is_over(self) -> bool:
        """Whether a step need not wait for its turn."""
        return not (self._orders_steps and (
            self._steps or self._waits or self._first_missing() < math.inf))

    def add(self, key: str, caller: Caller) -> None:
        if key in self._ranks:
            heapq.heappush(self._steps if key.startswith("step ") else self._waits,
                           (self._ranks[key], next(self._numbers), key, caller))
        else:
            self._new.append((key, caller))

    def take(self) -> list[Caller]:
        """Return the calls that may continue now. A known step is never held back for a branch that
        is behind, because it may be under a timeout."""
        steps, waits, missing = self._steps, self._waits, self._first_missing()
        if waits and waits[0][0] < min(missing, steps[0][0] if steps else math.inf):
            return [heapq.heappop(waits)[-1]]
        found = []
        if steps:
            rank, _, key, caller = heapq.heappop(steps)
            found.append(caller)
            while steps and steps[0][0] == rank + len(found) and self._stored.isdisjoint(
                    (key, steps[0][2])):        # steps that failed together begin together
                found.append(heapq.heappop(steps)[-1])
        elif missing == math.inf:
            found = [caller for key, caller in self._new if key not in self._dropped]
            self._new = [each for each in self._new if each[0] in self._dropped]
        return found

    def free_steps(self) -> list[Caller]:
        """Return the new steps that are held back. If there are any, hold no further ones."""
        if found := [caller for key, caller in self._new if key.startswith("step ")]:
            self._new = [each for each in self._new if not each[0].startswith("step ")]
            self._orders_steps = False
        return found

    def skip(self, everything: bool) -> None:
        """Stop expecting the calls that hold up the next one, as after a deploy, or all calls."""
        rank = math.inf if everything or not self._waits else self._waits[0][0]
        while self._first_missing() < rank:
            self._missing.popleft()
        if rank == math.inf:
            self._dropped.clear()

    def _first_missing(self) -> float:
        while self._missing and self._missing[0][1] in self._reached:
            self._missing.popleft()
        return self._missing[0][0] if self._missing else math.inf
