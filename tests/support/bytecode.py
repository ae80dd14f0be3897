"""One bytecode cache for all copies of a program.

The tests keep bytecode below PYTHONPYCACHEPREFIX, under the path by which a module was imported.
A copy of the program in a temporary folder, or a link to it, would be compiled again for each
folder, which takes seconds. Sharing cannot run the wrong code: Python compiles a file again if its
size or its time of modification differs from those that the bytecode records.
"""

import os
import shutil
import sys
from pathlib import Path

_PACKAGES = ("raftnet", "tools")


def share(folder: str | Path, original: str | Path) -> None:
    """Let the packages in a folder use the bytecode of those in the original folder, which need
    not exist. Copies must keep the times of their files, as `shutil.copytree` does."""
    if sys.pycache_prefix is None or os.name != "posix":
        return
    for package in _PACKAGES:
        link, target = (
            Path(sys.pycache_prefix + os.path.realpath(each), package)
            for each in (folder, original)
        )
        target.mkdir(parents=True, exist_ok=True)
        link.parent.mkdir(parents=True, exist_ok=True)
        if link.is_dir() and not link.is_symlink():  # the copy has run already
            shutil.rmtree(link)
        link.unlink(missing_ok=True)
        link.symlink_to(target)
