"""Completes the imports that PYTHON_LAZY_IMPORTS=all has put off.

A client runs code at moments when an import would fail or hang: at exit, without a free file
descriptor, or in a fork of a process in which another thread was importing. So raftnet stays lazy
only until the program creates a client.
"""

import contextlib
import sys

_finished: set[str] = set()  # names of modules


def finish_own_imports() -> None:
    """Resolve the lazy names of all loaded modules of raftnet and of the standard library, and of
    the modules that this loads. Does nothing unless all imports are lazy."""
    if not _are_all_imports_lazy():
        return
    while names := sys.modules.copy().keys() - _finished:
        for name in sorted(names):
            package = name.partition(".")[0]
            if package == "raftnet" or package in sys.stdlib_module_names:
                _resolve_names(sys.modules.get(name))
        _finished.update(names)


def _are_all_imports_lazy() -> bool:
    return sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all"


def _resolve_names(module: object) -> None:
    from types import LazyImportType  # new in Python 3.15

    for name, value in getattr(module, "__dict__", {}).copy().items():
        if type(value) is LazyImportType:
            with contextlib.suppress(ImportError):  # such as a module of another system
                getattr(module, name)
