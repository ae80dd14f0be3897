"""Tests of raftnet/machine/sharding."""
