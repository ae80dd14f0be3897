"""Tests of raftnet/node/schedules."""
