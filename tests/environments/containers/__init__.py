"""The files in tools/deploy.

The manual's steps for containers run in Linux namespaces, and the real tools validate the files.
Long test: `python3 -m unittest tests.environments.containers.long_pods` (needs root).
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
