"""One node without sockets: Replicas in one process, and their parts.

support/replicas.py runs them.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
