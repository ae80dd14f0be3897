"""Runs node.py so that it never passes a lock's waiter over.

By default, a waiter loses its turn if a busy machine holds it up, and the order is then left to
chance. Here a waiter that wrongly stays in the line blocks the others, which a test notices.
"""

import functools
import runpy
import sys
from pathlib import Path

if __name__ == "__main__":
    root = next(folder for folder in Path(__file__).parents if (folder / "node.py").exists())
    sys.path[0] = str(root)
    from raftnet.config import GatewayConfig

    GatewayConfig.__init__ = functools.partialmethod(GatewayConfig.__init__, lock_turn_ms=3_600_000)
    runpy.run_path(str(root / "node.py"), run_name="__main__")
