#!/usr/bin/env python3
"""A cluster on this machine in one terminal: `python3 tools/localcluster.py --help`."""

import os
import sys

sys.path.insert(0, os.path.dirname(os.path.dirname(os.path.abspath(__file__))))

from raftnet.localcluster.command import main

if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
