"""Tests of raftnet/node/auth."""
