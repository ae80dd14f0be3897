"""Tests of raftnet/machine/clients."""
