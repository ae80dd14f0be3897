"""The start of the command line as a process, and the choice of the modules that it loads.

Most of a short command's time goes into imports, so it loads each module only at its first use. Any
other command loads its code before it begins, because an upgrade may replace the files while it
runs, and because it may fork or run out of file descriptors.
"""

import contextlib
import gc
import os
import signal
from collections.abc import Iterator

from raftnet import loading
from raftnet.cli.exitstatus import INTERRUPTED

# New objects before a garbage collection. The late imports of a short command create fewer.
_SHORT_COMMAND_OBJECTS = 50_000


def run_program(argv: list[str]) -> int:
    """Run the command line, and return its exit status. The process must then exit."""
    try:
        with _exit_at_ctrl_c(), loading.permanent_objects():
            loading.defer_imports()
            from raftnet.cli import commandline, shortcommands

            if not shortcommands.may_be_short(argv):  # this costs less before parsing than after
                loading.load_deferred_imports()
            parser, steps, parsed = commandline.parse(argv)
            if all(map(shortcommands.is_short, parsed)):
                gc.set_threshold(_SHORT_COMMAND_OBJECTS)
            else:
                loading.load_deferred_imports()
        return commandline.perform(parser, steps, parsed)
    except KeyboardInterrupt:
        return INTERRUPTED
    finally:
        gc.freeze()  # the collections at exit then skip the modules that were loaded late


@contextlib.contextmanager
def _exit_at_ctrl_c() -> Iterator[None]:
    """In the block, let Ctrl-C end the process without a traceback, unless Ctrl-C is ignored.

    A KeyboardInterrupt is less reliable, because Python discards one in its import callbacks.
    """
    if signal.getsignal(signal.SIGINT) is not signal.default_int_handler:
        yield
        return
    signal.signal(signal.SIGINT, lambda number, frame: os._exit(INTERRUPTED))
    try:
        yield
    finally:
        signal.signal(signal.SIGINT, signal.default_int_handler)
