"""`raftnet export` and `raftnet import`."""

from tests import folder_loader

load_tests = folder_loader(__name__)
