"""Orphans: processes whose parents have ended. Process 1 of a container gets them, and must wait
for each, or the dead ones fill the table of processes.

Rules: whoever started a process wants its exit status. So what a worker has started is taken at
once, and any other one only when nobody has asked for it in a while.
"""

import os
from collections.abc import Collection

from raftnet.client.core.clocks import clock

_PATIENCE_S = 10.0
_PEEK_FLAGS = getattr(os, "WEXITED", 0) | getattr(os, "WNOHANG", 0) | getattr(os, "WNOWAIT", 0)


class Orphans:
    """Of this process, if it is number 1."""

    def __init__(self) -> None:
        self._is_init = os.getpid() == 1 and hasattr(os, "waitid")
        self._groups: set[int] = set()      # of all workers so far
        self._seen = 0                      # somebody's, and since when it waits
        self._since = 0.0

    def reap(self, workers: Collection[int]) -> None:
        """Take the dead ones. `workers`: who waits for those is known."""
        if not self._is_init:
            return
        self._groups |= set(workers)
        try:
            while (dead := os.waitid(os.P_ALL, 0, _PEEK_FLAGS)) is not None:
                if dead.si_pid in workers or not self._is_orphan(dead.si_pid):
                    return
                os.waitpid(dead.si_pid, os.WNOHANG)
        except ChildProcessError:           # there is none, or somebody was faster
            return

    def _is_orphan(self, pid: int) -> bool:
        if os.getpgid(pid) in self._groups - {pid}:
            return True
        if pid != self._seen:
            self._seen, self._since = pid, clock()
        return clock() - self._since > _PATIENCE_S
