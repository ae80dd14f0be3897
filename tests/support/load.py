"""The base class of threads that keep a cluster busy while a test injects faults."""

import threading


class LoadThread(threading.Thread):
    """A thread that runs `work` and keeps its exception in `error`, which the test must check.

    Threads can share one `stop` event. An exception sets that event, so the other threads stop
    too, and a test that waits on the event wakes up.
    """

    def __init__(self, name: str, stop: threading.Event | None = None):
        super().__init__(name=name)
        self.error: BaseException | None = None
        self._stop_event = stop or threading.Event()

    def work(self) -> None:
        """Call the cluster until `_stop_event` is set."""
        raise NotImplementedError

    def run(self) -> None:
        try:
            self.work()
        except BaseException as error:  # noqa: BLE001  # the test reports it
            self.error = error
            self._stop_event.set()

    def end(self) -> None:
        """Set the stop event and wait until the thread has ended."""
        self._stop_event.set()
        self.join()
