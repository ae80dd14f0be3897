"""HTTPS: a TLS layer between a socket and an HTTP connection.

The HTTP connection exists from the start, so its limits also cover the handshake. Data is encrypted
as it is written and nothing is buffered here afterwards, so the socket's back-pressure and its
count of unacknowledged bytes (http/arrival.py) keep their meaning.
"""

import asyncio
import ssl
from typing import Any

from raftnet.errors import FrameError
from raftnet.security.tls import FIRST_BYTE, Tls
from raftnet.web.http.connection import Connection
from raftnet.web.http.messages import Problem


class TlsLayer(asyncio.BufferedProtocol, asyncio.Transport):
    """The protocol of a socket, and the transport of the HTTP connection on it.

    The layer is *open* once it can send: after the TLS handshake, or once the client turns out to
    use plain HTTP, which gets an unencrypted error. Until then, output waits in `_early_output`.
    `_has_written_end` says that our sending side is closed, or will be once the layer is open.
    """

    def __init__(self, context: ssl.SSLContext, connection: Connection) -> None:
        super().__init__()
        self._context = context
        self._connection = connection
        self._socket: asyncio.Transport
        self._tls: Tls | None = None  # made when the first byte arrives
        self._is_open = False  # the handshake is done, or the client does not use TLS
        self._early_output = b""  # a refusal that was written before the layer was open
        self._has_read_end = False  # the client has closed its side
        self._has_written_end = False  # our side is closed, or will be once the layer is open

    # --- called by the event loop

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Start the HTTP connection."""
        assert isinstance(transport, asyncio.Transport)
        self._socket = transport
        self._connection.connection_made(self)

    def connection_lost(self, exc: Exception | None) -> None:
        """End the HTTP connection, and free OpenSSL's buffers at once."""
        self._tls = None
        self._is_open = False
        self._connection.connection_lost(exc)

    def get_buffer(self, sizehint: int) -> memoryview:
        """Return the buffer that all connections share."""
        return self._connection.get_buffer(sizehint)

    def buffer_updated(self, nbytes: int) -> None:
        """Decrypt the bytes that arrived, and pass them on in the same buffer."""
        if self._is_open and self._has_written_end:
            return  # the last response has been sent, so the input is discarded
        buffer = self.get_buffer(-1)  # -1: any size
        if self._tls is None:  # these are the connection's first bytes
            if buffer[0] != FIRST_BYTE:  # every TLS handshake begins with this byte
                self._refuse_plain_http()
                return
            self._tls = Tls(self._context)
            self._connection.handshake_began()
        tls = self._tls
        try:
            if self._is_open:
                plain = tls.decrypt(buffer[:nbytes])
            else:
                plain = self._handshake(tls, bytes(buffer[:nbytes]))
        except FrameError:  # the bytes are not valid TLS, or the handshake has failed
            self._socket.write(tls.close())  # the alert tells the client what was wrong
            self.abort()
            return
        for start in range(0, len(plain), len(buffer)):  # the plain text may exceed the buffer
            if not self.is_closing():
                piece = plain[start : start + len(buffer)]
                buffer[: len(piece)] = piece
                self._connection.buffer_updated(len(piece))
        if tls.has_ended:  # the client has sent close_notify
            self.eof_received()

    def _handshake(self, tls: Tls, data: bytes) -> bytes:
        """Continue the handshake, and return any data that follows it."""
        self._socket.write(tls.handshake(data))
        if not tls.is_established:
            return b""
        self._connection.handshake_ended()
        self._open()
        if self._has_written_end:  # the connection was already refused, so discard its input
            return b""
        return tls.decrypt(b"")  # the data that arrived with the end of the handshake

    def _refuse_plain_http(self) -> None:
        """Tell a client that does not use TLS, in plain HTTP, to use HTTPS."""
        if not self._has_written_end:  # otherwise an earlier error is already waiting to be sent
            self._connection.refuse(
                Problem(400, "this port serves HTTPS: use https:// instead of http://")
            )
        self._open()

    def _open(self) -> None:
        """Mark the layer as open, and do what had to wait: send any early output, such as a "server
        full" error, and close our sending side if that was requested."""
        self._is_open = True
        if self._early_output:
            self.write(self._early_output)
        if self._has_written_end:
            self._has_written_end = False  # or `write_eof` would assume close_notify was sent
            self.write_eof()

    def eof_received(self) -> bool:
        """Pass on the client's half-close, whether by TCP or by TLS's close_notify. Return True, so
        that asyncio leaves it to this layer to close the socket."""
        if not self._has_read_end:
            self._has_read_end = True
            if not self._connection.eof_received():  # True means that it still has to respond
                self.close()
        return True

    def pause_writing(self) -> None:
        """Pass on the back-pressure."""
        self._connection.pause_writing()

    def resume_writing(self) -> None:
        """Pass on the end of the back-pressure."""
        self._connection.resume_writing()

    # --- called by the HTTP connection

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Encrypt and send the data. Before the handshake has ended, keep it for later."""
        if not self._is_open:
            self._early_output += data
        elif not self.is_closing():
            if self._tls is None:  # the refusal of plain HTTP
                self._socket.write(data)
            else:
                self._socket.write(self._tls.encrypt(memoryview(data)))

    def can_write_eof(self) -> bool:
        """Return True: TLS 1.3 can half-close."""
        return True

    def write_eof(self) -> None:
        """Send close_notify, and half-close the socket."""
        self._send_close_notify()
        if self._is_open:
            self._socket.write_eof()

    def close(self) -> None:
        """Send close_notify, and close the socket once everything has left."""
        self._send_close_notify()
        self._socket.close()

    def _send_close_notify(self) -> None:
        """Send TLS's close_notify once, if that is possible, and mark our side as closed."""
        if (
            self._tls is not None
            and self._is_open
            and not (self._has_written_end or self.is_closing())
        ):
            self._socket.write(self._tls.close())
        self._has_written_end = True

    def abort(self) -> None:
        """Close the socket at once."""
        self._socket.abort()

    def is_closing(self) -> bool:
        """Return whether the socket is closing or closed."""
        return self._socket.is_closing()

    def pause_reading(self) -> None:
        """Leave further bytes in the socket."""
        self._socket.pause_reading()

    def resume_reading(self) -> None:
        """Read from the socket again."""
        self._socket.resume_reading()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set the limits of the socket's buffer."""
        self._socket.set_write_buffer_limits(high, low)

    def get_write_buffer_size(self) -> int:
        """Return the number of encrypted bytes that wait to be sent."""
        return self._socket.get_write_buffer_size()

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return a detail of the socket."""
        return self._socket.get_extra_info(name, default)
