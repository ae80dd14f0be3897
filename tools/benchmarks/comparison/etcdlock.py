"""A client of etcd's lock service over gRPC, which is faster than etcd's JSON gateway.

It has only as much HTTP/2 and Protocol Buffers as three calls with short messages need.
"""

import contextlib
import socket
import struct
from collections.abc import Iterator

from raftnet.errors import RaftnetError
from raftnet.wire.address import parse_address

_PREFACE = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"
_FRAME_HEAD = struct.Struct(">3sBBI")  # length, type, flags, stream
_DATA, _HEADERS, _RESET, _SETTINGS, _PING, _GO_AWAY, _WINDOW_UPDATE = 0, 1, 3, 4, 6, 7, 8
_END_STREAM, _ACK, _END_HEADERS = 1, 1, 4  # flags
_WINDOW_BYTES = 1 << 30  # enough for all replies on a connection
_VARINT, _BYTES = 0, 2  # the wire types of Protocol Buffers


class EtcdLock:
    """One contender for a lock, with its own connection and the lease that has this id."""

    def __init__(self, address: str, name: bytes, lease: int, ttl_s: int) -> None:
        self._socket = socket.create_connection(parse_address(address))
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self._input = self._socket.makefile("rb")
        self._next_stream = 1
        self._lock_request = _bytes_field(1, name) + _number_field(2, lease)
        self._unlock_request = _bytes_field(1, b"%b/%x" % (name, lease))  # the key that it holds
        window = _frame(_WINDOW_UPDATE, 0, 0, _WINDOW_BYTES.to_bytes(4))
        self._socket.sendall(_PREFACE + _frame(_SETTINGS, 0, 0, b"") + window)
        grant = _number_field(1, ttl_s) + _number_field(2, lease)
        self._call(b"/etcdserverpb.Lease/LeaseGrant", grant)

    def close(self) -> None:
        """Close the connection."""
        self._input.close()
        self._socket.close()

    @contextlib.contextmanager
    def held(self) -> Iterator[None]:
        """Wait for the lock, and hold it until the end of the block."""
        self._call(b"/v3lockpb.Lock/Lock", self._lock_request)
        try:
            yield
        finally:
            self._call(b"/v3lockpb.Lock/Unlock", self._unlock_request)

    def _call(self, path: bytes, request: bytes) -> None:
        """Make a call, and wait for its end. Raises RaftnetError if it fails."""
        stream = self._next_stream
        self._next_stream += 2  # a client's streams have odd numbers
        message = b"\0" + len(request).to_bytes(4) + request  # not compressed
        self._socket.sendall(
            _frame(_HEADERS, _END_HEADERS, stream, _headers(path))
            + _frame(_DATA, _END_STREAM, stream, message)
        )
        if not self._read_reply():
            raise RaftnetError(f"etcd refused the call {path.decode()}")

    def _read_reply(self) -> bool:
        """Read up to the end of the open stream. Return whether it had data, as a success has."""
        has_data = False
        while head := self._input.read(_FRAME_HEAD.size):
            length, kind, flags, _ = _FRAME_HEAD.unpack(head)
            payload = self._input.read(int.from_bytes(length))
            if kind == _DATA:
                has_data = True
            elif kind == _HEADERS and flags & _END_STREAM:
                return has_data
            elif kind in (_RESET, _GO_AWAY):
                return False
            elif kind == _PING and not flags & _ACK:
                self._socket.sendall(_frame(_PING, _ACK, 0, payload))
            elif kind == _SETTINGS and not flags & _ACK:
                self._socket.sendall(_frame(_SETTINGS, _ACK, 0, b""))
        return False


def _frame(kind: int, flags: int, stream: int, payload: bytes) -> bytes:
    return _FRAME_HEAD.pack(len(payload).to_bytes(3), kind, flags, stream) + payload


def _headers(path: bytes) -> bytes:
    """Return a call's headers as literals of HPACK."""
    headers = {
        b":method": b"POST",
        b":scheme": b"http",
        b":path": path,
        b":authority": b"etcd",
        b"content-type": b"application/grpc",
        b"te": b"trailers",
    }
    return b"".join(
        b"\0%c%b%c%b" % (len(name), name, len(value), value) for name, value in headers.items()
    )


def _varint(number: int) -> bytes:
    if number < 0x80:
        return bytes([number])
    return bytes([number & 0x7F | 0x80]) + _varint(number >> 7)


def _number_field(field: int, number: int) -> bytes:
    return _varint(field << 3 | _VARINT) + _varint(number)


def _bytes_field(field: int, data: bytes) -> bytes:
    return _varint(field << 3 | _BYTES) + _varint(len(data)) + data
