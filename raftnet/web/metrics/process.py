"""The resources that this process uses, read from Linux's /proc. Elsewhere, each value is None."""

import os
import re
from pathlib import Path

_PROC = Path("/proc/self")
_MAX_FDS = re.compile(r"^Max open files +(\d+)", re.MULTILINE)


def resident_memory_bytes() -> int | None:
    """Return the size of the process's resident memory."""
    try:
        pages = int((_PROC / "statm").read_text().split()[1])  # the second field is the RSS
    except OSError, ValueError, IndexError:
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")


def open_fds() -> int | None:
    """Return the number of open file descriptors, without the one that is used to list them."""
    try:
        return len(os.listdir(_PROC / "fd")) - 1
    except OSError:
        return None


def max_fds() -> int | None:
    """Return how many file descriptors the process may open. None also means no limit."""
    try:
        match = _MAX_FDS.search((_PROC / "limits").read_text())
    except OSError:
        return None
    if match is None:
        return None
    return int(match[1])
