"""Real nodes that join, return, move, are copied, emptied, replaced and removed, with the line that
the operator sees.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
