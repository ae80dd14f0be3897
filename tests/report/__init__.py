"""Tests of raftnet/report."""
