"""Tests of raftnet/node/serving."""
