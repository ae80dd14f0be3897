"""The event loop, and the connections to clients and other nodes, with or without TLS."""
