#!/usr/bin/env python3
"""The command line of raftnet: python3 mqclient.py --help. All of it is in raftnet/cli/."""

import os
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
    try:
        from raftnet.cli.start import run_program
    except KeyboardInterrupt:
        sys.exit(INTERRUPTED)
    sys.exit(run_program(sys.argv[1:]))
