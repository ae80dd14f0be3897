"""Tests of raftnet/node/auth."""

from tests import folder_loader

load_tests = folder_loader(__name__)
