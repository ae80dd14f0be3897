"""Reaps orphaned processes. Process 1 of a container inherits them, and must wait for each one, or
zombies fill the process table.

The code that started a process may want its exit status. So only a worker's descendants are reaped
at once. Any other zombie is reaped after nobody has waited for it for a while.
"""

import os
from collections.abc import Collection

from raftnet.client.core.clocks import clock

_PATIENCE_S = 10.0  # how long other code gets to wait for its own child
# Find a zombie without blocking, and without reaping it. Not every system has these flags.
_PEEK_FLAGS = getattr(os, "WEXITED", 0) | getattr(os, "WNOHANG", 0) | getattr(os, "WNOWAIT", 0)


class Orphans:
    """The orphans that this process inherits if it is process 1."""

    def __init__(self) -> None:
        self._is_init = os.getpid() == 1 and hasattr(os, "waitid")
        self._groups: set[int] = set()  # the process groups of all workers so far
        self._seen_pid = 0  # a zombie that other code may still wait for
        self._seen_since = 0.0

    def reap(self, workers: Collection[int]) -> None:
        """Reap dead orphans. `workers` are the pids that the pool itself waits for."""
        if not self._is_init:
            return
        self._groups |= set(workers)
        try:
            while (zombie := os.waitid(os.P_ALL, 0, _PEEK_FLAGS)) is not None:
                if zombie.si_pid in workers or not self._is_orphan(zombie.si_pid):
                    return  # waitid would only find the same zombie again
                os.waitpid(zombie.si_pid, os.WNOHANG)
        except ChildProcessError:  # there is no child, or it was reaped meanwhile
            return

    def _is_orphan(self, pid: int) -> bool:
        """Return whether a zombie is a worker's descendant, or has been left alone for long."""
        leaders = {os.getpgid(pid), os.getsid(pid)} - {pid}  # a worker itself leads both
        if leaders & self._groups:
            return True
        if pid != self._seen_pid:
            self._seen_pid = pid
            self._seen_since = clock()
        return clock() - self._seen_since > _PATIENCE_S
