"""The clients through which a program's dictionaries reach their cluster, and their requests.

A *place* is a node's (host, port), as zatt's programs give it. All dictionaries with the same place
share a client, because programs create a dictionary for every page that they serve. If no node
answers, ConnectionRefusedError is raised at once, because programs written for zatt catch that.
These functions are thread-safe.
"""

import atexit
import contextlib
import errno
from collections.abc import Callable, Mapping
from typing import Any

from raftnet.client.blocking.link import ask_node
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint, endpoint_of
from raftnet.client.keybatches import batches
from raftnet.errors import (
    ErrorCode,
    MalformedError,
    NoAnswerError,
    RefusedError,
    StateRefusedError,
)
from raftnet.input.redaction import hide_tokens
from raftnet.wire.address import format_address, parse_address
from raftnet.wire.frames import Kind
from raftnet.wire.requests import NO_CLUSTER, NodeStatus, decode_status
from raftnet.zatt.diagnostic import Diagnostic, Node, describe, members_of

_CONNECT_S = 1.0  # the time that a node has to answer at first, on a usual network
_CONNECT_S_MAX = 10.0  # that time on a slow network
_ADD = "add"
_DELETE = "delete"
# Why a node cannot be added with its current data directory.
_CANNOT_JOIN: dict[int, str] = {
    ErrorCode.REMOVED: "was removed from its cluster",
    ErrorCode.NOT_EMPTY: "already has data",
}

Place = tuple[str, int]  # host, port

# By the address or URL that was given: the cluster id, and the client.
_clients: dict[str | Endpoint, tuple[bytes, Client]] = {}


class UrlPlace(tuple[str, int]):
    """The place of a URL's first node.

    The rest of the URL is in `endpoint`, so printing the place shows no token.
    """

    endpoint: Endpoint


def place_of(addr: str, port: int | None) -> Place:
    """Return the place for a host and a port, or for a URL alone. Raises MalformedError."""
    if "@" not in str(addr):  # a URL has credentials before an @
        if port is None:
            raise MalformedError(hide_tokens(f"{addr!r} is not a URL, so a port is required"))
        return addr, port
    if port is not None:
        raise MalformedError(f"a URL already contains the ports: omit the port {port!r}")
    endpoint = endpoint_of(addr)
    place = UrlPlace(parse_address(endpoint.address))
    place.endpoint = endpoint
    return place


def _key_of(place: Place) -> str | Endpoint:
    """Return the key of a place's client in `_clients`: a URL's endpoint, or else HOST:PORT."""
    if isinstance(place, UrlPlace):
        return place.endpoint
    return address_of(place)


def address_of(place: Place) -> str:
    """Return a place as HOST:PORT. Raises MalformedError if it is not a valid address."""
    host, port = place
    if host == "localhost":
        host = "127.0.0.1"
    address = format_address(host, port)
    parse_address(address)  # only as a check
    return address


def _refuse(text: str) -> None:
    """Raise ConnectionRefusedError. A client calls this, with a text, when it can reach no node."""
    # Cut off the text's promise to retry, because this exception ends the retries.
    reason, _, _ = text.partition("; retrying")
    raise ConnectionRefusedError(errno.ECONNREFUSED, reason)


def connect(place: Place) -> Client:
    """Return the shared client for the cluster of the node at this place.

    Raises ConnectionRefusedError if the node does not answer.
    """
    key = _key_of(place)
    endpoint = endpoint_of(key)
    status = _first_status(endpoint)
    known_cluster_id, client = _clients.get(key, (NO_CLUSTER, None))
    # A client works only with the first cluster that it meets. So replace it if the node is in
    # another cluster by now. NO_CLUSTER means that the node has not joined any.
    if client is None or status.cluster_id not in (known_cluster_id, NO_CLUSTER):
        old_client = client
        client = Client(endpoint, nobody=_refuse)  # raises at once if no node can be reached
        _clients[key] = status.cluster_id, client
        if old_client is not None:
            old_client.close()
    client.learn(status)  # the addresses of the other members
    return client


def _first_status(endpoint: Endpoint) -> NodeStatus:
    """Return the status of the first server that answers, or raise the last one's error.

    The servers are tried in order, and the loop moves on when one fails. A server that is merely
    silent need not be awaited: meanwhile the later ones are dialled too, as its `rivals`.
    """
    servers = endpoint.servers
    for index, server in enumerate(servers[:-1]):
        with contextlib.suppress(ConnectionRefusedError, RefusedError):
            return _status(endpoint.only(server), rivals=servers[index + 1 :])
    return _status(endpoint.only(servers[-1]), rivals=())


def _status(node: Endpoint, rivals: tuple[str, ...]) -> NodeStatus:
    """Return a node's status. If the node is unreachable, one of the `rivals` may answer instead.

    The node has _CONNECT_S to answer, or up to _CONNECT_S_MAX if the network is slow. Raises
    ConnectionRefusedError if there is no answer.
    """
    deadline = clock() + _CONNECT_S_MAX
    try:
        reply = ask_node(node, Kind.STATUS, b"", Kind.STATUS_REPLY, deadline, _CONNECT_S, rivals)
        return decode_status(reply)
    except NoAnswerError as error:
        raise ConnectionRefusedError(errno.ECONNREFUSED, str(error)) from error


def call[Result](place: Place, ask: Callable[[Client], Result]) -> Result:
    """Call `ask` with the client for this place, and return its result.

    If the node turns out to be in a different cluster by now, call it again with a new client.
    """
    _, client = _clients.get(_key_of(place), (NO_CLUSTER, None))
    try:
        if client is None:
            client = connect(place)
        return ask(client)
    except RefusedError as error:
        if not is_elsewhere(error):
            raise
    return ask(connect(place))  # `connect` replaces the client


def is_elsewhere(error: Exception) -> bool:
    """Return whether an error means that the node is in a different cluster than the client.

    This happens if the node was erased and started again, or was added to that other cluster. A new
    client can use the other cluster.
    """
    return isinstance(error, RefusedError) and error.code == ErrorCode.WRONG_CLUSTER


@atexit.register
def _close_all() -> None:
    for _, client in _clients.values():
        client.close()


# --- keys


def take(client: Client, name: bytes) -> bytes | None:
    """Delete a key, and return the value that it had at that moment, or None if it is absent."""
    while True:
        item = client.kv_get(name)
        if item is None:
            return None
        try:
            # Delete the key only if it still has the version that was read. The result is None if
            # somebody else has deleted the key first.
            if client.kv_delete(name, {"version": item.version}) is not None:
                return item.value
        except StateRefusedError:  # the key has changed since it was read
            continue


def put_all(client: Client, entries: Mapping[bytes, bytes], only_new: bool = False) -> None:
    """Set the keys in batches. Each batch is one transaction.

    With `only_new`, raise StateRefusedError at the first batch that has an existing key.
    """
    for batch in batches(entries.items()):
        puts = [{"put": name, "value": data} for name, data in batch]
        conditions = None
        if only_new:
            conditions = [{"kv": name, "absent": True} for name, _ in batch]
        client.execute(puts, conditions)


def delete_all(client: Client, names: list[bytes]) -> None:
    """Delete the keys in batches."""
    for batch in batches((name, None) for name in names):
        client.execute([{"delete": name} for name, _ in batch])


# --- the members


def members(client: Client) -> list[Node]:
    """Return [host, port] of each member. A dictionary shows this as its key `cluster`."""
    return members_of(client.members())


def configure(client: Client, action: str, place: Place) -> dict[str, Any]:
    """Add or delete the member at this place, and return the result in zatt's form.

    `success` in the result is False if there was nothing to do. Raises RefusedError, with the
    reason, if the change is not possible.
    """
    if action not in (_ADD, _DELETE):
        raise MalformedError(f"action must be {_ADD!r} or {_DELETE!r}, not {action!r}")
    address = address_of(place)
    is_member = any(member.address == address for member in client.members())
    should_be_member = action == _ADD
    if is_member == should_be_member:
        return {"type": "result", "success": False}
    if action == _ADD:
        try:
            client.add(address)
        except RefusedError as error:
            if error.code not in _CANNOT_JOIN:
                raise
            # The error's own text advises a command that starts a plain node, which would serve no
            # zatt clients. So give other advice.
            raise RefusedError(
                error.code,
                f"{address} {_CANNOT_JOIN[error.code]}: stop it, "
                "start it with a new data directory, and add it again",
            ) from error
    else:
        client.remove(address)
    return {"type": "result", "success": True}


def diagnose(client: Client, place: Place) -> Diagnostic:
    """Return the status of the node at this place, in zatt's form."""
    address = address_of(place)
    try:
        return describe(client.status(address), client.statistics(address))
    except NoAnswerError as error:
        raise ConnectionRefusedError(errno.ECONNREFUSED, str(error)) from error
