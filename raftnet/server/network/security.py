"""Security: the ways in which a node with a secret accepts and opens connections.

A node without a secret has no Security, and does not import this file or `ssl`.
"""

from collections.abc import Sequence

from raftnet.security.secret import Secret
from raftnet.security.tls import Certificates, Tls
from raftnet.wire.auth import encode_auth
from raftnet.wire.frames import Kind, encode_frame


class Security:
    """A node's secrets, newest first, and the TLS certificates and credentials made from them.

    With `allows_plain`, connections without TLS are accepted and have all rights, and the node
    connects without TLS to a node that has no secret.
    """

    def __init__(self, secrets: Sequence[Secret], allows_plain: bool) -> None:
        self.secrets = list(secrets)
        self.allows_plain = allows_plain
        self.certificates = Certificates(secrets)
        self.credentials = [secret.credential() for secret in secrets]

    def dial(self) -> Tls:
        """Return the TLS state for a new outgoing connection to another node."""
        return Tls.client(self.credentials)

    def auth_frame(self, tls: Tls) -> bytes:
        """Return the AUTH frame that an outgoing connection sends after its TLS handshake."""
        assert tls.credential is not None
        return encode_frame(Kind.AUTH, 0, encode_auth(tls.credential.token))
