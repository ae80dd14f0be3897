"""What this process uses, as Linux tells it; nothing elsewhere."""

import os
import re
from pathlib import Path

_PROC = Path("/proc/self")
_MAX_FDS = re.compile(r"^Max open files +(\d+)", re.MULTILINE)


def resident_memory_bytes() -> int | None:
    """Memory that is in use."""
    try:
        pages = int((_PROC / "statm").read_text().split()[1])
    except (OSError, ValueError, IndexError):
        return None
    return pages * os.sysconf("SC_PAGE_SIZE")


def open_fds() -> int | None:
    """File descriptors, without the one that looks."""
    try:
        return len(os.listdir(_PROC / "fd")) - 1
    except OSError:
        return None


def max_fds() -> int | None:
    """How many it may open; None also without a limit."""
    try:
        found = _MAX_FDS.search((_PROC / "limits").read_text())
    except OSError:
        return None
    return int(found[1]) if found else None
