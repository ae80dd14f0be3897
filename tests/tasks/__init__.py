"""Tests of raftnet.tasks."""
