"""Fair locks, seen from outside: real nodes, and a process for each contender.

Long tests: `python3 -m tests.cluster.locks.long_faults`, and
`python3 -m unittest tests.cluster.locks.NAME` for long_delays and long_last_release.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
