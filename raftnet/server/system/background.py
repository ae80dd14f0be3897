"""BackgroundThread: runs tasks that would block the main loop, one after the other.

Python runs one thread at a time, and switches between them every SWITCH_INTERVAL_S (server.py). So
the loop reads and answers as if it were alone, and only the task takes longer.
"""

import queue
import signal
import threading
from collections.abc import Callable

from raftnet.node.ports import Task


class BackgroundThread:
    """Implements `Background` of node/ports.py. Its thread starts with the first task.

    `wake` is called after each task, so that the event loop notices that the task is done.
    """

    def __init__(self, wake: Callable[[], None]) -> None:
        self._wake = wake
        self._tasks: queue.SimpleQueue[tuple[Callable[[], object], Task] | None] = (
            queue.SimpleQueue()
        )
        self._is_started = False

    def run(self, work: Callable[[], object]) -> Task:
        """Queue `work` after all earlier tasks, and return a Task that shows when it is done."""
        if not self._is_started:
            self._is_started = True
            # Python handles signals in the main thread, so the system must not deliver them to the
            # new one, which inherits this mask.
            mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
            threading.Thread(target=self._work, name="background", daemon=True).start()
            signal.pthread_sigmask(signal.SIG_SETMASK, mask)
        task = Task()
        self._tasks.put((work, task))
        return task

    def close(self) -> None:
        """Let the thread end after the queued tasks. This does not wait for it."""
        self._tasks.put(None)

    def _work(self) -> None:
        """Run the tasks in order, until `close` queues None."""
        while (item := self._tasks.get()) is not None:
            work, task = item
            try:
                work()
            except BaseException as error:  # noqa: BLE001  # the loop raises it
                task.error = error
            task.done = True
            del item, work, task  # they may keep large objects alive
            self._wake()
