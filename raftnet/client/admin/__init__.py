"""Long operator tasks: membership changes, snapshots and backups."""
