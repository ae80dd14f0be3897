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
from raftnet.wire.requests import NO_CLUSTER

SecretFiles = str | os.PathLike[str] | Iterable[str | os.PathLike[str]] | None
URL_VARIABLE = "RAFTNET_URL"
SERVERS_VARIABLE = "RAFTNET_SERVERS"
SERVERS_DEFAULT = "127.0.0.1:5001,127.0.0.1:5002,127.0.0.1:5003"


@dataclass(frozen=True)
class Endpoint:
    """The addresses of a cluster, and the credentials to connect to it. Get one from
    `client.endpoint`, and pass it to Client() or AsyncClient() to create another client. It is
    immutable and can be pickled, for example for a child process.

    `servers`: the addresses of nodes, as "HOST:PORT".
    `redirect`: if False, only the first server is asked, even if it is not the leader.

    The client fills in the other fields:

    `credentials`: empty, unless the cluster is secured. Each credential is an access token, with
        the fingerprint of the cluster's TLS certificate. There are several while the secret is
        being replaced; a connection then uses the one that matches the certificate it gets.
    `secret_keys`: the keys in the cluster's secret files, if the client was created with these
        files (`secret=`) instead of a URL. They are needed to create tokens.
    `store`: if the data is split into shards, the client's map of them and its age in seconds. It
        saves a new client from asking for the map, provided that the map lists one of `servers`.
    `cluster_id`: the id of the only cluster that a new client may use, or zeros for no such limit.
    """

    servers: tuple[str, ...]
    redirect: bool = True
    credentials: tuple[Credential, ...] = ()
    secret_keys: tuple[bytes, ...] = field(default=(), repr=False, compare=False)
    store: tuple[Any, float] | None = field(default=None, repr=False, compare=False)
    cluster_id: bytes = field(default=NO_CLUSTER, repr=False, compare=False)

    @property
    def secret_key(self) -> bytes:
        """The key of the first secret file, from which new tokens are derived, or b"" if no secret
        file was given."""
        if not self.secret_keys:
            return b""
        return self.secret_keys[0]

    @property
    def address(self) -> str:
        """The address of the first server."""
        return self.servers[0]

    def at(self, servers: Iterable[str]) -> Self:
        """Return a copy with these addresses and `redirect=True`. Raises MalformedError if
        `servers` is a single string."""
        if isinstance(servers, str | bytes):
            raise MalformedError("servers must be a list of addresses, not a single string")
        return replace(self, servers=tuple(servers), redirect=True, cluster_id=NO_CLUSTER)

    def only(self, address: str) -> Self:
        """Return a copy that connects only to this node, and follows no redirect to the leader."""
        return replace(self, servers=(address,), redirect=False, cluster_id=NO_CLUSTER)

    def greeting(self) -> bytes:
        """Return the encoded protocol frames with which a client greets a node. They are the first
        on a connection, except that a secured one sends its token before them. Only raftnet's own
        connections need this."""
        return greeting.FRAME


def endpoint_of(
    servers: Iterable[str] | str | Endpoint | None,
    redirect: bool = True,
    secret: SecretFiles = None,
) -> Endpoint:
    """Return the Endpoint for the arguments of a client. Raises MalformedError.

    The addresses come from the first of: `servers`, RAFTNET_URL, RAFTNET_SERVERS, the default. The
    credential comes from the first of: `secret`, a URL in `servers`, RAFTNET_URL,
    RAFTNET_SECRET_FILE, a URL in RAFTNET_SERVERS. But if `servers` is already an Endpoint, the
    environment is ignored."""
    paths = secret_paths(secret)
    if isinstance(servers, Endpoint):
        endpoint = servers
    elif servers is None:
        endpoint = _from_environment()
        if not paths:
            endpoint = _with_credential_of_environment(endpoint)
    else:
        endpoint = _from_argument(servers)
        if not paths and not endpoint.credentials:
            endpoint = _with_credential_of_environment(endpoint)
    if paths:
        endpoint = with_secrets(endpoint, paths)
    if not redirect:
        endpoint = replace(endpoint, redirect=False)
    return endpoint


def default_servers() -> list[str]:
    """Return the addresses in the environment, else those of a cluster on this machine."""
    return list(_from_environment().servers)


def secret_paths(secret: SecretFiles) -> list[str]:
    """Return the paths in a `secret` argument."""
    if isinstance(secret, str | os.PathLike):
        return [os.fspath(secret)]
    return [os.fspath(path) for path in secret or ()]


def with_secrets(endpoint: Endpoint, paths: list[str]) -> Endpoint:
    """Return a copy of the endpoint with the root credentials of these secret files. Raises
    MalformedError."""
    from raftnet.security.secret import read_secret  # importing hashlib is slow

    try:
        secrets = [read_secret(path) for path in paths]
    except MalformedError as error:  # the path may be a URL by mistake
        raise MalformedError(hide_tokens(str(error))) from None
    for secret in secrets:
        if secret.warning:
            logs.warn(secret.warning)
    return replace(
        endpoint,
        credentials=tuple(secret.credential() for secret in secrets),
        secret_keys=tuple(secret.key for secret in secrets),
    )


def _from_argument(servers: Iterable[str] | str) -> Endpoint:
    if isinstance(servers, str):
        servers = servers.split(",")
    addresses = tuple(servers)
    text = ",".join(addresses)
    if "@" in text or is_url(text):
        return _from_url(text)
    if hide_tokens(text) != text:
        # The text seems to contain a token. Validate it now: if it is invalid, `read_addresses`
        # raises an error that hides the token, whereas a later error would show it.
        read_addresses(text)
    return Endpoint(addresses)


def _from_url(text: str) -> Endpoint:
    addresses, credential = read_url(text)
    return Endpoint(tuple(addresses), credentials=(credential,))


def _from_environment() -> Endpoint:
    name = SERVERS_VARIABLE
    if os.environ.get(URL_VARIABLE):
        name = URL_VARIABLE
    text = os.environ.get(name) or SERVERS_DEFAULT
    with _prefix_errors_with(name):
        if name == URL_VARIABLE or is_url(text):
            return _from_url(text)
        return Endpoint(tuple(read_addresses(text)))


def _with_credential_of_environment(endpoint: Endpoint) -> Endpoint:
    """Return the endpoint with the credential of RAFTNET_URL, RAFTNET_SECRET_FILE or a URL in
    RAFTNET_SERVERS, in that order. Without any of these, return it unchanged."""
    if os.environ.get(URL_VARIABLE):
        return _from_environment().at(endpoint.servers)  # the URL's credential, with our addresses
    path = os.environ.get(SECRET_VARIABLE)
    if path:
        with _prefix_errors_with(SECRET_VARIABLE):
            return with_secrets(endpoint, [path])
    if is_url(os.environ.get(SERVERS_VARIABLE, "")):
        return _from_environment().at(endpoint.servers)
    return endpoint


@contextlib.contextmanager
def _prefix_errors_with(variable: str) -> Iterator[None]:
    """Put the name of an environment variable before the text of a MalformedError."""
    try:
        yield
    except MalformedError as error:
        raise MalformedError(f"{variable}: {error}") from error
