"""Tests of raftnet/node/membership."""

from tests import folder_loader

load_tests = folder_loader(__name__)
