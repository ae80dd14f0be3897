"""One node without sockets: Replicas in one process, and their parts."""
