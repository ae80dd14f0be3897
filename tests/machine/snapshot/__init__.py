"""Tests of raftnet/machine/snapshot."""

from tests import folder_loader

load_tests = folder_loader(__name__)
