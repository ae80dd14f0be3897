"""How a node starts a process with a module of its own program."""

import os
import sys

_ROOT = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__))))


def module_command(module: str, *arguments: str) -> tuple[list[str], dict[str, str]]:
    """(command, environment) that run it."""
    # -P: nothing is imported from the directory in which the node was started.
    # One arena: `ulimit -v` counts what the C library reserves for each thread.
    return ([sys.executable, "-P", "-m", module, *arguments],
            dict(os.environ, PYTHONPATH=_ROOT, MALLOC_ARENA_MAX="1"))
