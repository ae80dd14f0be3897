"""How raftnet's own programs import their modules: without garbage collections, and at their start.

Only a short command of the command line defers its imports (cli/start.py). The functions that
change a setting affect the whole process, so the library must not call them.
"""

import contextlib
import gc
import sys
import types
from collections.abc import Iterator

_deferring: set[str] = set()  # the names of the modules with deferred imports


@contextlib.contextmanager
def permanent_objects() -> Iterator[None]:
    """Pause the garbage collector in the block, and then exempt all existing objects from it.

    This is for a program's first imports. Their objects live as long as the process, so searching
    them for garbage, repeatedly and once more at exit, is wasted time.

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


def defer_imports() -> None:
    """From now on, load a module that raftnet or the standard library imports only at its first
    use. On Python 3.14, this does nothing."""
    if sys.version_info >= (3, 15):
        sys.set_lazy_imports_filter(_may_defer)
        sys.set_lazy_imports("all")


def are_imports_deferred() -> bool:
    """Return whether `defer_imports` is in effect."""
    return sys.version_info >= (3, 15) and sys.get_lazy_imports_filter() is _may_defer


def load_deferred_imports() -> None:
    """End the effect of `defer_imports`, and load all modules that it has put off."""
    if sys.version_info >= (3, 15) and are_imports_deferred():
        sys.set_lazy_imports("normal")
        sys.set_lazy_imports_filter(None)
        for name in sorted(_deferring):
            # A missing file of raftnet must stop the command now, before it has begun.
            resolve_lazy_names(name, must_succeed=name.startswith("raftnet."))


def resolve_lazy_names(module_name: str, must_succeed: bool = False) -> None:
    """Complete the lazy imports of a loaded module, if it is part of raftnet or of the standard
    library. This needs Python 3.15."""
    if not _is_own_or_standard(module_name):
        return
    module = sys.modules.get(module_name)
    for name, value in getattr(module, "__dict__", {}).copy().items():
        if type(value) is types.LazyImportType:
            try:
                getattr(module, name)
            except ImportError:  # such as a module of another system
                if must_succeed:
                    raise


def _may_defer(importer: str | None, _imported: str, _names: tuple[str, ...] | None) -> bool:
    if importer is None or not _is_own_or_standard(importer):
        return False
    _deferring.add(importer)
    return True


def _is_own_or_standard(module_name: str) -> bool:
    package = module_name.partition(".")[0]
    return package == "raftnet" or package in sys.stdlib_module_names
