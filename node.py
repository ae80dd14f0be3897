#!/usr/bin/env python3
"""Run one node of a raftnet cluster: `python3 node.py --help`."""

import os
import signal
import sys

sys.path.insert(0, os.path.dirname(os.path.realpath(__file__)))     # also with PYTHONSAFEPATH

if __name__ == "__main__":
    # Before all else, as even the imports take a moment; later the server listens to them. Nothing
    # is promised to anybody yet, and an exception could be swallowed by whatever it interrupts.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, frame: os._exit(0))
    from raftnet.loading import permanent_objects
    try:
        with permanent_objects():
            from raftnet.server.command import main
    except ImportError as error:
        if getattr(error, "name", None) not in ("fcntl", "resource", "termios"):
            raise
        sys.exit("node.py: a node requires Linux, macOS or WSL; only mqclient.py and the client "
                 "library run on this system")
    main()
