"""Golden traces of the core: commands, and under each all that happens.

The paper's figures 7 and 8, the fine print about disks, elections, reads, membership. How they are
written: interpreter.py; how they are made anew: __main__.py.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
