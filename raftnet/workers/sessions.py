"""Finds the processes that a worker has started.

Each worker leads its own POSIX session, so the session's id is the worker's process id.
"""

import contextlib
import os
import sys
from pathlib import Path
from typing import NamedTuple

# The last argument of a worker's resource tracker (worker/multiprocess.py).
TRACKER_MARK = "raftnet-resource-tracker"


def session_members(session: int) -> set[int]:
    """Return the ids of a session's live processes. The set is always empty except on Linux.

    The worker's resource tracker is left out: it runs no job, and ends by itself after the others.
    """
    members: set[int] = set()
    if sys.platform != "linux":
        return members
    for process_folder in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # the process has ended meanwhile
            pid = int(process_folder.name)
            if os.getsid(pid) != session or _status(pid).is_zombie:
                continue
            command = (process_folder / "cmdline").read_bytes()
            if not command.endswith(f"\0{TRACKER_MARK}\0".encode()):
                members.add(pid)
    return members


def outside_families(pids: set[int], ancestors: set[int]) -> set[int]:
    """Return those of `pids` that are neither one of `ancestors` nor a descendant of one."""
    parents = {}
    for pid in pids:
        with contextlib.suppress(OSError):  # the process has ended meanwhile
            parents[pid] = _status(pid).parent
    outside = pids - ancestors
    generation = ancestors
    while generation:
        generation = {pid for pid in outside if parents.get(pid) in generation}
        outside -= generation
    return outside


class _Status(NamedTuple):
    is_zombie: bool  # it has ended, but has not been reaped yet
    parent: int


def _status(pid: int) -> _Status:
    # The file reads "PID (NAME) STATE PARENT ...", and the name may itself contain parentheses.
    stat = Path(f"/proc/{pid}/stat").read_bytes()
    _, _, after_name = stat.rpartition(b") ")
    state, parent, _ = after_name.split(maxsplit=2)
    return _Status(state == b"Z", int(parent))
