"""`raftnet export` and `raftnet import`."""
