"""The command line and the prompt, mostly against fake nodes (support/fakenode.py)."""

from tests import folder_loader

load_tests = folder_loader(__name__)
