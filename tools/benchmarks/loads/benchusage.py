"""The CPU time, writes, memory and disk space of processes, as Linux reports them in /proc.

CPU time and written bytes include child processes, such as those that write a node's snapshots.
"""

import contextlib
import os
import stat
import time
from collections.abc import Callable, Iterable
from pathlib import Path

MIB = 1 << 20
_BLOCK_BYTES = 512  # the unit of st_blocks
_BEFORE_EXEC_S = 0.01  # more CPU time than a child uses before it loads another program


def _read(pid: int, name: str) -> str:
    """Return the text of a file in /proc, or "" if the process has ended."""
    try:
        return Path(f"/proc/{pid}/{name}").read_text(errors="replace")
    except OSError:
        return ""


def _list(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError:
        return []


def descendants(pid: int) -> list[int]:
    """Return the ids of a process's children, of their children, and so on."""
    children = [
        int(child)
        for task in _list(f"/proc/{pid}/task")
        for child in _read(pid, f"task/{task}/children").split()
    ]
    return [each for child in children for each in (child, *descendants(child))]


def _figure(pid: int, name: str, key: str) -> int:
    """Return the number after `key:` in a file in /proc, or 0 if the process has ended."""
    return next(
        (
            int(line.split()[1])
            for line in _read(pid, name).splitlines()
            if line.startswith(f"{key}:")
        ),
        0,
    )


def _total(used: Callable[[int], float], pids: Iterable[int]) -> float:
    """Add up a figure over these processes and their descendants. A reaped child's figure moves to
    its parent, so the sum is repeated if a child comes or goes meanwhile."""

    def family() -> list[int]:
        return [each for top in tops for each in (top, *descendants(top))]

    tops = list(pids)
    while True:
        members = family()
        total = sum(map(used, members))
        if family() == members:
            return total


def _cpu_s(pid: int) -> float:
    """Return the CPU time of a process's threads and reaped children, or 0 if it has ended."""
    if not (reaped := _read(pid, "stat").rpartition(")")[2].split()[13:15]):
        return 0.0
    try:
        own_s = time.clock_gettime(~pid << 3 | 2)  # the id from clock_getcpuclockid
    except OSError:
        return 0.0
    return own_s + sum(map(int, reaped)) / os.sysconf("SC_CLK_TCK")


def total_cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of these processes and their descendants, running or ended."""
    return _total(_cpu_s, pids)


def cpu_s(pid: int) -> float:
    """Return `total_cpu_s` of one process. Raises OSError if /proc does not list it."""
    os.stat(f"/proc/{pid}")
    return total_cpu_s([pid])


def written_bytes(pids: Iterable[int]) -> float:
    """Return how much these processes and their descendants, running or ended, wrote to disk."""
    return _total(lambda pid: _figure(pid, "io", "write_bytes"), pids)


def memory_bytes(pid: int, peak: bool = False) -> int:
    """Return a process's resident memory, now or at its peak; 0 if the process has ended."""
    return 1024 * _figure(pid, "status", "VmHWM" if peak else "VmRSS")


def proportional_bytes(pid: int) -> int:
    """Return the memory of a process and its descendants, with shared pages counted once (PSS)."""
    return round(1024 * _total(lambda each: _figure(each, "smaps_rollup", "Pss"), [pid]))


def child_peak_bytes(pid: int) -> int:
    """Return the most memory that a running child of a process adds to the process's own. That is
    the peak of another program, or the memory that a fork does not share with its parent now."""

    def added(child: int) -> int:
        if _read(child, "cmdline") != command:
            return memory_bytes(child, peak=True)
        # Until a new child has loaded its program, it reports the memory of its parent.
        is_fork = _cpu_s(child) > _BEFORE_EXEC_S
        return 1024 * _figure(child, "smaps_rollup", "Private_Dirty") if is_fork else 0

    command = _read(pid, "cmdline")
    return max(map(added, descendants(pid)), default=0)


def file_bytes(pid: int, directory: str) -> int:
    """Return the disk space of a directory's files, and of the unnamed files that a process has
    open."""
    sizes = {}
    for folder, named in ((directory, True), (f"/proc/{pid}/fd", False)):
        for name in _list(folder):
            with contextlib.suppress(OSError):  # it has just been closed or removed
                file = os.stat(os.path.join(folder, name))
                if stat.S_ISREG(file.st_mode) and (named or not file.st_nlink):
                    sizes[file.st_dev, file.st_ino] = file.st_blocks * _BLOCK_BYTES
    return sum(sizes.values())
