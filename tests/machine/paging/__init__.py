"""Tests of raftnet/machine/paging."""
