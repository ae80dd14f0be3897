"""Tests of raftnet/node/logs."""
