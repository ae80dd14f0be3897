"""Clients that ask for much and take none of it, and as many that begin a large frame and stop:
`python3 -m tests.cluster.endurance.stalled ADDRESS,ADDRESS... COUNT` (Linux)

Each goes on with that: it asks again every second, and one that was sent away comes back after a
while. Prints a line when it begins. Ends with its standard input, and prints how often a node ended
a connection.
"""

import itertools
import select
import socket
import sys
import time

from raftnet.wire import commands
from raftnet.wire.address import parse_address
from raftnet.wire.frames import Kind, encode_frame
from raftnet.wire.requests import encode_read

QUEUE = b"default"
_ASK = encode_frame(Kind.READ, 1, encode_read(True, commands.encode_peek(QUEUE, 10_000)))
# The largest frame that there may be, and the largest request.
_PARTS = [encode_frame(Kind.REQUEST, 1, bytes(size))[:-1] for size in (8_300_000, 2_000_000)]
_AGAIN_S = 1.0
_BACK_S = 5.0
_REST_S = 0.05
_CONNECT_S = 5.0
_ESTABLISHED = 1  # the first byte of TCP_INFO


class Stalled:
    """One client, which never reads. It sends `first`, and then goes on to ask if that asks."""

    def __init__(self, address: str, first: bytes):
        self._address = address
        self._first = first
        self._sock: socket.socket | None = None
        self._left = memoryview(b"")  # to be sent
        self._next_s = 0.0  # when it asks, or comes back
        self.ended = 0  # how often the node has ended its connection

    def go_on(self, now_s: float) -> None:
        """Send as much as the node takes."""
        try:
            if self._sock is None:
                if now_s >= self._next_s:
                    self._connect()
                return
            if self._sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 1)[0] != _ESTABLISHED:
                raise ConnectionResetError
            if self._first is _ASK and not self._left and now_s >= self._next_s:
                self._next_s = now_s + _AGAIN_S
                self._left = memoryview(_ASK)
            while self._left:
                self._left = self._left[self._sock.send(self._left) :]
        except BlockingIOError:
            pass
        except OSError:  # a node that is down has not ended it
            self.ended += self._sock is not None
            self.close()
            self._next_s = now_s + _BACK_S

    def _connect(self) -> None:
        self._sock = socket.create_connection(parse_address(self._address), _CONNECT_S)
        self._sock.setblocking(False)
        self._left = memoryview(self._first)

    def close(self) -> None:
        """It goes."""
        if self._sock is not None:
            self._sock.close()
            self._sock = None


def main(addresses: list[str], count: int) -> None:
    """Until nothing more can come in."""
    each = itertools.cycle(itertools.product((_ASK, _PARTS[0], _ASK, _PARTS[1]), addresses))
    clients = [Stalled(address, first) for first, address in itertools.islice(each, count)]
    print("begins", flush=True)
    while not select.select([sys.stdin], [], [], _REST_S)[0]:
        for client in clients:
            client.go_on(time.monotonic())
    for client in clients:
        client.close()
    print(sum(client.ended for client in clients))


if __name__ == "__main__":
    main(sys.argv[1].split(","), int(sys.argv[2]))
