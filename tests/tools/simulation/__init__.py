"""Whole clusters of real Replicas out of one seed; the history checker against brute force; code
broken on purpose, replayed at its catching seed.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
