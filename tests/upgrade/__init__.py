"""The releases in programs.py: the files that they wrote (storing*.py) open whole, and their nodes
and clients work together with today's, also during a rolling restart under load.
"""

from tests import folder_loader

load_tests = folder_loader(__name__)
