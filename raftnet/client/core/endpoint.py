"""Endpoint: the addresses of a cluster, and the settings of connections to it.

Every connection that a client opens is made from an Endpoint, and every other Endpoint is derived
from the first with `at` or `only`. So a setting that is added here reaches all connections.
"""

import contextlib
import os
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from typing import Any, Self

from raftnet.client.core import logs
from raftnet.errors import MalformedError
from raftnet.input.addresses import read_addresses
from raftnet.input.redaction import hide_tokens
from raftnet.security import SECRET_VARIABLE
from raftnet.security.credentials import Credential, is_url, read_url
from raftnet.wire import greeting

SecretFiles = str | os.PathLike[str] | Iterable[str | os.PathLike[str]] | None
URL_VARIABLE = "RAFTNET_URL"
SERVERS_VARIABLE = "RAFTNET_SERVERS"
SERVERS_DEFAULT = "127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003"


@dataclass(frozen=True)
class Endpoint:
    """Where a cluster is, and how to connect to it: Client(other.endpoint) makes a second client.

    It is plain data, and can be pickled. Without `redirect`, only the first server is asked.
    With `credentials`, every connection uses TLS and sends the token whose pin the node matches.
    `secret_keys` has the key of each credential's secret file, if files were given.
    `store` is the map of a sharded store and its age in seconds. A client begins with that map if
    it lists one of the servers."""

    servers: tuple[str, ...]
    redirect: bool = True
    credentials: tuple[Credential, ...] = ()
    secret_keys: tuple[bytes, ...] = field(default=(), repr=False, compare=False)
    store: tuple[Any, float] | None = field(default=None, repr=False, compare=False)

    @property
    def secret_key(self) -> bytes:
        """The key from which new tokens are derived: that of the first secret file, if any."""
        return self.secret_keys[0] if self.secret_keys else b""

    @property
    def address(self) -> str:
        """The address of the first server."""
        return self.servers[0]

    def at(self, servers: Iterable[str]) -> Self:
        """Return the same cluster at these addresses, following redirects."""
        if isinstance(servers, str | bytes):
            raise MalformedError("servers must be a list of addresses, not a single string")
        return replace(self, servers=tuple(servers), redirect=True)

    def only(self, address: str) -> Self:
        """Return one node of the same cluster."""
        return replace(self, servers=(address,), redirect=False)

    def greeting(self) -> bytes:
        """Return the frames with which each connection begins, after AUTH if it has a token."""
        return greeting.FRAME


def endpoint_of(
    servers: Iterable[str] | str | Endpoint | None,
    redirect: bool = True,
    secret: SecretFiles = None,
) -> Endpoint:
    """Return the Endpoint for the arguments of a client. Raises MalformedError.

    The addresses come from the first of: `servers`, RAFTNET_URL, RAFTNET_SERVERS, the default. The
    credential comes from the first of: `secret`, a URL in `servers`, RAFTNET_URL,
    RAFTNET_SECRET_FILE, a URL in RAFTNET_SERVERS. The environment never changes an Endpoint."""
    paths = secret_paths(secret)
    if isinstance(servers, Endpoint):
        endpoint = servers
    else:
        endpoint = _from_environment() if servers is None else _from_argument(servers)
        if not paths and (servers is None or not endpoint.credentials):
            endpoint = _with_credential_of_environment(endpoint)
    if paths:
        endpoint = with_secrets(endpoint, paths)
    return endpoint if redirect else replace(endpoint, redirect=False)


def default_servers() -> list[str]:
    """Return the addresses in the environment, else those of a cluster on this machine."""
    return list(_from_environment().servers)


def secret_paths(secret: SecretFiles) -> list[str]:
    """Return the paths in a `secret` argument."""
    if isinstance(secret, str | os.PathLike):
        return [os.fspath(secret)]
    return [os.fspath(path) for path in secret or ()]


def with_secrets(endpoint: Endpoint, paths: list[str]) -> Endpoint:
    """Return the endpoint with root's credentials from these files. Raises MalformedError."""
    from raftnet.security.secret import read_secret  # importing hashlib is slow

    try:
        secrets = [read_secret(path) for path in paths]
    except MalformedError as error:  # the path may be a URL by mistake
        raise MalformedError(hide_tokens(str(error))) from None
    for each in secrets:
        if each.warning:
            logs.warn(each.warning)
    return replace(
        endpoint,
        credentials=tuple(each.credential() for each in secrets),
        secret_keys=tuple(each.key for each in secrets),
    )


def _from_argument(servers: Iterable[str] | str) -> Endpoint:
    addresses = tuple(servers.split(",") if isinstance(servers, str) else servers)
    text = ",".join(addresses)
    if "@" in text or is_url(text):
        return _from_url(text)
    if hide_tokens(text) != text:
        read_addresses(text)  # unlike later errors, its error hides the token
    return Endpoint(addresses)


def _from_url(text: str) -> Endpoint:
    addresses, credential = read_url(text)
    return Endpoint(tuple(addresses), credentials=(credential,))


def _from_environment() -> Endpoint:
    name = URL_VARIABLE if os.environ.get(URL_VARIABLE) else SERVERS_VARIABLE
    text = os.environ.get(name) or SERVERS_DEFAULT
    with _naming(name):
        if name == URL_VARIABLE or is_url(text):
            return _from_url(text)
        return Endpoint(tuple(read_addresses(text)))


def _with_credential_of_environment(endpoint: Endpoint) -> Endpoint:
    if not os.environ.get(URL_VARIABLE):
        if path := os.environ.get(SECRET_VARIABLE):
            with _naming(SECRET_VARIABLE):
                return with_secrets(endpoint, [path])
        if not is_url(os.environ.get(SERVERS_VARIABLE, "")):
            return endpoint
    return _from_environment().at(endpoint.servers)


@contextlib.contextmanager
def _naming(variable: str) -> Iterator[None]:
    try:
        yield
    except MalformedError as error:
        raise MalformedError(f"{variable}: {error}") from error
