"""The page of `raftnet web`: its parts alone, and whole in a real browser."""

from tests import folder_loader

load_tests = folder_loader(__name__)
