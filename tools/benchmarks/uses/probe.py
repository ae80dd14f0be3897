"""`probe.py LOAD SCALE SYSTEM` runs one load for pairs.py, on raftnet or etcd.

The package `raftnet` comes from the checkout in PYTHONPATH, and `tools` from this one.
"""

import contextlib
import importlib
import os
import signal
import sys

importlib.import_module("raftnet")  # before this checkout is in the path
sys.path.insert(0, os.path.abspath(f"{__file__}/../../../.."))

from tools.benchmarks.uses.bench import Bench
from tools.benchmarks.uses.catalog import LOADS
from tools.benchmarks.uses.locks import etcd_locks


def main(load: str, scale: str, system: str) -> None:
    """Run the load on a new cluster."""
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # removes the cluster's files
    with contextlib.ExitStack() as stack:
        if system == "etcd":
            etcd_locks(float(scale), stack)
        else:
            LOADS[load].run(Bench(float(scale), stack))


if __name__ == "__main__":
    main(*sys.argv[1:])
