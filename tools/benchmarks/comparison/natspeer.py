"""NATS JetStream: a work queue in files, with three replicas and default options."""

import contextlib
import json
import os
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from raftnet.wire.address import parse_address
from tools.benchmarks.comparison.peer import NODES, START_S, Cluster, Peer, find_program, servers
from tools.processes import HOST, free_ports, wait_until

_STREAM = {"name": "q", "retention": "workqueue", "storage": "file", "num_replicas": NODES}
_CONSUMER = {"stream_name": "q", "config": {"durable_name": "load", "ack_policy": "explicit"}}
_REPLY_S = 2.0


@contextlib.contextmanager
def _start() -> Iterator[Cluster]:
    clients, routes = ([f"{HOST}:{port}" for port in free_ports(NODES)] for _ in range(2))
    with tempfile.TemporaryDirectory(prefix="raftnet-") as folder:
        commands = {
            address: _command(folder, address, route, routes)
            for address, route in zip(clients, routes, strict=True)
        }
        with servers(commands, folder):
            first = clients[0]
            _request(first, "STREAM.CREATE.q", _STREAM)
            _request(first, "CONSUMER.DURABLE.CREATE.q.load", _CONSUMER)
            stream = _request(first, "STREAM.INFO.q", {})
            yield Cluster(stream["cluster"]["leader"], _version(first))


def _command(folder: str, address: str, route: str, routes: list[str]) -> list[str]:
    """Write a node's configuration, and return its command. The node's name is its address."""
    path = Path(folder, f"{address}.conf")
    path.write_text(
        json.dumps(
            {
                "server_name": address,
                "listen": address,
                "jetstream": {"store_dir": os.path.join(folder, address)},
                "cluster": {
                    "name": "peers",
                    "listen": route,
                    "routes": [f"nats://{each}" for each in routes],
                },
            }
        )
    )
    return [find_program("nats-server"), "--config", str(path)]


def _version(address: str) -> str:
    with socket.create_connection(parse_address(address)) as link, link.makefile() as lines:
        return str(json.loads(lines.readline().removeprefix("INFO"))["version"])


def _request(address: str, subject: str, body: object) -> Any:
    """Repeat a request to JetStream's API until it succeeds, which takes an election or two."""
    return wait_until(
        lambda: _try_request(address, subject, json.dumps(body)),
        START_S,
        f"NATS executes {subject}",
    )


def _try_request(address: str, subject: str, body: str) -> Any:
    """Return the reply, or None if there is none or it is an error."""
    with (
        contextlib.suppress(TimeoutError),
        socket.create_connection(parse_address(address), _REPLY_S) as link,
        link.makefile() as lines,
    ):
        link.sendall(
            (
                'CONNECT {"verbose": false}\r\nSUB _INBOX.setup 1\r\n'
                f"PUB $JS.API.{subject} _INBOX.setup {len(body)}\r\n{body}\r\n"
            ).encode()
        )
        for line in lines:
            if line.startswith("MSG"):
                reply = json.loads(lines.readline())
                return None if "error" in reply else reply
    return None


NATS = Peer(
    "NATS",
    "nats",
    ("nats-server",),
    _start,
    "a publish to a JetStream work queue",
    "nothing: a power failure can lose confirmed messages",
)
