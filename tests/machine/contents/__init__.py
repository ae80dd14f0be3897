"""Tests of raftnet/machine/contents."""
