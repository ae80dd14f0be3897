"""raftnet/web/http: a server in the test's own event loop, clients as raw bytes."""

from tests import folder_loader

load_tests = folder_loader(__name__)
