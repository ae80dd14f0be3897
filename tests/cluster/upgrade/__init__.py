"""The releases in support/releases.py: the files that they wrote (storing*.py) open whole. The
programs of the last release work together with today's, also during a rolling upgrade under load.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
