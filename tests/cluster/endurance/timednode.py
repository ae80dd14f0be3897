"""node.py, and its event loop notes its long turns: `timednode.py ARGUMENTS-OF-NODE.PY...`

A turn is what a thread does between two waits of the loop, in CPU time, so that a busy machine does
not count. Each that took LONG_S or more is a line in the file that the environment's RAFTNET_TURNS
names, with the process id behind it: milliseconds.
"""

import os
import runpy
import selectors
import sys
import threading
import time
from pathlib import Path
from typing import Any

LONG_S = 0.010
VARIABLE = "RAFTNET_TURNS"
ROOT = str(next(folder for folder in Path(__file__).parents if (folder / "node.py").exists()))


def watch(path: str) -> None:
    """From now on the loop's long turns are noted there."""
    selector = selectors.DefaultSelector
    select = selector.select
    turn = threading.local()  # the loop may go on in another thread

    def timed(self: selectors.BaseSelector, timeout: float | None = None) -> Any:
        took_s = time.thread_time() - getattr(turn, "began_s", time.thread_time())
        if took_s >= LONG_S:
            with open(path, "a", encoding="ascii") as file:
                file.write(f"{took_s * 1000:.1f}\n")
        try:
            return select(self, timeout)
        finally:
            turn.began_s = time.thread_time()

    selector.select = timed  # type: ignore[method-assign]


if __name__ == "__main__":
    watch(f"{os.environ[VARIABLE]}.{os.getpid()}")
    sys.path[0] = ROOT
    runpy.run_path(os.path.join(ROOT, "node.py"), run_name="__main__")
