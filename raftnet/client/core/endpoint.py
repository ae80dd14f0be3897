"""Endpoint: the addresses of a cluster, and the settings of connections to it.

Every connection that a client opens is made from an Endpoint, and every other Endpoint is derived
from the first with `at` or `only`. So a setting that is added here reaches all connections.
"""

import os
from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Self

from raftnet.errors import MalformedError
from raftnet.input.addresses import read_addresses
from raftnet.wire import greeting

SERVERS_VARIABLE = "RAFTNET_SERVERS"
SERVERS_DEFAULT = "127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003"


@dataclass(frozen=True)
class Endpoint:
    """Where a cluster is, and how to connect to it: Client(other.endpoint) makes a second client.

    It is plain data, and can be pickled. Without `redirect`, only the first server is asked."""

    servers: tuple[str, ...]
    redirect: bool = True

    @property
    def address(self) -> str:
        """The address of the first server."""
        return self.servers[0]

    def at(self, servers: Iterable[str]) -> Self:
        """Return the same cluster at these addresses, following redirects."""
        return replace(self, servers=tuple(servers), redirect=True)

    def only(self, address: str) -> Self:
        """Return one node of the same cluster."""
        return replace(self, servers=(address,), redirect=False)

    def greeting(self) -> bytes:
        """Return the frames with which each connection begins."""
        return greeting.FRAME


def endpoint_of(servers: Iterable[str] | str | Endpoint | None, redirect: bool = True) -> Endpoint:
    """Return the Endpoint for the `servers` and `redirect` arguments of a client."""
    if isinstance(servers, Endpoint):
        return servers if redirect else replace(servers, redirect=False)
    if servers is None:
        servers = default_servers()
    return Endpoint(tuple(servers.split(",") if isinstance(servers, str) else servers), redirect)


def default_servers() -> list[str]:
    """Return the addresses in the environment, else those of a cluster on this machine."""
    try:
        return read_addresses(os.environ.get(SERVERS_VARIABLE) or SERVERS_DEFAULT)
    except MalformedError as error:
        raise MalformedError(f"{SERVERS_VARIABLE}: {error}") from error
