"""The identity of this process, by which an object can tell that it was inherited through a fork.

A connection, a session, a lock and a lease belong to one process. Their owner stores
`this_process()`, and compares it before each use.

A process that is restored from an image has the identity of the original, so this module cannot
detect it. replacement.py protects sessions in that case.
"""

import os
import time

FORKED = (
    "this operation started before the fork and belongs to the parent process: start it "
    "again in this process"
)

Process = tuple[int, int]

_HALTED_SLEEP_S = 3600
_forks = 0


def this_process() -> Process:
    """Return a value that differs from the value in every ancestor of this process.

    The number of forks alone is not enough, because servers such as uWSGI fork without running
    Python's handlers. The process id alone is not enough, because an ancestor may have had it too.
    """
    return _forks, os.getpid()


def halt_if_forked(owner: Process) -> None:
    """Sleep for ever if the calling thread was copied from the process `owner` by a fork.

    A fork drops real threads, but copies the green threads of gevent and eventlet. So a background
    thread calls this before each round of its work. The copy sleeps instead of ending, because
    `threading` has forgotten it, and would print an error if it ended.
    """
    while owner != this_process():
        time.sleep(_HALTED_SLEEP_S)


def _count_fork() -> None:
    global _forks
    _forks += 1


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_count_fork)
