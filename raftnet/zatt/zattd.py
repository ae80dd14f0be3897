"""The command `zattd`. In a checkout: python3 -m raftnet.zatt.zattd"""

import os
import signal
import sys
from typing import NoReturn


def main() -> NoReturn:
    """Run a node until it is stopped."""
    # The imports take a while. Until the node installs its own handlers, exit quietly on a signal.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, frame: os._exit(0))
    from raftnet.loading import permanent_objects

    try:
        with permanent_objects():  # imports are faster without the garbage collector
            from raftnet.zatt.command import run
    except ModuleNotFoundError as error:
        if error.name not in ("fcntl", "resource", "termios"):  # the modules that Windows lacks
            raise
        sys.exit(
            "zattd: a node requires Linux, macOS or WSL; only the client library raftnet.zatt "
            "works on this system"
        )
    run(sys.argv[1:])


if __name__ == "__main__":
    main()
