"""Tests of raftnet/input: what people type and save."""

from tests import folder_loader

load_tests = folder_loader(__name__)
