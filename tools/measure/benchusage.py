"""The CPU time, memory and disk space that processes use, as Linux reports them in /proc."""

import contextlib
import os
import stat
from collections.abc import Iterable
from pathlib import Path

from tools.measure.benchload import cpu_s

MIB = 1 << 20
_BLOCK_BYTES = 512          # the unit of st_blocks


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
    children = [int(child) for task in _list(f"/proc/{pid}/task")
                for child in _read(pid, f"task/{task}/children").split()]
    return [each for child in children for each in (child, *descendants(child))]


def total_cpu_s(pids: Iterable[int]) -> float:
    """Return the CPU time of these processes and their descendants, including ended ones."""
    total = 0.0
    for pid in [each for top in pids for each in (top, *descendants(top))]:
        with contextlib.suppress(OSError):      # it has just ended
            reaped = _read(pid, "stat").rpartition(")")[2].split()[13:15]
            total += cpu_s(pid) + sum(map(int, reaped)) / os.sysconf("SC_CLK_TCK")
    return total


def memory_bytes(pid: int, peak: bool = False) -> int:
    """Return a process's resident memory, now or at its peak; 0 if the process has ended."""
    name = "VmHWM:" if peak else "VmRSS:"
    return next((1024 * int(line.split()[1]) for line in _read(pid, "status").splitlines()
                 if line.startswith(name)), 0)


def child_peak_bytes(pid: int) -> int:
    """Return the highest peak memory among the programs that a process is running as children."""
    # Until a new child has loaded its program, it reports the memory of its parent.
    command = _read(pid, "cmdline")
    return max((memory_bytes(child, peak=True) for child in descendants(pid)
                if _read(child, "cmdline") != command), default=0)


def file_bytes(pid: int, directory: str) -> int:
    """Return the disk space of a directory's files, and of the unnamed files that a process has
    open."""
    sizes = {}
    for folder, named in ((directory, True), (f"/proc/{pid}/fd", False)):
        for name in _list(folder):
            with contextlib.suppress(OSError):      # it has just been closed or removed
                file = os.stat(os.path.join(folder, name))
                if stat.S_ISREG(file.st_mode) and (named or not file.st_nlink):
                    sizes[file.st_dev, file.st_ino] = file.st_blocks * _BLOCK_BYTES
    return sum(sizes.values())
