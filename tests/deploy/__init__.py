"""The files in tools/deploy."""
