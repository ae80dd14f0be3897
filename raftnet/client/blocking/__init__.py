"""Blocking I/O for Client: connections, the link to the leader, and the pool of links."""
