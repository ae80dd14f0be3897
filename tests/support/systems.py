"""Decorators that skip a test on a system that lacks something, such as macOS."""

import os
import socket
import unittest

from raftnet.web.http.arrival import unacknowledged_bytes


def _has_second_loopback():
    try:
        socket.create_server(("127.0.0.2", 0)).close()
    except OSError:
        return False
    return True


def _counts_unacknowledged_bytes():
    with socket.socket() as sock:
        return unacknowledged_bytes(sock) is not None


HAS_PROC = os.path.isdir("/proc/self/fd")
needs_proc = unittest.skipUnless(HAS_PROC, "no /proc")
needs_dev_fd = unittest.skipUnless(os.path.isdir("/dev/fd"), "no /dev/fd")
needs_second_loopback = unittest.skipUnless(_has_second_loopback(), "cannot listen at 127.0.0.2")
needs_tcp_counts = unittest.skipUnless(
    _counts_unacknowledged_bytes(), "the system does not report unacknowledged bytes"
)
