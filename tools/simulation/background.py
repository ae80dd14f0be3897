"""SimulatedBackground: work beside the loop of a simulated node takes a while.

Rules: chance of its own, so that the other draws of a seed stay. The work is done at once or at its
end: whoever looked into it in between would see something else each time.
"""

import random
from collections.abc import Callable

from raftnet.errors import StorageError
from raftnet.node.ports import Task
from tools.simulation.events import Scheduler

_MS_MAX = 300


class SimulatedBackground:
    """That of one life of a node. `later(delay_ms, event)` lets something happen in that life;
    `turn_soon()` is called after each task."""

    def __init__(
        self,
        seed: str,
        scheduler: Scheduler,
        later: Callable[[int, Callable], None],
        turn_soon: Callable[[], None],
    ) -> None:
        self._chosen = random.Random(f"background {seed}")
        self._scheduler = scheduler
        self._later = later
        self._turn_soon = turn_soon
        self._free_ms = 0  # when all that was given is done
        self._deferred = 0  # tasks whose work is not done yet, which later work must follow

    def run(self, work: Callable[[], object]) -> Task:
        """Do this after all that was given before."""
        task, now_ms = Task(), self._scheduler.now_ms
        self._free_ms = max(now_ms, self._free_ms) + self._chosen.randint(0, _MS_MAX)
        at_once = self._chosen.random() < 0.5 and not self._deferred
        self._deferred += not at_once

        def attempt() -> None:
            try:
                work()
            except StorageError as error:  # a page could not be read; the loop raises it
                task.error = error

        if at_once:
            attempt()

        def end() -> None:
            if not at_once:
                self._deferred -= 1
                attempt()
            task.done = True
            self._turn_soon()

        self._later(self._free_ms - now_ms, end)
        return task
