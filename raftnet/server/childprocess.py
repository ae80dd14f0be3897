"""Commands that run a module of this copy of raftnet in a child process."""

import os
import sys

_ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))
# Only the package itself is looked up in _ROOT. First on sys.path, that folder could shadow the
# standard library with backports in site-packages; last, it could lose to another raftnet.
_LAUNCHER = (
    "import runpy, sys; path, sys.path = sys.path, [sys.argv.pop(1)]; import raftnet; "
    "sys.path = path; "
    "runpy.run_module(sys.argv.pop(1), run_name='__main__', alter_sys=True)"
)


def python_command(module: str, *arguments: str) -> list[str]:
    """Return the equivalent of `python -m module`, which imports nothing from the current folder
    and uses the same raftnet as this process."""
    flags = ["-P"]  # keeps the current folder out of sys.path
    if sys.flags.ignore_environment:
        flags.append("-E")
    return [sys.executable, *flags, "-c", _LAUNCHER, _ROOT, module, *arguments]


def module_command(module: str, *arguments: str) -> tuple[list[str], dict[str, str]]:
    """Return the command and the environment for a helper process of a node."""
    # PYTHONPATH could shadow a standard module that only the helper imports, such as asyncio.
    # Use one malloc arena, because `ulimit -v` counts the one that each thread would reserve.
    return (
        python_command(module, *arguments),
        dict(os.environ, PYTHONPATH="", MALLOC_ARENA_MAX="1"),
    )
