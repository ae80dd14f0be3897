"""Tests of raftnet/node/snapshots."""
