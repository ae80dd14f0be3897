"""Completes the imports that PYTHON_LAZY_IMPORTS=all has put off.

A client runs code at moments when an import would fail or hang: at exit, without a free file
descriptor, or in a fork of a process in which another thread was importing. So raftnet stays lazy
only until the program creates a client.
"""

import sys

from raftnet.loading import are_imports_deferred, resolve_lazy_names

_finished: set[str] = set()  # names of modules


def finish_own_imports() -> None:
    """Resolve the lazy names of all loaded modules of raftnet and of the standard library, and of
    the modules that this loads. Does nothing unless all imports are lazy, nor in a short command
    of the command line."""
    if not _are_all_imports_lazy() or are_imports_deferred():
        return
    while names := sys.modules.copy().keys() - _finished:
        for name in sorted(names):
            resolve_lazy_names(name)
        _finished.update(names)


def _are_all_imports_lazy() -> bool:
    return sys.version_info >= (3, 15) and sys.get_lazy_imports() == "all"
