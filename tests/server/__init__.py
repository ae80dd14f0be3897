"""A node on real sockets: connections, dialling, limits, its command line and child processes."""

from tests import folder_loader

load_tests = folder_loader(__name__)
