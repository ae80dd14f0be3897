"""Finds out which job has started an asyncio task, a thread or a process.

Jobs that run on the event loop may share their worker process. When one of them is stopped, the
worker must wait for the work that this job *owns*, and not for the work of its neighbours.
"""

import asyncio
import contextvars
import functools
import sys
import threading
import weakref
from concurrent.futures import Future, ProcessPoolExecutor
from multiprocessing.process import BaseProcess
from typing import Any

from raftnet.workers.worker import helpers

# The audit events that announce the start of a process.
_PROCESS_EVENTS = {"subprocess.Popen", "os.fork", "os.forkpty", "os.posix_spawn", "os.system"}


class Job:
    """The tasks, executor calls, threads and processes that one job has started."""

    # The executor call that runs the job itself, if the job is a plain function in a thread.
    whole_call: Future[Any] | None = None

    def __init__(self, delivery: int) -> None:
        self.delivery = delivery
        self.futures: set[asyncio.Future[Any] | Future[Any]] = set()  # unfinished tasks and calls
        self.has_started_process = False

    def add(self, future: asyncio.Future[Any] | Future[Any]) -> None:
        """Count a task or an executor call as this job's until it is done."""
        self.futures.add(future)
        future.add_done_callback(self.futures.discard)

    def has_running_helpers(self) -> bool:
        """Return whether anything that the job has started may still be running."""
        if self.futures or self._has_busy_threads():
            return True
        if not self.has_started_process:
            return False
        children = {child for child, job in _process_owners.copy().items() if job is self}
        return helpers.may_have_processes(children)

    def _has_busy_threads(self) -> bool:
        """Return whether one of this job's threads is alive, and is not idle in an executor."""
        for thread in threading.enumerate():
            if _thread_owners.get(thread) is self and not _is_idle_in_executor(thread):
                return True
        return False


# The job that runs in this context. Tasks and `asyncio.to_thread` inherit it, but new threads
# may not.
current = contextvars.ContextVar[Job | None]("raftnet job", default=None)
_thread_owners = weakref.WeakKeyDictionary[threading.Thread, Job]()
_process_owners = weakref.WeakKeyDictionary[BaseProcess, Job]()


def start_tracking() -> None:
    """From now on, record the threads and processes that jobs start.

    Most processes are seen by an audit hook. Threads need a wrapper, because their audit event
    comes before the thread exists.
    """
    original_start = threading.Thread.start

    @functools.wraps(original_start)
    def note_and_start(thread: threading.Thread) -> None:
        job = _calling_job()
        # All jobs share the default executor's threads, so its calls are tracked instead.
        if job is not None and not thread.name.startswith(helpers.EXECUTOR):
            _thread_owners[thread] = job
        original_start(thread)

    threading.Thread.start = note_and_start  # type: ignore[assignment,method-assign]
    sys.addaudithook(_note_process)
    _track_multiprocessing()


def _track_multiprocessing() -> None:
    """Record each job's children, because a fork server starts them without an audit event. Also
    record its calls in a ProcessPoolExecutor, whose processes an earlier job may have started."""
    original_start = BaseProcess.start
    original_submit: Any = ProcessPoolExecutor.submit

    @functools.wraps(original_start)
    def note_and_start(process: BaseProcess) -> None:
        job = _calling_job()
        if job is not None:
            job.has_started_process = True
            _process_owners[process] = job
        original_start(process)

    @functools.wraps(original_submit)
    def submit_and_note(*arguments: Any, **options: Any) -> Future[Any]:
        future = original_submit(*arguments, **options)
        job = _calling_job()
        if job is not None:
            job.add(future)
        return future

    BaseProcess.start = note_and_start  # type: ignore[assignment,method-assign]
    ProcessPoolExecutor.submit = submit_and_note  # type: ignore[method-assign]


def _note_process(event: str, _: object) -> None:
    """The audit hook: if the event is the start of a process, note that in the calling job."""
    if event not in _PROCESS_EVENTS:
        return
    job = _calling_job()
    if job is not None:
        job.has_started_process = True


def _calling_job() -> Job | None:
    """Return the job of the current context, or else the owner of the current thread."""
    job = current.get()
    if job is not None:
        return job
    # threading.current_thread() would register a thread that `threading` has not started.
    for thread in threading.enumerate():
        if thread.ident == threading.get_ident():
            return _thread_owners.get(thread)
    return None


def _is_idle_in_executor(thread: threading.Thread) -> bool:
    """Return whether the thread belongs to a ThreadPoolExecutor, and is waiting for a call.

    A shared executor, such as Django's, keeps the threads that a job has started, so waiting for
    their end would take forever. The executor has no public way to tell whether a thread is idle,
    so this reads the local variables of its `_worker` function.
    """
    frame = sys._current_frames().get(thread.ident or 0)
    if frame is None or frame.f_globals.get("__name__") != "concurrent.futures.thread":
        return False
    waiting_calls = frame.f_locals.get("work_queue")
    if waiting_calls is None or not waiting_calls.empty():
        return False
    return "work_item" not in frame.f_locals  # `_worker` deletes it after each call
