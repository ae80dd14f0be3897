"""A faster start for the programs: their modules are imported without garbage collections."""

import contextlib
import gc
from collections.abc import Iterator


@contextlib.contextmanager
def permanent_objects() -> Iterator[None]:
    """Pause the garbage collector in the block, and then exempt all existing objects from it.

    This is for a program's first imports. Their objects live as long as the process, so searching
    them for garbage, repeatedly and once more at exit, is wasted time. It affects the whole
    process, so the library must not use it.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
