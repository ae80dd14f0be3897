"""node.py on a disk with unreadable sectors, and with its hourly scrub once a second.

Each file in the folder $BAD_SECTORS has an inode's number as its name, and holds a sector's offset.
"""

import dataclasses
import errno
import os
import runpy
import sys
from pathlib import Path

VARIABLE = "BAD_SECTORS"
SECTOR_BYTES = 4096
ROOT = next(folder for folder in Path(__file__).parents if (folder / "node.py").exists())
_real_pread = os.pread


def pread(handle, count, offset):
    marker = Path(os.environ[VARIABLE], str(os.fstat(handle).st_ino))
    if marker.exists() and offset - SECTOR_BYTES < int(marker.read_text()) < offset + count:
        raise OSError(errno.EIO, os.strerror(errno.EIO))
    return _real_pread(handle, count, offset)


def main():
    sys.path.insert(0, str(ROOT))
    from raftnet.node.snapshots import scrub

    real_init = scrub.Scrub.__init__

    def init(self, state):
        real_init(self, state)
        self._config = dataclasses.replace(self._config, check_ms=1_000)
        self.start()

    scrub.Scrub.__init__ = init
    os.pread = pread
    runpy.run_path(str(ROOT / "node.py"), run_name="__main__")


if __name__ == "__main__":
    main()
