"""Tests of raftnet/input: what people type and save."""
