"""Nodes that `zattd` starts, and zatt's own client as far as its bytes go."""

import os
import socket
import sys
from typing import Any

from raftnet.wire.address import parse_address
from raftnet.zatt.messagepack import pack, unpack
from tools.processes import HOST, LocalCluster, NodeProcess, free_ports

LIMIT_S = 120.0


class ZattNode(NodeProcess):
    """`arguments` are those of zattd."""

    @property
    def command(self) -> list[str]:
        return [sys.executable, "-m", "raftnet.zatt.zattd", *self.arguments]


class ZattCluster(LocalCluster):
    """`count` nodes, each of which is told of the others, in one storage."""

    def __init__(self, count: int = 3):
        super().__init__(count, founders=False)
        for address in self.addresses:
            self.add_node(address, self.addresses)

    @property
    def storage(self) -> str:
        """A folder for all of them."""
        return os.path.join(self.directory, "zatt.persist")

    def add_node(self, address: str, members: list[str] | None = None) -> ZattNode:
        """One that is told of these, alone without any."""
        words = ["-p", address.rpartition(":")[2], "-s", self.storage]
        for other in members or []:
            if other != address:
                host, port = parse_address(other)
                words += ["--remote-address", host, "--remote-port", str(port)]
        return self.start_as(address, words)

    def start_as(self, address: str, words: list[str]) -> ZattNode:
        """One with that command line."""
        node = ZattNode(address, words, os.path.join(self.directory, f"{address}.log"))
        self.nodes.append(node)
        return node

    def free_address(self) -> str:
        """For one more."""
        return f"{HOST}:{free_ports(1)[0]}"


def exchange(address: str, request: bytes, pieces: int = 1) -> bytes:
    """All that comes back, as zatt's client reads it. The request leaves in so many pieces."""
    with socket.create_connection(parse_address(address), LIMIT_S) as sock:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        size = -(-len(request) // pieces)
        for begin in range(0, len(request), size):
            sock.sendall(request[begin : begin + size])
        found = b""
        while data := sock.recv(65_536):
            found += data
        return found


def ask(node: str, kind: str, /, **more: Any) -> Any:
    """The answer to a request of that type."""
    return unpack(exchange(node, pack({"type": kind, **more})))
