"""A faster start for the programs: their modules are imported without garbage collections."""

import contextlib
import gc
from collections.abc import Iterator


@contextlib.contextmanager
def permanent_objects() -> Iterator[None]:
    """Pause the garbage collector for a program's first imports, and then exempt all existing
    objects from collections. They live as long as the process, so searching them for garbage, again
    and again and once more at exit, is wasted time. This affects the whole process, so the library
    must not use it."""
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
