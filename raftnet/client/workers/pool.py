"""WorkerPool: processes that call a function for each message of a queue, until a signal."""

import contextlib
import multiprocessing
import queue
import signal
from typing import TYPE_CHECKING

from raftnet.client.blocking.stopping import END_S, Stop
from raftnet.client.consumer import Consumer
from raftnet.client.core.clocks import clock
from raftnet.client.core.logs import tell
from raftnet.client.values.times import FORMS, Time, to_seconds
from raftnet.client.workers.functions import Function, pack
from raftnet.client.workers.minder import READY, Ending, WorkerThread
from raftnet.client.workers.orphans import Orphans
from raftnet.client.workers.process import WorkerDiedError, WorkerProcess
from raftnet.client.workers.signals import Signals
from raftnet.errors import MalformedError, RaftnetError

if TYPE_CHECKING:
    from raftnet.client.queue import Queue

PROCESSES_MAX = 1_000
_TICK_S = 1.0
_STOPPED = "stopped"        # an event, like READY
_GUARD = ("worker processes import the main program, so it must be a file and its startup code "
          'must be under `if __name__ == "__main__":`')


class WorkerPool:
    """What Queue.work runs, and says. `run` returns when the end was asked for, by a signal or by
    `stop`, which any thread may call. `signal`: the number of the first one, 0 for none."""

    def __init__(self, messages: "Queue", function: Function | str, processes: int = 4,
                 lease_s: Time = 30.0, prefetch: int = 1, grace_s: Time = 8.0) -> None:
        if not isinstance(processes, int) or not 1 <= processes <= PROCESSES_MAX:
            raise MalformedError(f"processes must be an integer from 1 to {PROCESSES_MAX}, not "
                                 f"{processes!r}")
        grace_s = to_seconds(grace_s, "grace_s")
        if not grace_s >= 0:
            raise MalformedError(f"grace_s must be {FORMS}, not {grace_s!r}")
        self.signal = 0
        self._queue = messages
        self._packed = pack(function)
        self._grace_s = grace_s
        self._stop = Stop()
        self._hurry = False             # a second signal
        self._events: queue.SimpleQueue[BaseException | str | None] = queue.SimpleQueue()
        self._ready = 0                 # processes that have started
        self._running = 1               # worker threads
        self._error: BaseException | None = None        # the first that ended a worker thread
        self._orphans = Orphans()

        def consumer(ending: Ending) -> Consumer:
            return Consumer(messages._client, messages._name, lease_s, prefetch, None, None,
                            self._stop, ending)
        self._workers = [WorkerThread(self._start_process, consumer, self._stop, self._events.put)
                         for _ in range(processes)]

    def stop(self) -> None:
        """Begin no message any more. Also from a signal handler."""
        self._stop.ask()
        self._events.put(_STOPPED)

    def run(self) -> None:
        """Until the end; once. Raises RaftnetError if no node answers at first, if a worker process
        cannot load the function, and if the cluster refuses the token."""
        if getattr(multiprocessing.current_process(), "_inheriting", False):
            raise RaftnetError(f"a worker process called work() itself: {_GUARD}")
        self._queue.size()              # fail before starting any process
        _start_tracker()
        with Signals(self._on_signal):
            # Start one first, so that a problem with the function is reported once.
            self._workers[0].thread.start()
            try:
                self._supervise()
            except BaseException:       # raised by the program's own signal handler
                self.stop()
                self._supervise()
                raise
        if isinstance(self._error, WorkerDiedError):
            raise RaftnetError(f"{self._error} during startup (see stderr for the cause); {_GUARD}")
        if self._error is not None:
            raise self._error
        tell(f"stopped; jobs completed: {sum(worker.done for worker in self._workers)}")

    def _on_signal(self, number: int) -> None:
        self._hurry = self.signal != 0
        self.signal = self.signal or number
        self.stop()

    def _start_process(self) -> WorkerProcess:
        client = self._queue._client
        timeout_s = None if client._nodes.timeouts.follows else client.timeout_s
        return WorkerProcess(self._packed, client.endpoint.at(client.known_nodes), timeout_s)

    def _supervise(self) -> None:
        """Wait until all worker threads have ended, or the grace period is over."""
        end = 0.0                       # when running jobs are cut off
        while self._running:
            with contextlib.suppress(queue.Empty):
                self._take(self._events.get(
                    timeout=min(_TICK_S, max(end - clock(), 0.0)) if end else _TICK_S))
            self._orphans.reap([worker.process.pid for worker in self._workers if worker.process])
            if not self._stop.asked:
                continue
            if not end:
                end = clock() + self._grace_s
                if self._error is None:
                    tell(f"stopping; running jobs have {self._grace_s:g} s to finish")
            if self._hurry or clock() >= end:
                self._cut_off()
                break
        last = clock() + END_S
        for worker in self._workers:
            if worker.thread.is_alive():
                worker.thread.join(max(last - clock(), 0.0))

    def _take(self, event: BaseException | str | None) -> None:
        if event == READY:
            self._ready += 1
            if self._ready == 1 and not self._stop.asked:
                self._running = len(self._workers)
                for worker in self._workers[1:]:
                    worker.thread.start()
            if self._ready == len(self._workers):
                noun = "worker" if self._ready == 1 else "workers"
                tell(f"started {self._ready} {noun} on {self._queue.name}")
        elif event != _STOPPED:
            self._running -= 1
            if isinstance(event, BaseException):
                self._error = self._error or event
                self._stop.ask()

    def _cut_off(self) -> None:
        for worker in self._workers:
            worker.cut_off = "the pool stopped before the job finished"
            if worker.process is not None and worker.thread.is_alive():
                worker.process.kill()


def _start_tracker() -> None:
    """Start the resource tracker of multiprocessing now. Started from a worker thread, it would
    change that thread's signal mask."""
    if hasattr(signal, "pthread_sigmask"):
        from multiprocessing import resource_tracker
        resource_tracker.ensure_running()
