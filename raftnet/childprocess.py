"""Commands that run a module of this copy of raftnet in a child process."""

import os
import sys

_ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))
# The child imports only the package itself from _ROOT, and then restores sys.path. _ROOT may be
# site-packages. At the front of sys.path, its backports could shadow the standard library. At the
# end, another copy of raftnet could be found first.
_LAUNCHER = (
    "import runpy, sys; path, sys.path = sys.path, [sys.argv.pop(1)]; import raftnet; "
    "sys.path = path; "
    "runpy.run_module(sys.argv.pop(1), run_name='__main__', alter_sys=True)"
)


def python_command(module: str, *arguments: str) -> list[str]:
    """Return a command line that runs `module` as `python -m` would.

    Unlike `python -m`, it imports nothing from the current folder, and is sure to use the same copy
    of raftnet as this process.
    """
    flags = ["-P"]  # keeps the current folder out of sys.path
    flags += ["-X", "lazy_imports=normal"]  # for _LAUNCHER, and for the reasons in loading.py
    if sys.flags.ignore_environment:
        flags.append("-E")
    return [sys.executable, *flags, "-c", _LAUNCHER, _ROOT, module, *arguments]


def module_command(module: str, *arguments: str) -> tuple[list[str], dict[str, str]]:
    """Return the command and the environment for a helper process of a node."""
    # Clear PYTHONPATH, which could shadow a standard module that only the helper imports, such as
    # asyncio. Allow only one malloc arena: otherwise each thread reserves the address space for its
    # own, and that counts against `ulimit -v`.
    return (
        python_command(module, *arguments),
        dict(os.environ, PYTHONPATH="", MALLOC_ARENA_MAX="1"),
    )
