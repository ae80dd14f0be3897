"""The cluster behind the dictionaries of a program.

Rules: all dictionaries that were given the same node share a client, as programs make one for every
page that they show. Where no node answers, ConnectionRefusedError is raised at once, which programs
of zatt catch. Any number of threads may call.
"""

import atexit
import contextlib
import errno
from collections.abc import Callable, Iterator, Mapping
from typing import Any, TypeVar

from raftnet.client.blocking.link import ask_node
from raftnet.client.client import Client
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint, endpoint_of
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

_CONNECT_S, _CONNECT_S_MAX = 1.0, 10.0  # on a usual network, and on a slow one
_AT_ONCE = 1_000  # keys in one request
_AT_ONCE_BYTES = 1 << 20  # and how large it is, unless one key alone is larger
_ADD, _DELETE = "add", "delete"
_WAS_ELSEWHERE: dict[int, str] = {
    ErrorCode.REMOVED: "was removed from its cluster",
    ErrorCode.NOT_EMPTY: "already has data",
}

Result = TypeVar("Result")
Place = tuple[str, int]  # (address, port), as programs have it

# By the address or URL that was given: the cluster id, and the client.
_clients: dict[str | Endpoint, tuple[bytes, Client]] = {}


class UrlPlace(tuple[str, int]):
    """The first address of a URL. The rest is in `endpoint`, so printing it shows no token."""

    endpoint: Endpoint


def place_of(addr: str, port: int | None) -> Place:
    """Return the place for a host and a port, or for a URL alone. Raises MalformedError."""
    if "@" not in str(addr):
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
    return place.endpoint if isinstance(place, UrlPlace) else address_of(place)


def address_of(place: Place) -> str:
    """host:port; raises MalformedError."""
    host, port = place
    found = format_address("127.0.0.1" if host == "localhost" else host, port)
    parse_address(found)
    return found


def _refuse(text: str) -> None:
    raise ConnectionRefusedError(errno.ECONNREFUSED, text.partition("; retrying")[0])


def connect(place: Place) -> Client:
    """The client for the cluster of the node there, which answers."""
    key = _key_of(place)
    endpoint = endpoint_of(key)
    status = _first_status(endpoint)
    known, client = _clients.get(key, (NO_CLUSTER, None))
    if client is None or status.cluster_id not in (known, NO_CLUSTER):
        # A client keeps to the cluster that it met first, and this may be a new one.
        old, client = client, Client(endpoint, nobody=_refuse)
        _clients[key] = status.cluster_id, client
        if old is not None:
            old.close()
    client.learn(status)
    return client


def _first_status(endpoint: Endpoint) -> NodeStatus:
    """Return the status of the first server that answers, or raise the last one's error."""
    servers = endpoint.servers
    for start in range(len(servers) - 1):
        with contextlib.suppress(ConnectionRefusedError, RefusedError):
            return _status(endpoint.only(servers[start]), servers[start + 1 :])
    return _status(endpoint.only(servers[-1]), ())


def _status(node: Endpoint, rivals: tuple[str, ...]) -> NodeStatus:
    try:
        return decode_status(
            ask_node(
                node,
                Kind.STATUS,
                b"",
                Kind.STATUS_REPLY,
                clock() + _CONNECT_S_MAX,
                _CONNECT_S,
                rivals,
            )
        )
    except NoAnswerError as error:
        raise ConnectionRefusedError(errno.ECONNREFUSED, str(error)) from error


def call(place: Place, ask: Callable[[Client], Result]) -> Result:
    """What the cluster of that node gives."""
    found = _clients.get(_key_of(place))
    try:
        return ask(connect(place) if found is None else found[1])
    except RefusedError as error:
        if not is_elsewhere(error):
            raise
    return ask(connect(place))


def is_elsewhere(error: Exception) -> bool:
    """Whether the node is in another cluster than the client knew: it was erased and started anew,
    or taken in there. A new client knows that one."""
    return isinstance(error, RefusedError) and error.code == ErrorCode.WRONG_CLUSTER


@atexit.register
def _close_all() -> None:
    for _, client in _clients.values():
        client.close()


# --- keys


def take(client: Client, name: bytes) -> bytes | None:
    """Remove a key, and give the value that it had then; None where it is absent."""
    while (found := client.kv_get(name)) is not None:
        try:
            if client.kv_delete(name, {"version": found.version}) is not None:
                return found.value
        except StateRefusedError:  # it has another value by now
            continue
    return None


def put_all(client: Client, entries: Mapping[bytes, bytes], only_new: bool = False) -> None:
    """Set the keys, many with one request; each request is done as a whole or not at all. With
    `only_new`, raises StateRefusedError for one with a key that is there."""
    for part in _parts(entries):
        client.execute(
            [{"put": name, "value": entries[name]} for name in part],
            [{"kv": name, "absent": True} for name in part] if only_new else None,
        )


def delete_all(client: Client, names: list[bytes]) -> None:
    """Remove the keys, many with one request."""
    for part in _parts(dict.fromkeys(names, b"")):
        client.execute([{"delete": name} for name in part])


def _parts(entries: Mapping[bytes, bytes]) -> Iterator[list[bytes]]:
    part: list[bytes] = []
    size = 0
    for name, data in entries.items():
        if part and (len(part) == _AT_ONCE or size + len(data) > _AT_ONCE_BYTES):
            yield part
            part, size = [], 0
        part.append(name)
        size += len(data) + 2 * len(name)
    if part:
        yield part


# --- the members


def members(client: Client) -> list[Node]:
    """What the key `cluster` has now."""
    return members_of(client.members())


def configure(client: Client, action: str, place: Place) -> dict[str, Any]:
    """Add or delete a member, as zatt's clients ask for it; `success` is False where there was
    nothing to do. Raises RefusedError with the reason where it cannot be done."""
    if action not in (_ADD, _DELETE):
        raise MalformedError(f"action must be {_ADD!r} or {_DELETE!r}, not {action!r}")
    address = address_of(place)
    is_member = any(each.address == address for each in client.members())
    if is_member == (action == _ADD):
        return {"type": "result", "success": False}
    if action == _ADD:
        try:
            client.add(address)
        except RefusedError as error:
            if error.code not in _WAS_ELSEWHERE:
                raise
            # The client's advice is the command line of a node that serves no zatt client.
            raise RefusedError(
                error.code,
                f"{address} {_WAS_ELSEWHERE[error.code]}: stop it, "
                "start it with a new data directory, and add it again",
            ) from error
    else:
        client.remove(address)
    return {"type": "result", "success": True}


def diagnose(client: Client, place: Place) -> Diagnostic:
    """What the node there says of itself."""
    address = address_of(place)
    try:
        return describe(client.status(address), client.statistics(address))
    except NoAnswerError as error:
        raise ConnectionRefusedError(errno.ECONNREFUSED, str(error)) from error
