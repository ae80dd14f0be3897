"""The page of `raftnet web`: its parts alone, and whole in a real browser."""
