"""Finds the processes that a worker has started.

Each worker leads its own POSIX session, so the session's id is the worker's process id.
"""

import contextlib
import os
import sys
from pathlib import Path


def session_members(session: int) -> set[int]:
    """Return the ids of a session's live processes. The set is always empty except on Linux."""
    members: set[int] = set()
    if sys.platform != "linux":
        return members
    for process_folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has ended meanwhile
            pid = int(process_folder.name)
            if os.getsid(pid) == session and not _is_zombie(process_folder):
                members.add(pid)
    return members


def _is_zombie(process_folder: Path) -> bool:
    """Return whether the process of a folder /proc/PID has ended, but has not been reaped yet."""
    # The file reads "PID (NAME) STATE ...", and the name may itself contain parentheses.
    stat = (process_folder / "stat").read_bytes()
    _, _, after_name = stat.rpartition(b") ")
    return after_name.startswith(b"Z")
