"""The log that a node writes for people. The Raft log is in raft/ and storage/."""
