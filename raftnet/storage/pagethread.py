"""PageThread: the thread that writes, prefetches, verifies and frees pages."""

import queue
import signal
import threading
from collections.abc import Callable

_IDLE_S = 1.0


class PageThread:
    """A thread that calls functions in order. After each, it calls `tidy`, which frees unused pages
    and returns whether there may be more to free later. If so, `tidy` is also called once a second.
    An error in the thread is raised by every later `run` and `wait`."""

    def __init__(self, tidy: Callable[[], bool]) -> None:
        self._tidy = tidy
        self._tasks: queue.Queue[Callable[[], object] | None] = queue.Queue()  # None: stop
        self._error: Exception | None = None
        self._thread = threading.Thread(target=self._work, name="pages", daemon=True)
        # Python handles signals in the main thread, so the system must not deliver them to the new
        # one. Block them while it starts, because it inherits the mask.
        mask = signal.pthread_sigmask(signal.SIG_BLOCK, (signal.SIGINT, signal.SIGTERM))
        self._thread.start()
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)

    def run(self, work: Callable[[], object]) -> None:
        """Have the thread call `work` after all earlier work."""
        self.raise_error()
        self._tasks.put(work)

    def wait(self) -> None:
        """Return when all work is done."""
        self._tasks.join()
        self.raise_error()

    def raise_error(self) -> None:
        """Raise the first error of the thread, if there was one."""
        if self._error is not None:
            raise self._error

    def stop(self, timeout_s: float | None) -> bool:
        """Finish the work, and end the thread. Returns whether it ended in time."""
        self._tasks.put(None)
        self._thread.join(timeout_s)
        return not self._thread.is_alive()

    def _work(self) -> None:
        """Run the thread's loop until `stop`."""
        tasks = self._tasks
        needs_periodic_tidy = False
        while True:
            timeout_s = _IDLE_S if needs_periodic_tidy else None
            try:
                work = tasks.get(timeout=timeout_s)
            except queue.Empty:
                tasks.put(lambda: None)  # an empty task, so that `tidy` is called
                continue
            if work is None:
                return
            try:
                work()
                del work  # it may refer to pages, which would keep `tidy` from freeing them
                needs_periodic_tidy = self._tidy()
            except Exception as error:  # noqa: BLE001  # the next caller raises it
                self._error = self._error or error
            tasks.task_done()
