"""Tests of raftnet/web/auth."""
