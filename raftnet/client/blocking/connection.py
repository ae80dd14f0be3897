"""One blocking connection to one node: dial, greet, send, receive, each with a deadline.

Rules: deadlines are absolute times of `clock` (core/clocks.py). A lost or silent connection is an
OSError, damaged bytes a FrameError; after either the connection is of no use. Which node to ask,
and what to do then, is link.py's affair.

After a fork the child closes its copies of all connections: they go on in the parent, and a node
must notice when the parent ends.
"""

import contextlib
import math
import os
import select
import socket
import sys
import weakref
from collections.abc import Callable, Iterator

from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import NO_ANSWER, is_foreign
from raftnet.client.core.timeouts import greeting_s
from raftnet.errors import MalformedError
from raftnet.wire import greeting
from raftnet.wire.address import parse_address
from raftnet.wire.frames import FrameReader
from raftnet.wire.requests import NO_CLUSTER

READ_BYTES = 256 * 1024
_TCP_THIN_LINEAR_TIMEOUTS = 16      # linux/tcp.h: what is lost again is not sent ever later
_POLL_MS_MAX = 2**31 - 1

_sockets: "weakref.WeakSet[socket.socket]" = weakref.WeakSet()


def _close_in_child() -> None:
    for sock in list(_sockets):
        sock.close()


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_in_child)


def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
    """One that the child of a fork closes."""
    sock = socket.socket(family, kind, protocol)
    _sockets.add(sock)
    return sock


def send_promptly(sock: socket.socket) -> None:
    """Frames leave at once, and soon again where a packet was lost."""
    try:
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if sys.platform == "linux":
            sock.setsockopt(socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)
    except OSError as error:        # WSL 1 and macOS may refuse what only helps
        if error.errno is None:     # a signal handler's
            raise


class Connection:
    """A greeted connection to the endpoint's first node. `cluster_id` is the node's, 16 bytes,
    zeros while it has none.

    Dialling raises OSError or FrameError where there is no node to talk to in time, MalformedError
    for an address that is none, RefusedError where the node speaks another protocol version. With
    `dial_s`, connecting takes no longer than that, and the greeting neither, or as long as some
    times what connecting took: a path of seconds, once it has shown itself, is waited for.
    `round_trip_s`: what the greeting took.
    """

    def __init__(self, endpoint: Endpoint, deadline: float, dial_s: float | None = None):
        self.address = address = endpoint.address
        self.round_trip_s = 0.0
        self.cluster_id = NO_CLUSTER
        self.name = ""                  # how the node calls itself: its address for other nodes
        self._reader = FrameReader()
        # Kept: the memory of a recv of that size would be mapped and unmapped by each.
        self._read_buffer = memoryview(bytearray(READ_BYTES))
        self._early: list[tuple[int, int, bytes]] = []  # frames that came with the greeting
        self._wakes: list[socket.socket] = []           # see `woken_by`
        began = clock()
        limit = _remaining(deadline)
        try:
            self._socket = _connect(address, limit if dial_s is None else min(limit, dial_s))
        except UnicodeError as error:   # what the encoding of host names says of a..b
            raise MalformedError(f"{address} is not an address: {error}") from error
        try:
            self._socket.setblocking(False)
            # Windows has no poll, and eventlet removes it when it patches the module.
            self._new_poll = getattr(select, "poll", None)
            if self._new_poll:
                self._poll = self._new_poll()   # not select(): descriptors may be above 1023
                self._poll.register(self._socket, select.POLLIN)
            send_promptly(self._socket)
            connected = clock()
            if dial_s is not None:
                deadline = min(deadline, connected + greeting_s(dial_s, connected - began))
            self._greet(endpoint, deadline)
            self.round_trip_s = clock() - connected
        except BaseException:
            self._socket.close()
            raise

    def _greet(self, endpoint: Endpoint, deadline: float) -> None:
        self.send(endpoint.greeting(), deadline)
        received: list[tuple[int, int, bytes]] = []
        while not received:
            received = self.receive(deadline)
        node = greeting.read_reply(self.address, received[0])
        self.cluster_id, self.name = node.cluster_id, node.address
        self._early = received[1:]

    def send(self, data: bytes, deadline: float,
             stall_s: Callable[[str], float] | None = None) -> None:
        """Send all of it; raises OSError (TimeoutError after the deadline, or when as many seconds
        as `stall_s` gives for the address have passed without a single byte taken by the other
        side's system or ours)."""
        left: bytes | memoryview = data
        while left:
            try:
                sent = self._socket.send(left)
                if sent == len(left):
                    return
                left = memoryview(left)[sent:]
            except BlockingIOError:
                limit = _remaining(deadline)
                if stall_s is not None:
                    limit = min(limit, stall_s(self.address))
                if not self._is_ready(limit, True):
                    raise TimeoutError(NO_ANSWER) from None

    def receive(self, deadline: float) -> list[tuple[int, int, bytes]]:
        """Frames (kind, request id, body) as they come, [] where only part of one came.

        Raises OSError where the node is gone or silent until the deadline, FrameError for damage.
        """
        if self._early:
            early, self._early = self._early, []
            return early
        if self._reader.error is not None:
            raise self._reader.error
        left = deadline - clock()
        if left <= 0 or not self._is_ready(left):
            raise TimeoutError(NO_ANSWER)
        try:
            size = self._socket.recv_into(self._read_buffer)
        except BlockingIOError:         # what made it ready was no data
            return []
        if not size:
            raise ConnectionResetError(f"{self.address} closed the connection")
        received = self._reader.feed(bytes(self._read_buffer[:size]))
        if self._reader.error is not None and not received:
            raise self._reader.error
        return received

    def receive_bytes(self, seconds: float) -> bytes:
        """What comes first within that time, for whoever knows it at sight; b"" where that is
        nothing, or an earlier frame must be read first. What it is not goes to `take_back`."""
        if self._early or self._reader.held or not self._is_ready(seconds):
            return b""
        try:
            return bytes(self._read_buffer[:self._socket.recv_into(self._read_buffer)])
        except BlockingIOError:         # what made it ready was no data
            return b""

    def take_back(self, data: bytes) -> None:
        """Have receive() give it."""
        self._early = self._reader.feed(data)

    @property
    def readable(self) -> bool:
        """Whether receive() would return at once."""
        return bool(self._early or self._reader.error or self._is_ready(0.0))

    def _is_ready(self, seconds: float, to_write: bool = False) -> bool:
        """Whether the socket can be read (or written) within that time."""
        if not self._new_poll:
            sockets = [self._socket, *([] if to_write else self._wakes)]
            return any(select.select([] if to_write else sockets, sockets if to_write else [],
                                     [], min(seconds, _POLL_MS_MAX / 1000)))
        poll = self._poll
        if to_write:
            poll = self._new_poll()
            poll.register(self._socket, select.POLLOUT)
        return bool(poll.poll(math.ceil(min(seconds * 1000, _POLL_MS_MAX))))

    @contextlib.contextmanager
    def woken_by(self, other: socket.socket) -> Iterator[None]:
        """Within it, receive() also returns when `other` can be read, perhaps without a frame."""
        self._wakes.append(other)
        if self._new_poll:
            self._poll.register(other, select.POLLIN)
        try:
            yield
        finally:
            self._wakes.remove(other)
            if self._new_poll:
                self._poll.unregister(other)

    @property
    def held(self) -> int:
        """Bytes of a frame that has come in part: they grow on a slow path too."""
        return self._reader.held

    def fileno(self) -> int:
        """The socket's descriptor, for select."""
        return self._socket.fileno()

    def close(self) -> None:
        """End the connection; what is on its way is lost."""
        self._socket.close()


def _connect(address: str, limit_s: float) -> socket.socket:
    """A connected socket: the addresses of a name in turn, within that time for all of them. The
    system's look-up of a name has its own time limit."""
    host, port = parse_address(address)
    places = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    deadline = clock() + limit_s
    while True:
        family, kind, protocol, _, where = places.pop(0)
        sock = new_socket(family, kind, protocol)
        try:
            sock.settimeout(_remaining(deadline) / (len(places) + 1))
            sock.connect(where)
            return sock
        except OSError as error:
            sock.close()
            if not places or is_foreign(error):
                raise
        except BaseException:
            sock.close()
            raise


def _remaining(deadline: float) -> float:
    left = deadline - clock()
    if left <= 0:
        raise TimeoutError(NO_ANSWER)
    return left
