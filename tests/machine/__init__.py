"""The replicated state: queues, sessions, waits, atomic lists. The same bytes give the same state
under any hash seed.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
