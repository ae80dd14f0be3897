"""Running the command of `raftnet lock`, and stopping it before the lock expires."""
