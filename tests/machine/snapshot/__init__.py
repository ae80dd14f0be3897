"""Tests of raftnet/machine/snapshot."""
