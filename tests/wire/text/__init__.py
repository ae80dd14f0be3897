"""Tests of raftnet/wire/text."""
