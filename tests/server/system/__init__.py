"""Tests of raftnet/server/system."""
