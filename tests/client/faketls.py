"""TLS and AUTH for the nodes of fakenode.py."""

import threading

from raftnet.errors import FrameError
from raftnet.security.tls import Certificates
from raftnet.wire import auth
from raftnet.wire.frames import Kind


def secure(node, secret, answers=(), grant=auth.ROOT_GRANT):
    """Make a FakeNode speak TLS. It answers its first AUTH frames with `answers` (each a Refuse),
    and the others with `grant`. Returns the list of the tokens that it receives."""
    certificates, answers, tokens = Certificates([secret]), list(answers), []

    def authenticate(body):
        tokens.append(auth.decode_auth(body))
        return answers.pop(0) if answers else (Kind.AUTH_REPLY, auth.encode_auth_reply(grant))

    node.wrap = lambda accepted: TlsSocket(accepted, certificates.accept())
    node.handlers[Kind.AUTH] = authenticate
    return tokens


class TlsSocket:
    """The part of a socket that a FakeNode uses. `send_records` can be replaced by a test."""

    def __init__(self, sock, tls):
        self.sock, self.tls, self._lock = sock, tls, threading.Lock()
        self.shutdown, self.send_records = sock.shutdown, sock.sendall

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.sock.close()

    def recv(self, size, flags=0):
        if flags:
            return self.sock.recv(size, flags)
        while data := self.sock.recv(size):
            with self._lock:
                try:
                    if not self.tls.is_established:
                        self.sock.sendall(self.tls.handshake(data))
                        data = b""
                    if self.tls.is_established and (plain := self.tls.decrypt(data)):
                        return plain
                except FrameError:
                    break
        return b""

    def sendall(self, data):
        with self._lock:
            self.send_records(self.tls.encrypt(data))
