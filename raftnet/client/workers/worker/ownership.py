"""Finds out which job has started an asyncio task, a thread or a process, if jobs share a worker.
"""

import asyncio
import contextvars
import functools
import sys
import threading
import weakref
from concurrent.futures import Future
from typing import Any

from raftnet.client.workers.worker import helpers

_PROCESS_EVENTS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}


class Job:
    """The tasks, executor calls, threads and processes that one job has started."""

    whole_call: Future[Any] | None = None       # if the job itself runs in a thread

    def __init__(self, delivery: int) -> None:
        self.delivery = delivery
        self.futures: set[asyncio.Future[Any] | Future[Any]] = set()
        self.has_processes = False

    def add(self, future: "asyncio.Future[Any] | Future[Any]") -> None:
        self.futures.add(future)
        future.add_done_callback(self.futures.discard)

    def is_active(self) -> bool:
        """Return whether any of them may still be running."""
        return (bool(self.futures) or self._has_threads()
                or self.has_processes and helpers.has_processes())

    def _has_threads(self) -> bool:
        return any(_owners.get(thread) is self and not _is_idle_in_executor(thread)
                   for thread in threading.enumerate())


current = contextvars.ContextVar[Job | None]("raftnet job", default=None)
_owners = weakref.WeakKeyDictionary[threading.Thread, Job]()


def start_tracking() -> None:
    """Note the threads and processes that jobs start from now on. Threads need a wrapper, because
    Python 3.11 has no audit event for them."""
    start = threading.Thread.start

    @functools.wraps(start)
    def note_and_start(thread: threading.Thread) -> None:
        job = _calling_job()
        if job is not None and not thread.name.startswith(helpers.EXECUTOR):
            _owners[thread] = job
        start(thread)

    threading.Thread.start = note_and_start     # type: ignore[assignment,method-assign]
    sys.addaudithook(_note_process)


def _note_process(event: str, _: object) -> None:
    if event in _PROCESS_EVENTS and (job := _calling_job()) is not None:
        job.has_processes = True


def _calling_job() -> Job | None:
    if (job := current.get()) is not None:
        return job
    # threading.current_thread() would register a thread that `threading` has not started.
    for thread in threading.enumerate():
        if thread.ident == threading.get_ident():
            return _owners.get(thread)
    return None


def _is_idle_in_executor(thread: threading.Thread) -> bool:
    """A shared ThreadPoolExecutor, such as Django's, keeps the threads that a job has started."""
    frame = sys._current_frames().get(thread.ident or 0)
    if frame is None or frame.f_globals.get("__name__") != "concurrent.futures.thread":
        return False
    waiting_calls = frame.f_locals.get("work_queue")
    return (waiting_calls is not None and waiting_calls.empty()
            and "work_item" not in frame.f_locals)
