"""What Linux knows about the TCP connections of a process."""

import contextlib
import os
import socket
import sys
from pathlib import Path
from typing import NamedTuple


class _Socket(NamedTuple):
    local: str
    remote: str
    unacknowledged_bytes: int
    unread_bytes: int
    inode: str


def _address(text):
    host, port = text.split(":")
    return f"{socket.inet_ntoa(int(host, 16).to_bytes(4, sys.byteorder))}:{int(port, 16)}"


def _sockets(process):
    """Yield all sockets in the network namespace of a process."""
    for line in Path(f"/proc/{process}/net/tcp").read_text().splitlines()[1:]:
        fields = line.split()
        unacknowledged, unread = (int(each, 16) for each in fields[4].split(":"))
        yield _Socket(_address(fields[1]), _address(fields[2]), unacknowledged, unread, fields[9])


def connections_to(node, pid):
    """Return the local addresses of a process's connections to a node."""
    links = set()
    for path in Path(f"/proc/{pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            links.add(os.readlink(path))
    return {
        each.local
        for each in _sockets(pid)
        if each.remote == node.address and f"socket:[{each.inode}]" in links
    }


def with_stuck_requests(node):
    """Return the local addresses of this machine's connections, open or closed, that have sent
    bytes to a silent node. A frozen node has not read them; for dropped ones, no ACK has come."""
    # The end of a connection counts as one byte.
    unread = {
        each.remote
        for each in _sockets(node.pid)
        if each.local == node.address and each.unread_bytes > 1
    }
    dropped = {
        each.local
        for each in _sockets("thread-self")
        if each.remote == node.address and each.unacknowledged_bytes > 1
    }
    return unread | dropped
