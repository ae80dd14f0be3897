"""Tests of raftnet/node/schedules."""

from tests import folder_loader

load_tests = folder_loader(__name__)
