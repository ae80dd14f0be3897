"""The library against nodes that redirect, drop, refuse, lie, and fall silent at every point
(support/fakenode.py), and against real ones.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
