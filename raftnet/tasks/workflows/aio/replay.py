"""Replay: decides the order in which blocked calls get their turns when a job runs again.

A *call* is a step or wait, and its *turn* is the permission to continue. The parallel asyncio tasks
of a run, its *branches*, could reach their calls in a different order in each run. Two rules make a
later run take the same paths as the earlier runs:

1. Calls that have ended before get their turns in the order in which they first ended.
2. New steps and waits begin only when the run has reached all calls of the earlier runs.

Otherwise a branch could overtake the failure that once cancelled it, or be cancelled before it has
entered its `try` block.

The order comes from the stored `time` entries, which internals/stored-formats.md describes. This
module uses these terms:

rank
    The position of a call's `time` entry. A call that ended earlier has a lower rank.
known call
    A call that has ended in an earlier run: a stored step, a step that failed, or a finished wait.
new call
    Any other call. That includes a wait that has begun in an earlier run but has not ended.
missing call
    A call of an earlier run that this run has not reached yet.
dropped wait
    An unfinished wait for which the job was not suspended. Another branch may have cancelled it.
"""

import heapq
import itertools
import math
from collections import deque
from typing import NamedTuple

from raftnet.client.values.storedsteps import Entries
from raftnet.tasks.workflows.runstate import TIME

_STEP = "step "  # the prefix of a step's key
_RANK_WITHOUT_TIME = -1  # workers of 0.1.0 store steps without `time` entries


class _KnownCall[Call](NamedTuple):
    """An item of a heap. Items sort by rank, and then by the order in which they were added."""

    rank: int
    number: int
    key: str
    call: Call


class Replay[Call]:
    """Holds blocked calls until it is their turn.

    `reached` has the keys of the calls that this run has made. The run keeps adding to it.
    """

    def __init__(self, entries: Entries, reached: set[str]) -> None:
        self._reached = reached

        # What the earlier runs have done.
        self._stored_steps = {key for key in entries if key.startswith(_STEP)}
        self._ranks = dict.fromkeys(self._stored_steps, _RANK_WITHOUT_TIME)  # of known calls
        self._missing: deque[tuple[int, str]] = deque()  # (rank, key), lowest rank first
        self._dropped_waits: set[str] = set()
        self._read_times(entries)

        # The calls that are being held.
        self._known_steps: list[_KnownCall[Call]] = []  # a heap
        self._known_waits: list[_KnownCall[Call]] = []  # a heap
        self._new_calls: list[tuple[str, Call]] = []  # (key, call)
        self._numbers = itertools.count()
        self._orders_steps = True  # false once new steps have been released early

    def _read_times(self, entries: Entries) -> None:
        """Find the ranks, the missing calls and the dropped waits in the `time` entries."""
        names = [name for name in entries if name.startswith(TIME)]
        for rank, name in enumerate(names):
            key = name.removeprefix(TIME)
            times = entries[name]  # [start, seconds], and the key of an enclosing step if any
            has_ended = times[1] is not None
            if has_ended:
                self._ranks[key] = rank
            else:
                self._dropped_waits.add(key)
            # A stored step does not run again, so the calls inside it may never be reached, and
            # must not count as missing.
            is_outside_steps = len(times) == 2
            if is_outside_steps:
                self._missing.append((rank, key))
        # The entry "waits" lists the waits for which the job was suspended. Those are not dropped.
        self._dropped_waits.difference_update(entries.get("waits", ()))

    @property
    def is_holding(self) -> bool:
        """Whether any call is waiting for its turn."""
        return bool(self._known_steps or self._known_waits or self._new_calls)

    @property
    def is_over(self) -> bool:
        """Whether the run has caught up with the earlier runs, or no longer orders its steps. A
        step may then continue without waiting for its turn."""
        if not self._orders_steps:
            return True
        if self._known_steps or self._known_waits:
            return False
        return self._first_missing_rank() == math.inf

    def add(self, key: str, call: Call) -> None:
        """Hold a call until one of the `take` methods returns it."""
        if key not in self._ranks:
            self._new_calls.append((key, call))
            return
        known = _KnownCall(self._ranks[key], next(self._numbers), key, call)
        if key.startswith(_STEP):
            heapq.heappush(self._known_steps, known)
        else:
            heapq.heappush(self._known_waits, known)

    def take_next(self) -> list[Call]:
        """Remove and return the calls whose turn it is. The list may be empty.

        A known wait is held while a call with a lower rank is missing. A known step is never held
        for a missing call, because the step may be under a timeout.
        """
        missing_rank = self._first_missing_rank()
        if self._known_waits:
            step_rank = self._known_steps[0].rank if self._known_steps else math.inf
            if self._known_waits[0].rank < min(missing_rank, step_rank):
                return [heapq.heappop(self._known_waits).call]
        if self._known_steps:
            return self._take_known_steps()
        if missing_rank != math.inf:  # new calls wait until no call is missing
            return []

        # Keep holding the dropped waits, so that the branch that has cancelled them in an earlier
        # run can do so again first.
        dropped = self._dropped_waits
        calls = [call for key, call in self._new_calls if key not in dropped]
        self._new_calls = [(key, call) for key, call in self._new_calls if key in dropped]
        return calls

    def _take_known_steps(self) -> list[Call]:
        """Remove and return the known step with the lowest rank. If that step failed in an earlier
        run, add the steps that failed directly after it, so that they begin together again."""
        first = heapq.heappop(self._known_steps)
        calls = [first.call]
        if first.key in self._stored_steps:
            return calls
        while self._known_steps:
            following = self._known_steps[0]
            has_next_rank = following.rank == first.rank + len(calls)
            if not has_next_rank or following.key in self._stored_steps:
                break
            calls.append(heapq.heappop(self._known_steps).call)
        return calls

    def take_new_steps_early(self) -> list[Call]:
        """Remove and return the new steps, although it is not their turn. If there are any, later
        steps do not wait for their turns either."""
        steps = [call for key, call in self._new_calls if key.startswith(_STEP)]
        if steps:
            self._new_calls = [
                (key, call) for key, call in self._new_calls if not key.startswith(_STEP)
            ]
            self._orders_steps = False
        return steps

    def skip_missing(self, *, everything: bool) -> None:
        """Stop expecting the missing calls that hold up the next known wait. A deploy may have
        removed them from the task.

        With `everything`, or if no known wait is being held, stop expecting all missing calls, and
        stop holding the dropped waits.
        """
        if everything or not self._known_waits:
            self._missing.clear()
            self._dropped_waits.clear()
            return
        while self._first_missing_rank() < self._known_waits[0].rank:
            self._missing.popleft()

    def _first_missing_rank(self) -> float:
        """Return the lowest rank of a missing call, or infinity if no call is missing."""
        while self._missing:
            rank, key = self._missing[0]
            if key not in self._reached:
                return rank
            self._missing.popleft()
        return math.inf
