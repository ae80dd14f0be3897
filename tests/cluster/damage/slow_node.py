"""Runs the nearest node.py above this file, on a slow disk. A release's folder can get a copy.

The file $SLOW_DISK, while it exists, holds the seconds that each sync takes. Each sync appends the
inode of its file to $SLOW_DISK.PID before it starts.
"""

import os
import runpy
import sys
import time
from pathlib import Path

VARIABLE = "SLOW_DISK"


def slowed(sync):
    def slow_sync(handle, *arguments):
        setting = Path(os.environ[VARIABLE])
        if setting.exists():
            with open(f"{setting}.{os.getpid()}", "a", encoding="ascii") as syncs:
                print(os.fstat(handle).st_ino, file=syncs)
            time.sleep(float(setting.read_text()))
        return sync(handle, *arguments)

    return slow_sync


def main():
    root = next(folder for folder in Path(__file__).parents if (folder / "node.py").exists())
    sys.path[0] = str(root)
    for name in ("fsync", "fdatasync", "pwritev"):  # a node uses pwritev only to write and sync
        if hasattr(os, name):
            setattr(os, name, slowed(getattr(os, name)))
    runpy.run_path(str(root / "node.py"), run_name="__main__")


if __name__ == "__main__":
    main()
