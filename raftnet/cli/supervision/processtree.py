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
# Options of prctl(2).
SET_PDEATHSIG = 1  # the signal that this process gets when its parent dies
SET_CHILD_SUBREAPER = 36  # whether this process adopts its orphaned descendants


def prctl(option: int, value: int) -> None:
    """Set an option of this process with Linux's prctl(2). Do nothing on other systems."""
    if IS_LINUX:
        ctypes.CDLL(None).prctl(option, *map(ctypes.c_ulong, (value, 0, 0, 0)))


class ProcessTree:
    """A command and its descendants.

    On Linux the calling process must be a subreaper, which adopts orphans. So the tree is simply
    all descendants of the calling process. Other systems have no subreapers, so there each search
    starts from the processes that the previous one has seen (`_seen`). They lose track of a process
    whose parent ends before `members` has seen it.
    """

    def __init__(self, pid: int) -> None:
        self._seen = [pid]

    def members(self) -> list[int]:
        """Return the ids of the processes that exist now, parents before their children."""
        if IS_LINUX:
            parents = _parents_from_proc()
            roots = [os.getpid()]
        else:
            parents = _parents_from_ps()
            roots = [pid for pid in self._seen if parents.get(pid)]  # those that still exist
        tree = dict.fromkeys(roots)  # an ordered set, which grows by one generation at a time
        while True:
            children = [pid for pid in parents if parents[pid] in tree and pid not in tree]
            if not children:
                break
            tree |= dict.fromkeys(children)
        self._seen = [pid for pid in tree if pid != os.getpid()]
        return self._seen

    def send(self, *signals: int) -> None:
        """Send the signals to each process of the tree.

        Parents come first. Otherwise a shell would see its child end, and start its next command.
        """
        for pid in self.members():
            for number in signals:
                # The process may have ended, or belong to another user.
                with contextlib.suppress(OSError):
                    os.kill(pid, number)


def _parents_from_proc() -> dict[int, int]:
    """Return the parent's id for the id of each process, from Linux's /proc."""
    parents = {}
    for pid in filter(str.isdigit, os.listdir("/proc")):
        with contextlib.suppress(OSError, IndexError), open(f"/proc/{pid}/stat", "rb") as file:
            # The format is "PID (NAME) STATE PARENT ...", and NAME may contain any character.
            _, _, after_name = file.read().rpartition(b")")
            parents[int(pid)] = int(after_name.split()[1])
    return parents


def _parents_from_ps() -> dict[int, int]:
    """Return the parent's id for the id of each process, from the output of `ps`."""
    numbers = subprocess.check_output(["/bin/ps", "-A", "-o", "pid=", "-o", "ppid="]).split()
    pids = map(int, numbers[::2])
    parent_pids = map(int, numbers[1::2])
    return dict(zip(pids, parent_pids, strict=True))
