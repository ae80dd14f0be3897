"""Finds the processes that a worker has started. Each worker leads its own session."""

import contextlib
import os
import sys
from pathlib import Path


def session_members(session: int) -> set[int]:
    """Return the live processes of a session. Only Linux can list them; elsewhere it is empty."""
    found = set()
    for path in Path("/proc").glob("[0-9]*") if sys.platform == "linux" else ():
        with contextlib.suppress(OSError):      # it has ended meanwhile
            if os.getsid(int(path.name)) == session and (
                    (path / "stat").read_bytes().rpartition(b") ")[2][:1] != b"Z"):
                found.add(int(path.name))
    return found
