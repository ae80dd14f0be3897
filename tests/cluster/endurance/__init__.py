"""Real nodes over a long time; __main__.py lists the parts."""

from tests import folder_loader

load_tests = folder_loader(__name__)
