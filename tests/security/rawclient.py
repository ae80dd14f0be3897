"""A client made of the standard library's own TLS socket, for tests of what a node accepts."""

import socket
import ssl

from raftnet.wire.address import parse_address
from raftnet.wire.auth import encode_auth
from raftnet.wire.frames import FrameReader, Kind, encode_frame

LIMIT_S = 30.0


def auth_frame(token, request_id=0):
    return encode_frame(Kind.AUTH, request_id, encode_auth(token))


class RawClient:
    """A connection; with a `pin`, the TLS handshake is complete."""

    def __init__(self, address, pin=None):
        self.sock = socket.create_connection(parse_address(address), LIMIT_S)
        self._reader, self._frames = FrameReader(), []
        if pin is not None:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
            context.set_ecdh_curve("prime256v1")
            self.sock = context.wrap_socket(self.sock, server_hostname=f"{pin}.raftnet")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sock.close()

    def send(self, *frames):
        self.sock.sendall(b"".join(frames))

    def half_close(self):
        """End the sending side by TCP alone."""
        socket.socket.shutdown(self.sock, socket.SHUT_WR)

    def frame(self):
        """Return the next frame, or None at the end of the connection."""
        while not self._frames:
            try:
                data = self.sock.recv(65536)
            except (ConnectionResetError, ssl.SSLEOFError):
                data = b""
            if not data:
                return None
            self._frames = self._reader.feed(data)
        return self._frames.pop(0)

    def all_frames(self):
        """Return the frames until the end of the connection."""
        return list(iter(self.frame, None))
