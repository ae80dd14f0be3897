"""The threads and processes that a stopped job may have left running."""

import os
import threading

from raftnet.client.workers import reporting
from raftnet.client.workers.sessions import session_members
from raftnet.client.workers.worker.isolation import flush_output

EXECUTOR = "asyncio"        # the prefix of the default executor's thread names


def has_new_threads(earlier: list[threading.Thread]) -> bool:
    """Return whether a thread has been started that may belong to a job."""
    return any(not thread.name.startswith((EXECUTOR, reporting.THREAD))
               for thread in set(threading.enumerate()).difference(earlier))


def has_processes() -> bool:
    """Return whether this process has descendants, or cannot tell."""
    return session_members(os.getpid()) != {os.getpid()}


def end_all() -> None:
    """Exit, to end the threads and processes of a cancelled job. The pool kills the processes, and
    only then removes the job's message."""
    flush_output()
    os._exit(0)
