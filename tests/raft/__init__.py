"""The core alone, without sockets, files and clocks.

A test for each claim of the Raft paper (sections 5.1 to 5.4, 8), named after it; the fine print
about disks; random schedules with invariants.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
