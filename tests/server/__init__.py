"""A node on real sockets: connections, dialling, limits, its command line and child processes."""
