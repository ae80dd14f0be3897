"""TLS 1.3 without I/O: the caller passes in the bytes that it received, and sends those returned.

Nodes, both clients and the web process use this module instead of the TLS sockets of `ssl` and
asyncio. Those cannot half-close, and asyncio's take 280 KiB each. Here the caller owns the TCP
socket, and can half-close it without involving TLS.

A client trusts a server by its *pin*, the fingerprint of its certificate. A `Credential` is an
access token with a pin. While the cluster's secret is being replaced, a node has several
certificates, and a client may have several credentials. A client asks for a certificate by sending
PIN.raftnet as the server name.
"""

import contextlib
import functools
import ssl
from collections.abc import Sequence
from typing import Self

from raftnet.errors import FrameError, PinError
from raftnet.security.credentials import Credential
from raftnet.security.secret import Secret, damaged, pin_of

FIRST_BYTE = 0x16  # the first byte of a TLS handshake; a frame without TLS begins with 0
# The largest record. A MemoryBIO never shrinks, so it is never given more at once.
RECORD_BYTES = 16 * 1024
_NAME_SUFFIX = ".raftnet"


class Tls:
    """One end of a TLS connection. After a method has raised FrameError, it is unusable."""

    __slots__ = (
        "_credentials",
        "_incoming",
        "_is_fresh",
        "_outgoing",
        "_ssl",
        "credential",
        "has_ended",
        "is_established",
    )

    def __init__(self, context: ssl.SSLContext, credentials: Sequence[Credential] = ()) -> None:
        """Make the server's end, or with `credentials` a client's end (see `client`)."""
        self.is_established = False
        self.has_ended = False  # the other end has sent close_notify
        self.credential: Credential | None = None  # a client's credential whose pin has matched
        self._credentials = credentials  # empty at the server's end
        self._is_fresh = True  # no byte has been received yet
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        server_name = None
        if credentials:  # ask for the certificate of the first credential
            server_name = credentials[0].pin + _NAME_SUFFIX
        self._ssl = context.wrap_bio(
            self._incoming,
            self._outgoing,
            server_side=server_name is None,
            server_hostname=server_name,
        )

    @classmethod
    def client(cls, credentials: Sequence[Credential]) -> Self:
        """Return a client's end. It asks for the first of the pins, but accepts any of them."""
        assert credentials
        return cls(_client_context(), credentials)

    @property
    def context(self) -> ssl.SSLContext:
        """The connection's context. At a server, it identifies the certificate that was shown."""
        return self._ssl.context

    def handshake(self, data: bytes = b"") -> bytes:
        """Continue the handshake, and return the bytes to send. A client starts with no data.

        `data` are the bytes that were received. Call this until `is_established` is true. Then call
        `decrypt(b"")` to get any application data that arrived with the handshake.

        Only a client has `_credentials`. It raises PinError if the server's certificate matches
        none of their pins, or if the server answers without TLS.
        """
        if data and self._is_fresh:
            self._is_fresh = False
            if self._credentials and data[0] == 0:  # only an unencrypted frame starts with 0
                raise PinError("the node has no secret and does not use TLS", is_plain=True)
        self._incoming.write(data)
        try:
            self._ssl.do_handshake()
        except ssl.SSLWantReadError:  # the handshake needs more bytes from the other end
            return self._outgoing.read()
        except ssl.SSLError as error:
            raise FrameError(f"the TLS handshake failed: {_reason(error)}") from None
        if self._credentials:
            pin = pin_of(self._ssl.getpeercert(binary_form=True) or b"")
            matching = (credential for credential in self._credentials if credential.pin == pin)
            self.credential = next(matching, None)
            if self.credential is None:
                raise PinError(f"the node has a different secret (pin {pin})")
        self.is_established = True
        return self._outgoing.read()

    def encrypt(self, data: bytes | memoryview) -> bytes:
        """Return the TLS records for this data. They must all be sent, in order."""
        if len(data) > RECORD_BYTES:  # work in pieces, because OpenSSL's buffer never shrinks
            view = memoryview(data)
            return b"".join(
                [
                    self.encrypt(view[start : start + RECORD_BYTES])
                    for start in range(0, len(view), RECORD_BYTES)
                ]
            )
        try:
            self._ssl.write(data)
        except ssl.SSLError as error:
            raise FrameError(f"TLS failed: {_reason(error)}") from None
        return self._outgoing.read()

    def decrypt(self, data: bytes | memoryview) -> bytes:
        """Take received bytes, and return the plain text of the records that they complete.

        The result may be empty.
        """
        if len(data) > RECORD_BYTES:  # work in pieces, because OpenSSL's buffer never shrinks
            view = memoryview(data)
            return b"".join(
                [
                    self.decrypt(view[start : start + RECORD_BYTES])
                    for start in range(0, len(view), RECORD_BYTES)
                ]
            )
        if self.has_ended:  # the other end has sent close_notify
            return b""
        incoming = self._incoming
        plain = []
        incoming.write(data)
        try:
            while incoming.pending:  # each read returns one record
                record = self._ssl.read(RECORD_BYTES)
                if not record:
                    self.has_ended = True
                    break
                plain.append(record)
        except ssl.SSLWantReadError:  # the last record is incomplete
            pass
        except ssl.SSLZeroReturnError:
            self.has_ended = True
        except ssl.SSLError as error:
            raise FrameError(f"a TLS record is damaged: {_reason(error)}") from None
        return b"".join(plain)

    def close(self) -> bytes:
        """Return the last bytes to send: close_notify, or after a FrameError the alert."""
        with contextlib.suppress(ssl.SSLError):  # the other end's close_notify is not awaited
            self._ssl.unwrap()
        return self._outgoing.read()


def _reason(error: ssl.SSLError) -> str:
    """Return OpenSSL's reason for an error as plain words, such as "wrong version number"."""
    reason = getattr(error, "reason", None) or str(error)
    return reason.lower().replace("_", " ")


def _new_context(protocol: int) -> ssl.SSLContext:
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.set_ecdh_curve("prime256v1")  # the default is seven times slower in OpenSSL 3.0
    return context


@functools.cache
def _client_context() -> ssl.SSLContext:
    context = _new_context(ssl.PROTOCOL_TLS_CLIENT)
    # `Tls.handshake` checks the pin, which replaces both of these checks.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_NONE
    return context


def server_context(certificate_path: str, key_path: str | None = None) -> ssl.SSLContext:
    """Return a server's context. Raises OSError, of which ssl.SSLError is a subclass."""
    context = _new_context(ssl.PROTOCOL_TLS_SERVER)
    context.num_tickets = 0  # send no tickets for resuming a session
    context.load_cert_chain(certificate_path, key_path, password="")  # never prompt for one
    return context


class Certificates:
    """The certificates of a node's secrets. A client selects one by its server name, PIN.raftnet,
    and otherwise gets the first. Raises MalformedError if a secret file cannot be used."""

    def __init__(self, secrets: Sequence[Secret]) -> None:
        self._secrets: dict[ssl.SSLContext, Secret] = {}
        for secret in secrets:
            try:
                with secret.plain_file() as path:
                    self._secrets[server_context(path)] = secret
            except OSError as error:
                raise damaged(secret.path, "OpenSSL rejects its key or certificate") from error

    def accept(self, hello: bytes = b"") -> Tls:
        """Return the server's end of a connection whose first record is `hello`.

        The certificate is chosen by searching the bytes of `hello` for each server name. The usual
        way would be an `sni_callback`, but with one, Python prints a traceback whenever a client
        sends a name that is not ASCII.
        """
        for context, secret in self._secrets.items():
            if (secret.pin + _NAME_SUFFIX).encode() in hello:
                return Tls(context)
        first_context = next(iter(self._secrets))
        return Tls(first_context)

    def secret_of(self, tls: Tls) -> Secret:
        """Return the secret whose certificate was shown on this connection."""
        return self._secrets[tls.context]
