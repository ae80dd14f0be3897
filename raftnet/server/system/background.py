"""BackgroundThread: does beside the loop what would hold it up, one task after the other.

Python lets one thread run at a time and changes between them every SWITCH_INTERVAL_S (server.py).
So the loop hears and answers others as if it were alone, and only the task takes longer.
"""

import queue
import signal
import threading
from collections.abc import Callable

from raftnet.node.ports import Task


class BackgroundThread:
    """Starts its thread with the first task. `wake` is called after each: a turn has to follow."""

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._tasks: queue.SimpleQueue[tuple[Callable[[], object], Task] | None] = (
            queue.SimpleQueue()
        )
        self._is_started = False

    def run(self, work: Callable[[], object]) -> Task:
        """Do this after all that was given before."""
        if not self._is_started:
            self._is_started = True
            # Python hears signals in the main thread: the system must not wake this one for them.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
            threading.Thread(target=self._work, name="background", daemon=True).start()
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        task = Task()
        self._tasks.put((work, task))
        return task

    def close(self) -> None:
        """End behind the task that is under way; nobody waits for that."""
        self._tasks.put(None)

    def _work(self) -> None:
        while (given := self._tasks.get()) is not None:
            work, task = given
            try:
                work()
            except BaseException as error:  # noqa: BLE001  # the loop raises it
                task.error = error
            task.done = True
            del given, work, task  # what they hold may be large
            self._wake()
