"""Reads the arguments of Client() and AsyncClient()."""

import os
import re
from collections.abc import Callable, Iterable

from raftnet.client.core.endpoint import Endpoint, SecretFiles, endpoint_of
from raftnet.client.core.nodes import Nodes
from raftnet.client.core.resume import Resume
from raftnet.client.core.unreachable import NoClusterWarning
from raftnet.client.values.arguments import (
    TEXT_TYPES,
    ArgumentTypeError,
    check_callback,
    checked_path,
    flag,
    wrong_type,
)
from raftnet.errors import MalformedError
from raftnet.wire.requests import SESSION_BYTES

Servers = Iterable[str] | str | Endpoint | None
Listener = Callable[[str], None] | None
# SESSION:SEQUENCE:NUMBER. The token of a NoAnswerError may have no number.
_RESUME_TOKEN = r"([0-9a-f]{32}):([0-9]{1,19})(?::([0-9a-f]{8}|[0-9a-f]{16}))?"


def nodes_of(
    servers: Servers, redirect: bool, secret: SecretFiles, nobody: Listener, redirected: Listener
) -> Nodes:
    """Check the arguments that say where a new client connects, and return its Nodes.

    `nobody` is a callback for when no node is reachable, and `redirected` one for a redirect to the
    leader. Raises MalformedError.
    """
    check_callback(nobody, "nobody")
    check_callback(redirected, "redirected")
    endpoint = endpoint_of(
        _checked_servers(servers), flag(redirect, "redirect"), _secret_paths(secret)
    )
    try:
        nodes = Nodes(endpoint, nobody or None, redirected or None)
    except MalformedError as error:
        raise MalformedError(f"servers: {error}") from None
    if not nobody:  # no callback was given, so use the default warning
        nodes.nobody = NoClusterWarning(nodes)
    return nodes


def _checked_servers(servers: Servers) -> Servers:
    """Return the `servers` argument, with any iterable of addresses as a list. Raises
    ArgumentTypeError for a wrong type."""
    if isinstance(servers, Endpoint):
        if isinstance(servers.servers, TEXT_TYPES):
            raise wrong_type("an Endpoint's servers", "a tuple of addresses", servers.servers)
        return servers
    if isinstance(servers, str | None):
        return servers
    if isinstance(servers, Iterable) and not isinstance(servers, TEXT_TYPES):
        servers = list(servers)
        if all(isinstance(address, str) for address in servers):
            return servers
    raise wrong_type(
        "servers", 'a URL, an address such as "127.0.0.1:5001", or a list of addresses', servers
    )


def _secret_paths(secret: SecretFiles) -> list[str]:
    """Return the `secret` argument, which is None, one path or several, as a list of paths."""
    # None and [] mean no secret. But "" is an invalid path, which `checked_path` refuses below.
    if not secret and not isinstance(secret, str):
        return []
    if isinstance(secret, bytes):  # probably the file's contents, which no error may show
        raise ArgumentTypeError("secret must be the path of the secret file, not bytes")
    if isinstance(secret, str | os.PathLike) or not isinstance(secret, Iterable):
        secret = [secret]  # one path, or a value of a wrong type that `checked_path` refuses
    return [checked_path(path, "secret") for path in secret]


def checked_resume(resume: Resume | str | None) -> Resume | None:
    """Check a resume token, which identifies a write that a new client is to repeat.

    A text is parsed to (session, sequence, number). `sequence` is the write's position in its
    session. `number` has a checksum of the write, or is None. A tuple is returned unchanged, and
    may lack `number`. Raises MalformedError.
    """
    if resume is None:
        return None
    if isinstance(resume, str):
        token = re.fullmatch(_RESUME_TOKEN, resume.strip())
        if token:
            session, sequence, hex_number = token.groups()
            number = None
            if hex_number:
                number = int(hex_number, 16)
            return bytes.fromhex(session), int(sequence), number
    match resume:
        case (bytes() as session, int()) | (bytes() as session, int(), int() | None):
            if len(session) == SESSION_BYTES:
                return resume
    raise wrong_type("resume", "the resume_token of a client", resume)
