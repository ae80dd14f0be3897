"""A seeded simulation of pools: their real cores and brokers, and the real state machine.

One or several pools get random faults in virtual time. Long test:
`python3 -m tests.workers.seeded.long_seeds`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
