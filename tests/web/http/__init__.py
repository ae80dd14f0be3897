"""raftnet/web/http: a server in the test's own event loop, clients as raw bytes."""
