"""Tests of raftnet/node/repair."""
