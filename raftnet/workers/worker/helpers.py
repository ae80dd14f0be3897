"""Detects and ends *helpers*: the threads and processes that a stopped job has left running."""

import os
import threading
from collections.abc import Container
from typing import NoReturn

from raftnet.workers.job import reporting
from raftnet.workers.sessions import outside_families, session_members
from raftnet.workers.worker import multiprocess
from raftnet.workers.worker.isolation import flush_output

EXECUTOR = "asyncio"  # the prefix of the default executor's thread names


def has_new_threads(earlier_threads: list[threading.Thread]) -> bool:
    """Return whether a thread is running that is neither in `earlier_threads` nor the worker's own.

    The worker's own threads are those of the default executor, and those that store progress.
    """
    new_threads = set(threading.enumerate()).difference(earlier_threads)
    worker_prefixes = (EXECUTOR, reporting.THREAD)
    return any(not thread.name.startswith(worker_prefixes) for thread in new_threads)


def has_processes() -> bool:
    """Return whether this worker's session has other processes. Always True except on Linux."""
    pid = os.getpid()
    return session_members(pid) != {pid}


def may_have_processes(own_children: Container[object]) -> bool:
    """Return whether a job that shares this worker may have a process. Always True except on Linux.

    `own_children` are the job's Process objects of `multiprocessing`. Only the other such children,
    their descendants and the fork server are known not to be the job's.
    """
    pid = os.getpid()
    others = multiprocess.child_pids(excluded=own_children)
    suspects = outside_families(session_members(pid), ancestors=others)
    return suspects - {multiprocess.fork_server_pid()} != {pid}


def end_all() -> NoReturn:
    """Exit this process at once, to end the helpers of a cancelled job.

    The threads end with the process. The pool kills the remaining processes, and only then removes
    the job's message.
    """
    flush_output()
    os._exit(0)
