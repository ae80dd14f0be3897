"""Reaps orphaned processes. Process 1 of a container inherits them, and must wait for each one, or
zombies fill the process table.

Rules: the code that started a process may want its exit status. So a worker's descendants are
reaped at once, and any other process only after nobody has waited for it for a while.
"""

import os
from collections.abc import Collection

from raftnet.client.core.clocks import clock

_PATIENCE_S = 10.0
_PEEK_FLAGS = getattr(os, "WEXITED", 0) | getattr(os, "WNOHANG", 0) | getattr(os, "WNOWAIT", 0)


class Orphans:
    """The orphans that this process inherits if it is process 1."""

    def __init__(self) -> None:
        self._is_init = os.getpid() == 1 and hasattr(os, "waitid")
        self._groups: set[int] = set()      # the process groups of all workers so far
        self._seen = 0                      # a zombie that others may wait for, and since when
        self._since = 0.0

    def reap(self, workers: Collection[int]) -> None:
        """Reap dead orphans. `workers` are the pids that the pool itself waits for."""
        if not self._is_init:
            return
        self._groups |= set(workers)
        try:
            while (dead := os.waitid(os.P_ALL, 0, _PEEK_FLAGS)) is not None:
                if dead.si_pid in workers or not self._is_orphan(dead.si_pid):
                    return
                os.waitpid(dead.si_pid, os.WNOHANG)
        except ChildProcessError:           # there is no child, or it was reaped meanwhile
            return

    def _is_orphan(self, pid: int) -> bool:
        if os.getpgid(pid) in self._groups - {pid}:
            return True
        if pid != self._seen:
            self._seen, self._since = pid, clock()
        return clock() - self._since > _PATIENCE_S
