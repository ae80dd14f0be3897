"""Tests of raftnet/node/capacity."""
