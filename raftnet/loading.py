"""How raftnet's own programs import their modules: at once, and without garbage collections."""

import contextlib
import gc
import sys
from collections.abc import Iterator


@contextlib.contextmanager
def permanent_objects() -> Iterator[None]:
    """Pause the garbage collector in the block, and then exempt all existing objects from it.

    This is for a program's first imports. Their objects live as long as the process, so searching
    them for garbage, repeatedly and once more at exit, is wasted time. It affects the whole
    process, so the library must not use it.

    It also ends PYTHON_LAZY_IMPORTS=all in this process. A node must keep working when no file
    descriptor is free, and when an upgrade has replaced its files. The user's code is not affected,
    because it runs in other processes.
    """
    if sys.version_info >= (3, 15):
        sys.set_lazy_imports("normal")
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
