"""OfflineClient: a Client that never connects, and refuses the calls that need nodes.

Every connection is made from an Endpoint, and this client's Endpoint refuses that. So a call that
nobody has adapted to tests fails at once too, as does a second client with the same Endpoint. The
methods of the class only give better advice.
"""

from collections.abc import Callable
from typing import NoReturn, Self

from raftnet.client import Client, Endpoint, ErrorCode, RaftnetError, RefusedError

_NEEDS_NODES = "test it against real nodes, which `raftnet cluster` starts"
NO_POOLS = "call cluster.run() for tasks, or loop over queue.consume(wait_s=0)"


def no_nodes_error() -> RefusedError:
    """Return the error for any request that only a real node could answer."""
    return RefusedError(
        ErrorCode.BAD_REQUEST,
        "app.testing() has no nodes to connect to: use cluster.client for queues, "
        "keys and transactions, and real nodes (`raftnet cluster`) for the rest",
    )


def refused(name: str, advice: str = _NEEDS_NODES) -> Callable[..., NoReturn]:
    """Return a method that raises RaftnetError, whatever its arguments are."""

    def refuse(*_args: object, **_kwargs: object) -> NoReturn:
        raise RaftnetError(f"{name}() is not available in app.testing(): {advice}")

    return refuse


class _NoEndpoint(Endpoint):
    """An Endpoint from which no connection can be made."""

    def greeting(self) -> NoReturn:  # a dial asks for this before it opens its socket
        raise no_nodes_error()

    def only(self, address: str) -> Self:  # before a host name is looked up
        raise no_nodes_error()


class OfflineClient(Client):
    """The base of MemoryClient."""

    def __init__(self) -> None:
        super().__init__(_NoEndpoint(("127.0.0.1:1",)))

    watch = refused("watch", "read the key or the queue after cluster.run()")
    work = refused("work", NO_POOLS)

    log = refused("log")
    status = refused("status")
    members = refused("members")
    leader_status = refused("leader_status")

    add = refused("add")
    remove = refused("remove")
    transfer = refused("transfer")
    set_members = refused("set_members")
    snapshot = refused("snapshot")
    backup = refused("backup")

    rights = refused("rights")
    create_token = refused("create_token")
    token_url = refused("token_url")
    revoke_token = refused("revoke_token")
