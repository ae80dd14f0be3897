"""The secret file, TLS, tokens and rights, from single parts to whole clusters.

Long test: `python3 -m tests.cluster.endurance crowds`.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
