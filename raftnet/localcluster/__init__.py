"""A cluster on this machine: real node processes, for people, tools and tests."""
