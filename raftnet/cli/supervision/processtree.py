"""ProcessTree: finds and signals a command and all processes that it started.

The command has no process group of its own, so that the terminal, pipelines and job control work as
they do without `raftnet lock`. Its descendants are found in the process table instead.
"""

import contextlib
import ctypes
import os
import subprocess
import sys

IS_LINUX = sys.platform == "linux"
SET_PDEATHSIG, SET_CHILD_SUBREAPER = 1, 36


def prctl(option: int, value: int) -> None:
    """Set an option of this process. Does nothing except on Linux."""
    if IS_LINUX:
        ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


class ProcessTree:
    """The descendants of a command. On Linux the caller must be a subreaper, so that it adopts the
    orphans. Other systems lose track of a process whose parent ends before `members` has seen it.
    """

    def __init__(self, pid: int) -> None:
        self._seen = [pid]

    def members(self) -> list[int]:
        """Return the ids of the processes that exist now, parents before their children."""
        parents = _parents_from_proc() if IS_LINUX else _parents_from_ps()
        found = dict.fromkeys([os.getpid()] if IS_LINUX else filter(parents.get, self._seen))
        while children := [pid for pid in parents if parents[pid] in found and pid not in found]:
            found |= dict.fromkeys(children)
        self._seen = [pid for pid in found if pid != os.getpid()]
        return self._seen

    def send(self, *signals: int) -> None:
        """Send signals to all members. Parents come first, or a shell would start its next command
        when the current one ends."""
        for pid in self.members():
            for number in signals:
                with contextlib.suppress(OSError):  # it has ended, or belongs to another user
                    os.kill(pid, number)


def _parents_from_proc() -> dict[int, int]:
    found = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as file:
            found[int(pid)] = int(file.read().rpartition(b")")[2].split()[1])
    return found


def _parents_from_ps() -> dict[int, int]:
    numbers = subprocess.check_output(["/bin/ps", "-A", "-o", "pid=", "-o", "ppid="]).split()
    return dict(zip(map(int, numbers[::2]), map(int, numbers[1::2]), strict=True))
