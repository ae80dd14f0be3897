"""Tests of raftnet/machine/containers."""
