"""Real nodes, kill -9 under load."""

from tests import folder_loader

load_tests = folder_loader(__name__)
