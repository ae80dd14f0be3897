"""Security: the ways in which a node with a secret accepts and opens connections.

A node without a secret has no Security, and does not import this file or `ssl`.
"""

from collections.abc import Sequence

from raftnet.security.secret import Secret
from raftnet.security.tls import Certificates, Tls
from raftnet.wire.auth import encode_auth
from raftnet.wire.frames import Kind, encode_frame


class Security:
    """A node's secrets, newest first. With `allows_plain`, connections without TLS count as root,
    and the node dials without TLS if the other node has no secret."""

    def __init__(self, secrets: Sequence[Secret], allows_plain: bool) -> None:
        self.secrets = list(secrets)
        self.allows_plain = allows_plain
        self.certificates = Certificates(secrets)
        self.credentials = [secret.credential() for secret in secrets]

    def dial(self) -> Tls:
        """Return the client's end of a new connection to another node."""
        return Tls.client(self.credentials)

    def auth_frame(self, tls: Tls) -> bytes:
        """Return the first frame of a connection that `dial` began."""
        assert tls.credential is not None
        return encode_frame(Kind.AUTH, 0, encode_auth(tls.credential.token))
