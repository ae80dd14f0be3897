"""Tests of raftnet/machine/operations."""
