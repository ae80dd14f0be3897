"""The sockets of both clients, from their creation to the node's first answer.

After a fork, the child closes its copies of the sockets. They stay in use in the parent, and an
open copy would keep a node from noticing that the parent has ended. Some servers fork without
running Python's fork handlers. The child then closes the copies when it opens its first socket.
"""

import contextlib
import os
import socket
import sys
import weakref

from raftnet.client.core import authentication
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.process import Process, this_process
from raftnet.client.core.race import AddressInfo

_TCP_THIN_LINEAR_TIMEOUTS = 16  # linux/tcp.h: no exponential back-off for retransmissions

_sockets: dict[Process, weakref.WeakSet[socket.socket]] = {}


def _close_inherited() -> None:
    """Close the sockets that an ancestor of this process has opened."""
    for process in list(_sockets):
        if process != this_process():
            for sock in list(_sockets.pop(process, ())):
                _close_copy(sock)


def _close_copy(sock: socket.socket) -> None:
    """Close this process's copy of an inherited socket. The parent's connection stays open."""
    sock.close()
    # Under uvloop, the descriptor is still open, and uvloop may close it later. If we closed it
    # now, that could hit another file with the same number. So replace it with an unconnected
    # socket.
    if sock.fileno() >= 0:
        with socket.socket(sock.family) as unconnected:
            os.dup2(unconnected.fileno(), sock.fileno(), inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited)


def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
    """Return a socket that the child of a fork closes."""
    _close_inherited()
    sock = socket.socket(family, kind, protocol)
    _sockets.setdefault(this_process(), weakref.WeakSet()).add(sock)
    return sock


def send_promptly(sock: socket.socket) -> None:
    """Make the socket send frames at once, and retransmit lost packets early."""
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if sys.platform == "linux":
            sock.setsockopt(socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)
    except OSError as error:  # WSL 1 and macOS may refuse these options
        if error.errno is None:  # raised by a signal handler
            raise


class Dial:
    """A non-blocking socket to one IP address, and the first bytes in each direction.

    `opening` is sent first: the start of the TLS handshake, or else the greeting if `greets`.
    `answer` is the first data that the node sends.
    """

    ANSWER_BYTES = 8 * 1024  # the size of the first read

    def __init__(self, endpoint: Endpoint, info: AddressInfo, greets: bool = True) -> None:
        family, kind, protocol, _, self.socket_address = info
        self.tls = authentication.start_tls(endpoint)  # None if the endpoint has no credential
        self.opening = b""
        if self.tls is not None:
            self.opening = self.tls.handshake()
        elif greets:
            self.opening = endpoint.greeting()
        self.is_connecting = True  # until `send_opening` is called on the connected socket
        self.sent_at = 0.0  # when `opening` was sent
        self.answer = b""
        self.socket = new_socket(family, kind, protocol)
        self.socket.setblocking(False)

    def start_connecting(self) -> None:
        """Begin to connect. The socket becomes writable when that has succeeded or failed."""
        with contextlib.suppress(BlockingIOError):
            self.socket.connect(self.socket_address)

    def check_connected(self) -> None:
        """Raise OSError if connecting has failed. Call this once the socket is writable."""
        if code := self.socket.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            raise OSError(code, os.strerror(code))

    def send_opening(self) -> None:
        """Send the first bytes once the socket is connected. They always fit into its buffer."""
        send_promptly(self.socket)  # only sets socket options, such as TCP_NODELAY
        self.is_connecting = False
        self.sent_at = clock()
        self.socket.sendall(self.opening)

    def take_answer(self, address: str, data: bytes) -> None:
        """Keep the result of the first read. Raises ConnectionResetError if that is empty, because
        a proxy without a node behind it accepts a connection and then closes it."""
        if not data:
            raise ConnectionResetError(f"{address} closed the connection")
        self.answer = data
