"""Tests of raftnet/machine/sharding."""

from tests import folder_loader

load_tests = folder_loader(__name__)
