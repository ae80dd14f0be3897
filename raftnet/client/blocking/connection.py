"""One blocking connection to one node: dial, greet, send, receive, each with a deadline.

Rules: deadlines are absolute times of `clock` (core/clocks.py). A lost or silent connection is an
OSError, damaged bytes a FrameError; after either the connection is of no use. Which node to ask,
and what to do then, is link.py's affair.

After a fork the child closes its copies of all connections: they go on in the parent, and a node
must notice when the parent ends. If the fork ran no handlers, the child does so at its first dial.
"""

import contextlib
import math
import os
import select
import socket
import sys
import time
import weakref
from collections.abc import Callable, Iterator
from typing import TYPE_CHECKING

from raftnet.client.core import authentication
from raftnet.client.core.clocks import clock
from raftnet.client.core.endpoint import Endpoint
from raftnet.client.core.networkerrors import NO_ANSWER, is_foreign
from raftnet.client.core.process import Process, this_process
from raftnet.client.core.timeouts import greeting_s
from raftnet.errors import MalformedError, PinError
from raftnet.wire.address import parse_address
from raftnet.wire.auth import ROOT_GRANT, Role
from raftnet.wire.frames import FrameReader
from raftnet.wire.greeting import sharding_of
from raftnet.wire.requests import NO_CLUSTER

if TYPE_CHECKING:
    from raftnet.security.tls import Tls

READ_BYTES = 256 * 1024
_FIRST_READ_BYTES = 8 * 1024        # until a read needs more: each running call has a connection
_ENCRYPT_BYTES = 64 * 1024          # a large send is encrypted in pieces of this size
_TCP_THIN_LINEAR_TIMEOUTS = 16      # linux/tcp.h: what is lost again is not sent ever later
_POLL_MS_MAX = 2**31 - 1
_CHECK_S = 0.01                     # no shard is removed and stopped within this time

_sockets: "dict[Process, weakref.WeakSet[socket.socket]]" = {}


def _close_inherited() -> None:
    """Close the sockets that an ancestor of this process has opened."""
    for process in list(_sockets):
        if process != this_process():
            for sock in list(_sockets.pop(process, ())):
                _close_copy(sock)


def _close_copy(sock: socket.socket) -> None:
    sock.close()
    # uvloop keeps the descriptor open, and may close it later. So its number must stay in use, and
    # an unconnected socket takes the place of the connection.
    if sock.fileno() >= 0:
        with socket.socket(sock.family) as unconnected:
            os.dup2(unconnected.fileno(), sock.fileno(), inheritable=False)


if hasattr(os, "register_at_fork"):
    os.register_at_fork(after_in_child=_close_inherited)


def new_socket(family: int, kind: int, protocol: int) -> socket.socket:
    """One that the child of a fork closes."""
    _close_inherited()
    sock = socket.socket(family, kind, protocol)
    _sockets.setdefault(this_process(), weakref.WeakSet()).add(sock)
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

    With a credential, a TLS handshake comes first, and has as much time as the greeting. The errors
    of core/authentication.py are raised too. Without `greets`, no HELLO is sent.
    """

    def __init__(self, endpoint: Endpoint, deadline: float, dial_s: float | None = None,
                 greets: bool = True):
        self.address = address = endpoint.address
        self.round_trip_s = 0.0
        self.cluster_id = NO_CLUSTER
        self.name = ""                  # how the node calls itself: its address for other nodes
        self.grant = ROOT_GRANT
        self.sharding = 0               # a greeting.Sharding
        # Whether to read before sending: the node may have ended it because of its token, or its
        # shard may be gone. A request that is then sent would have an unknown outcome.
        self.reads_first = False
        self._is_revocable = False
        self._quiet_until = 0.0         # see `has_news`
        self._tls: Tls | None = None    # set once the handshake is complete
        self._record_bytes = 0          # received of a TLS record that is not complete
        self._reader = FrameReader()
        # Kept: the memory of a recv of that size would be mapped and unmapped by each.
        self._read_buffer = memoryview(bytearray(_FIRST_READ_BYTES))
        self._early: list[tuple[int, int, bytes]] = []  # frames that came with the greeting
        self._wakes: list[socket.socket] = []           # see `woken_by`
        tls = authentication.start_tls(endpoint)
        began = clock()
        limit = _remaining(deadline)
        try:
            self._socket = _connect(address, limit if dial_s is None else min(limit, dial_s))
        except UnicodeError as error:   # what the encoding of host names says of a..b
            raise MalformedError(f"{address} is not a valid address: {error}") from error
        try:
            self._socket.setblocking(False)
            # Windows has no poll, and eventlet removes it when it patches the module.
            self._new_poll = getattr(select, "poll", None)
            if self._new_poll:
                self._poll = self._new_poll()   # not select(): descriptors may be above 1023
                self._poll.register(self._socket, select.POLLIN)
            send_promptly(self._socket)
            step_s = math.inf if dial_s is None else greeting_s(dial_s, clock() - began)
            if tls is not None:
                self._handshake(tls, min(deadline, clock() + step_s))
            connected = clock()
            self._greet(endpoint, greets, min(deadline, connected + step_s))
            self.round_trip_s = clock() - connected
        except BaseException:
            self._socket.close()
            raise

    def _handshake(self, tls: "Tls", deadline: float) -> None:
        self.send(tls.handshake(), deadline)
        while not tls.is_established:
            if data := self._read(deadline):
                self.send(tls.handshake(data), deadline)
        self._tls = tls

    def _greet(self, endpoint: Endpoint, greets: bool, deadline: float) -> None:
        hello = endpoint.greeting() if greets else b""
        if self._tls is None:
            self.send(hello, deadline)
        else:
            self.send(authentication.auth_frame(self._tls) + hello, deadline)
            self.grant = authentication.read_grant(self.address, self._next_frame(deadline))
            self.reads_first = self._is_revocable = self.grant.role != Role.ROOT
        if greets:
            frame = self._next_frame(deadline)
            node = authentication.read_hello(endpoint, frame)
            self.cluster_id, self.name = node.cluster_id, node.address
            self.sharding = sharding_of(frame[2])
            self.reads_first |= self.sharding != 0

    def _next_frame(self, deadline: float) -> tuple[int, int, bytes]:
        received: list[tuple[int, int, bytes]] = []
        while not received:
            received = self.receive(deadline)
        self._early = received[1:]
        return received[0]

    def send(self, data: bytes, deadline: float,
             stall_s: Callable[[str], float] | None = None) -> None:
        """Send all of it; raises OSError (TimeoutError after the deadline, or when as many seconds
        as `stall_s` gives for the address have passed without a single byte taken by the other
        side's system or ours)."""
        left: bytes | memoryview = data
        if self._tls is not None:
            if len(data) > _ENCRYPT_BYTES:
                for start in range(0, len(data), _ENCRYPT_BYTES):
                    self.send(data[start:start + _ENCRYPT_BYTES], deadline, stall_s)
                return
            left = self._tls.encrypt(data)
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
        data = self._read(deadline)
        received = self._reader.feed(data if self._tls is None else self._decrypt(data))
        if self._reader.error is not None and not received:
            raise self._reader.error
        return received

    def _read(self, deadline: float) -> bytes:
        left = deadline - clock()
        if left <= 0 or not self._is_ready(left):
            raise TimeoutError(NO_ANSWER)
        try:
            size = self._socket.recv_into(self._read_buffer)
        except BlockingIOError:         # what made it ready was no data
            return b""
        if not size:
            raise ConnectionResetError(f"{self.address} closed the connection")
        data = self._read_buffer[:size].tobytes()
        if size == _FIRST_READ_BYTES == len(self._read_buffer):
            self._read_buffer = memoryview(bytearray(READ_BYTES))
        return data

    def _decrypt(self, data: bytes) -> bytes:
        plain = self._tls.decrypt(data)
        self._record_bytes = 0 if plain else self._record_bytes + len(data)
        return plain

    def receive_bytes(self, seconds: float) -> bytes:
        """What comes first within that time, for whoever knows it at sight; b"" where that is
        nothing, or an earlier frame must be read first. What it is not goes to `take_back`."""
        if self._early or self._reader.held or not self._is_ready(seconds):
            return b""
        try:
            data = self._read_buffer[:self._socket.recv_into(self._read_buffer)].tobytes()
        except BlockingIOError:         # what made it ready was no data
            return b""
        return data if self._tls is None else self._decrypt(data)

    def take_back(self, data: bytes) -> None:
        """Have receive() give it."""
        self._early = self._reader.feed(data)

    @property
    def readable(self) -> bool:
        """Whether receive() would return at once."""
        return bool(self._early or self._reader.error or self._is_ready(0.0))

    def has_news(self, now: float) -> bool:
        """`readable`, before a request; without a token, it checks only every _CHECK_S."""
        if now < self._quiet_until:
            return False
        if self._early or self._reader.error or self._is_ready(0.0):
            return True
        if not self._is_revocable:
            self._quiet_until = now + _CHECK_S
        return False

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
        limit_ms = seconds * 1000
        if limit_ms > _POLL_MS_MAX:     # every call gets here, and min() is slower
            limit_ms = _POLL_MS_MAX
        return bool(poll.poll(math.ceil(limit_ms)))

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
        return self._reader.held + self._record_bytes

    def fileno(self) -> int:
        """The socket's descriptor, for select."""
        return self._socket.fileno()

    def close(self) -> None:
        """End the connection; what is on its way is lost."""
        self._socket.close()


def dial_patiently(endpoint: Endpoint, deadline: float, dial_s: float | None = None,
                   greets: bool = True) -> Connection:
    """Return a Connection, for a caller that has no other node to try. A node that does not know
    the token yet is dialled again, for `dial_s` or else until the deadline. A PinError is raised as
    a RefusedError."""
    last_try = deadline if dial_s is None else min(deadline, clock() + dial_s)
    while True:
        began = clock()
        try:
            return Connection(endpoint, deadline, dial_s, greets)
        except PinError as error:
            raise authentication.mismatch(endpoint.address, error) from None
        except authentication.ExpiredHereError as error:
            raise error.refusal(endpoint.address) from None
        except authentication.TokenTooNewError:
            if not authentication.has_time_to_redial(began, clock(), last_try):
                raise
        time.sleep(authentication.REDIAL_S)


def open_socket(endpoint: Endpoint, deadline: float) -> "tuple[socket.socket, Tls | None]":
    """Return a non-blocking socket to the endpoint's first node, and its Tls if the endpoint has a
    credential. AUTH has been answered, and no HELLO was sent. Raises as `dial_patiently` does."""
    connection = dial_patiently(endpoint, deadline, greets=False)
    return connection._socket, connection._tls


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
