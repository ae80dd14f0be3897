"""Tests of raftnet/node/membership."""
