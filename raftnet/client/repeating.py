"""Something that is done again and again in the background, such as extending leases."""

import queue
import threading
from collections.abc import Callable


class Repeating:
    """Calls `work` every `every_s` seconds, in a thread of its own, until `end`. The thread never
    keeps the program from ending, and a fork does not copy it."""

    def __init__(self, work: Callable[[], None], every_s: float, name: str) -> None:
        self._work = work
        self._every_s = every_s
        self._over: queue.SimpleQueue[None] = queue.SimpleQueue()
        threading.Thread(target=self._run, name=name, daemon=True).start()

    def end(self) -> None:
        """It begins nothing more; what is under way goes on. Also from a signal handler."""
        self._over.put(None)

    def _run(self) -> None:
        while True:
            try:
                self._over.get(timeout=self._every_s)
            except queue.Empty:
                self._work()
            else:
                return
