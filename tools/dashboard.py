#!/usr/bin/env python3
"""The web process, as `raftnet web` starts it: `python3 tools/dashboard.py --help`."""

import os
import signal
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

if __name__ == "__main__":
    # As in node.py: even the imports take a moment.
    for number in (signal.SIGINT, signal.SIGTERM):
        signal.signal(number, lambda number, frame: os._exit(0))
    from raftnet.loading import permanent_objects

    with permanent_objects():
        from raftnet.web.command import main
    sys.exit(main(sys.argv[1:]))
