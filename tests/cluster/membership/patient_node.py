"""Runs the nearest node.py above this file, with an election timeout of 5 s.

With the default timeout, a busy machine can cause an election or make a leadership transfer time
out. `--heartbeat 1s` gives the same timeout, but slows every step that waits for a heartbeat.
"""

import functools
import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    root = next(folder for folder in Path(__file__).parents if (folder / "node.py").exists())
    sys.path[0] = str(root)
    from raftnet.config import RaftConfig

    RaftConfig.__init__ = functools.partialmethod(
        RaftConfig.__init__, election_timeout_ms=5_000, heartbeat_ms_max=100
    )
    runpy.run_path(str(root / "node.py"), run_name="__main__")
