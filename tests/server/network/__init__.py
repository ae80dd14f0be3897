"""Tests of raftnet/server/network."""
