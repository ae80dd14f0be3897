"""SecureConnection: a Connection whose bytes go through TLS.

TLS sends data in *records*, which must leave in the order of their encryption. So frames wait
unencrypted in `_out`, where urgent ones can still overtake, and only the record that is about to
leave is encrypted. If the kernel takes a part of it, the rest (`unsent`) is sent before anything
else.
"""

import socket
from typing import Any, cast

from raftnet.errors import FrameError
from raftnet.security.tls import RECORD_BYTES, Tls
from raftnet.server.network.connection import Connection
from raftnet.wire.frames import FrameReader


class _EncryptingSocket:
    """A non-blocking socket whose `send` encrypts. Everything else goes to the socket itself."""

    __slots__ = ("_sock", "_tls", "recv_into", "unsent")

    def __init__(self, sock: socket.socket, tls: Tls) -> None:
        self._sock = sock
        self._tls = tls
        self.recv_into = sock.recv_into
        self.unsent = b""  # the rest of a record whose data was reported as sent

    def __getattr__(self, name: str) -> Any:
        return getattr(self._sock, name)

    def send(self, data: bytes | memoryview) -> int:
        """Send the rest of the previous record, then as much of the data as the kernel takes.

        Return how many bytes of `data` were encrypted. A part of their last record may stay in
        `unsent`.
        """
        taken = 0
        while not self.unsent or self._send_unsent():  # until the kernel takes no more
            if taken == len(data):
                break
            piece = data[taken : taken + RECORD_BYTES]
            taken += len(piece)
            try:
                self.unsent = self._tls.encrypt(piece)
            except FrameError as error:
                raise ConnectionError(str(error)) from None
        return taken

    def _send_unsent(self) -> bool:
        """Try to send the rest of the current record, and return whether all of it has left."""
        try:
            sent = self._sock.send(self.unsent)
        except BlockingIOError:
            return False
        self.unsent = self.unsent[sent:]
        return not self.unsent


class _DecryptingReader(FrameReader):
    """A FrameReader that is fed TLS records."""

    __slots__ = ("tls",)

    def __init__(self, tls: Tls) -> None:
        super().__init__()
        self.tls = tls

    def feed(self, data: bytes) -> list[tuple[int, int, bytes]]:
        """Decrypt the data, and return the frames that it completes."""
        try:
            data = self.tls.decrypt(data)
        except FrameError as error:
            # Store a copy of the error, because its traceback would form a reference cycle.
            self.error = self.error or FrameError(str(error))
            return []
        if not data:
            return []
        return FrameReader.feed(self, data)


class SecureConnection(Connection):
    """A connection whose handshake is complete. The arguments after `tls` are Connection's."""

    __slots__ = ("_tls", "_tls_socket")

    def __init__(self, tls: Tls, sock: socket.socket, *arguments: Any) -> None:
        self._tls = tls
        self._tls_socket = _EncryptingSocket(sock, tls)
        super().__init__(cast(socket.socket, self._tls_socket), *arguments)
        # Replace the reader that Connection has made, and keep its check for buffer space.
        may_hold = self.reader.may_hold
        self.reader = _DecryptingReader(tls)
        self.reader.may_hold = may_hold

    def take_early(self, data: bytes) -> None:
        """Process the already decrypted bytes that arrived together with the AUTH frame."""
        # `self.reader.feed` would decrypt them again, so call the method of its base class.
        frames = FrameReader.feed(self.reader, data)
        self._owed += len(frames)  # each frame is owed an answer
        if frames or self.reader.error is not None:
            self._on_frames(self, frames)
        if self._tls.has_ended:
            self._on_close_notify()

    def flush(self) -> None:
        """Send as much of the waiting output as the socket takes."""
        # If no frame waits, `Connection.flush` would not send the rest of the last record.
        if self._tls_socket.unsent and not self._out and not self.closed:
            try:
                self._tls_socket.send(b"")  # sends `unsent` first, and then nothing more
            except OSError as error:
                self._send_failed(error)
                return
        Connection.flush(self)
        if self._tls_socket.unsent:
            self._go_on()  # updates the loop's watched events, so that they include "writable"

    def _is_sending(self) -> bool:
        return bool(self._out or self._tls_socket.unsent)

    def _on_events(self, events: int) -> None:
        """Handle the socket's events, and then check whether the other side has ended TLS."""
        Connection._on_events(self, events)
        if self._tls.has_ended:
            self._on_close_notify()

    def _on_close_notify(self) -> None:
        """Treat the end of the TLS session like the end of the socket's input."""
        if not (self.closed or self._half_closed or self._closing):
            self._ended()
