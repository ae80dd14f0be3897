#!/usr/bin/env python3
"""The command line of raftnet: python3 mqclient.py --help. All of it is in raftnet/cli/."""

import os
import signal
import sys

INTERRUPTED = 130
ROOT = os.path.dirname(os.path.realpath(__file__))
# `mqclient.py node` is node.py itself, so that both use the same data directory.
SCRIPTS = {"cluster": "tools/localcluster.py", "node": "node.py", "web": "tools/dashboard.py"}

sys.path.insert(0, ROOT)        # also with PYTHONSAFEPATH

if __name__ == "__main__" and sys.argv[1:] and sys.argv[1] in SCRIPTS:
    import runpy
    runpy.run_path(os.path.join(ROOT, SCRIPTS[sys.argv.pop(1)]), run_name="__main__")
elif __name__ == "__main__":
    # Ctrl-C while modules are read, before anything was asked: an end without a traceback. Who
    # ignores it (nohup) goes on to do so.
    loading = signal.getsignal(signal.SIGINT) is signal.default_int_handler
    if loading:
        signal.signal(signal.SIGINT, lambda number, frame: os._exit(INTERRUPTED))
    from raftnet.loading import permanent_objects
    with permanent_objects():
        from raftnet.cli.commandline import main
    try:
        if loading:
            signal.signal(signal.SIGINT, signal.default_int_handler)
        sys.exit(main(sys.argv[1:]))
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
