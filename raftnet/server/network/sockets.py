"""What the kernel is told about sockets: listening, dialling, and how long silence is borne.

Rules: options only help. One that a system does not have, or refuses, is left out: WSL 1 does not
know all that it names, and macOS sets none on a connection that was reset just now.
Times in milliseconds. What is dialled and when is in dialer.py and peers.py.

A machine that vanishes (a power cut, a pulled cable) says nothing, and a node that only waits would
wait for ever. Where nothing is on its way to it, the kernel asks for signs of life:
`bear_silence`. Where something is, the kernel only sends that again, for a quarter of an hour:
`unanswered_ms` says for how long the machine was silent, and the caller ends the connection. The
other kernel answers, so a program that is slow, or stopped, is not taken for dead. TCP_USER_TIMEOUT
would end the connection of a client that reads nothing for a while.
"""

import contextlib
import errno
import fcntl
import socket
import struct
import sys
import termios

from raftnet.errors import RaftnetError
from raftnet.wire.address import format_address, parse_address

# A path that swallows everything ends a connection after this: left alone, TCP tries again ever
# more rarely, and would be silent long after the path has healed. Longer where elections are.
_UNACKNOWLEDGED_MS_MIN = 10_000
_UNACKNOWLEDGED_TIMEOUTS = 3
_TCP_THIN_LINEAR_TIMEOUTS = 16  # linux/tcp.h; for streams of few packets only
# A connection of a node whose machine went down without a word ends by itself: until then a second
# process of that node is taken for an impostor.
_KEEPALIVE_MS_MIN = 15_000
_KEEPALIVE_TIMEOUTS = 4
_IDLE_PART = 3                  # the first sign of life is asked for after this part of the time,
_PROBES_MAX = 10                # then about so many: some may be lost, or answered late
# linux/tcp.h, struct tcp_info: segments that are not acknowledged; milliseconds since data came,
# and since an acknowledgement did.
_TCP_INFO = struct.Struct("=24xI24xII") if sys.platform == "linux" else None
# The same: retransmissions in a row, and the wait before the next one in microseconds.
_TCP_RETRIES = struct.Struct("=2xB5xI")
_BACKED_OFF_US = 700_000        # the third wait on a fast path: one or two lost packets are normal
# What the kernel holds and has not sent can be overtaken by no heartbeat: it may hold what the path
# carries in this time. Less would leave a fast network idle until the loop comes round again.
_UNSENT_MS = 250
UNSENT_BYTES = (64 * 1024, 4 * 1024 * 1024)     # at least, at most
UNSENT_BYTES_FIRST = 1024 * 1024                # a large append; until the path is known
# This machine has no such address: it has no IPv6, or the name means other machines too.
_NOT_HERE = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


def listen(address: str, backlog: int) -> list[socket.socket]:
    """Listening sockets, for each of the host's addresses that this machine has: `localhost` is
    often ::1 and 127.0.0.1, and others may try either. Looks the name up, waiting. Raises
    RaftnetError with one clear line."""
    host, port = parse_address(address)
    listeners: list[socket.socket] = []
    absent: OSError | None = None
    try:
        places = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        for family, kind, protocol, _, where in dict.fromkeys(places):
            try:
                listeners.append(_listen_at(socket.socket(family, kind, protocol), where, backlog))
            except OSError as error:
                if error.errno not in _NOT_HERE:
                    raise
                absent = error
        if absent is not None and not listeners:
            raise absent
    except (OSError, UnicodeError) as error:
        for listener in listeners:
            listener.close()
        what = getattr(error, "strerror", "") or error
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            what = ("the address is already in use; stop the process that uses it, or choose "
                    "another address")
        elif isinstance(error, OSError) and error.errno == errno.EADDRNOTAVAIL:
            what = f"{what}; use one of this machine's own addresses"
        raise RaftnetError(f"cannot listen on {address}: {what}") from error
    return listeners


def reachable_here(address: str) -> str:
    """Where this machine reaches whoever listens there: 0.0.0.0 is no place to go to."""
    host, port = parse_address(address)
    return format_address({"0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host), port)


def _listen_at(listener: socket.socket, where: tuple, backlog: int) -> socket.socket:
    try:
        _set_option(listener, socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        listener.bind(where)
        listener.listen(backlog)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


def _set_option(sock: socket.socket, level: int, name: int, value: int) -> None:
    with contextlib.suppress(OSError):
        sock.setsockopt(level, name, value)


def dialling_socket(family: int) -> socket.socket:
    """A socket to dial another node with; raises OSError."""
    sock = socket.socket(family, socket.SOCK_STREAM)
    sock.setblocking(False)
    _hold_unsent(sock, UNSENT_BYTES_FIRST)
    return sock


def send_promptly(sock: socket.socket) -> None:
    """Small frames leave at once, and where they are lost, again and again at the same interval:
    the usual doubling would make a few lost heartbeats a silence of half a minute on a long way."""
    _set_option(sock, socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    if sys.platform == "linux":
        _set_option(sock, socket.IPPROTO_TCP, _TCP_THIN_LINEAR_TIMEOUTS, 1)


def follow_rate(sock: socket.socket, sent_bytes: int, elapsed_ms: int) -> None:
    """The path carried so much in that time, and there was always more to send."""
    least, most = UNSENT_BYTES
    _hold_unsent(sock, min(max(least, sent_bytes * _UNSENT_MS // elapsed_ms), most))


def _hold_unsent(sock: socket.socket, bytes_max: int) -> None:
    if hasattr(socket, "TCP_NOTSENT_LOWAT"):
        _set_option(sock, socket.IPPROTO_TCP, socket.TCP_NOTSENT_LOWAT, bytes_max)


def unacknowledged_ms(election_timeout_ms: int) -> int:
    """How long sent bytes may go without an acknowledgement, where elections take so long."""
    return max(_UNACKNOWLEDGED_MS_MIN, _UNACKNOWLEDGED_TIMEOUTS * election_timeout_ms)


def bear_unacknowledged(sock: socket.socket, duration_ms: int) -> None:
    """End the connection where what was sent is not acknowledged for so long (or, while it is being
    made, where nothing answers)."""
    if hasattr(socket, "TCP_USER_TIMEOUT"):
        _set_option(sock, socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, duration_ms)


def keepalive_ms(election_timeout_ms: int) -> int:
    """How long another node's machine may say nothing, where elections take so long."""
    return max(_KEEPALIVE_MS_MIN, _KEEPALIVE_TIMEOUTS * election_timeout_ms)


def bear_silence(sock: socket.socket, limit_ms: int) -> None:
    """End the connection once the other machine was silent for that time and nothing was on its way
    to it: the kernel asks it for signs of life (keep-alive)."""
    limit_s = max(2, limit_ms // 1000)
    idle_s = max(1, limit_s // _IDLE_PART)
    probe_s = max(1, (limit_s - idle_s) // _PROBES_MAX)
    _set_option(sock, socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPIDLE" if hasattr(socket, "TCP_KEEPIDLE") else "TCP_KEEPALIVE"   # macOS
    for name, value in ((idle, idle_s), ("TCP_KEEPINTVL", probe_s),
                        ("TCP_KEEPCNT", (limit_s - idle_s) // probe_s)):
        if hasattr(socket, name):
            _set_option(sock, socket.IPPROTO_TCP, getattr(socket, name), value)


def unanswered_ms(sock: socket.socket) -> int | None:
    """How long the other machine has said nothing while something is on its way to it; 0 where it
    has room for no more, and is asked ever more rarely. None: all has arrived, or the system does
    not say."""
    if _TCP_INFO is None:
        return None
    try:
        unacknowledged, data_ms, acknowledgement_ms = _TCP_INFO.unpack(
            sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size))
    except (OSError, struct.error):     # WSL 1
        return None
    if unacknowledged:
        return min(data_ms, acknowledgement_ms)
    return 0 if bytes_under_way(sock) else None


def is_backing_off(sock: socket.socket) -> bool:
    """Return whether TCP is retransmitting, with long waits. Only Linux reports this."""
    if _TCP_INFO is None:
        return False
    try:
        retries, wait_us = _TCP_RETRIES.unpack(
            sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_RETRIES.size))
    except (OSError, struct.error):
        return False
    return retries > 0 and wait_us >= _BACKED_OFF_US


def bytes_under_way(sock: socket.socket) -> int:
    """How many bytes the kernel has taken and the other end's kernel has not acknowledged; 0 where
    the system does not say."""
    try:
        return struct.unpack("i", fcntl.ioctl(sock, termios.TIOCOUTQ, bytes(4)))[0]
    except OSError:
        return 0


def is_connected_to_itself(sock: socket.socket) -> bool:
    """Dialling a free port of the ephemeral range on one's own host can meet itself."""
    try:
        return sock.getsockname() == sock.getpeername()
    except OSError:
        return False
